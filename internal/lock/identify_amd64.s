//go:build lockorder

#include "textflag.h"

// func identify() uintptr
TEXT ·identify(SB), NOSPLIT, $0-8
	MOVQ (TLS), AX
	MOVQ AX, ret+0(FP)
	RET
