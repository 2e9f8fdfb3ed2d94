//go:build lockorder

#include "textflag.h"

// func identify() uintptr
TEXT ·identify(SB), NOSPLIT, $0-8
	MOVD g, R0
	MOVD R0, ret+0(FP)
	RET
