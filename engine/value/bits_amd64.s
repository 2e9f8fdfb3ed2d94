//go:build !purego

#include "textflag.h"

// The number of set bits in each value of four bits.
DATA nibbleCounts<>+0(SB)/8, $0x0302020102010100
DATA nibbleCounts<>+8(SB)/8, $0x0403030203020201
GLOBL nibbleCounts<>(SB), RODATA|NOPTR, $16

// COUNT replaces each byte of v by the number of its set bits.
#define COUNT(v, scratch) \
	VPSRLW  $4, v, scratch;       \
	VPAND   Y1, v, v;             \
	VPAND   Y1, scratch, scratch; \
	VPSHUFB v, Y0, v;             \
	VPSHUFB scratch, Y0, scratch; \
	VPADDB  scratch, v, v

// func countOnesAVX2(b *byte, size int) int64
TEXT ·countOnesAVX2(SB), NOSPLIT, $0-24
	MOVQ           b+0(FP), SI
	MOVQ           size+8(FP), CX
	VBROADCASTI128 nibbleCounts<>(SB), Y0
	MOVQ           $0x0f, AX
	VMOVQ          AX, X1
	VPBROADCASTB   X1, Y1
	VPXOR          Y2, Y2, Y2
	VPXOR          Y3, Y3, Y3

loop:
	VMOVDQU (SI), Y4
	VMOVDQU 32(SI), Y5
	COUNT(Y4, Y6)
	COUNT(Y5, Y7)
	VPADDB  Y5, Y4, Y4
	VPSADBW Y2, Y4, Y4
	VPADDQ  Y4, Y3, Y3
	ADDQ    $64, SI
	SUBQ    $64, CX
	JNZ     loop

	VEXTRACTI128 $1, Y3, X4
	VPADDQ       X4, X3, X3
	VMOVQ        X3, AX
	VPEXTRQ      $1, X3, BX
	ADDQ         BX, AX
	MOVQ         AX, ret+16(FP)
	VZEROUPPER
	RET
