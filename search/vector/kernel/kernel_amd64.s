//go:build !purego

#include "textflag.h"

// ACCUMULATE adds the products of 16 codes at row+AX and the query elements in Y4 to sum.
#define ACCUMULATE(row, tmp, sum) \
	VPMOVSXBW (row)(AX*1), tmp; \
	VPMADDWD  Y4, tmp, tmp;     \
	VPADDD    tmp, sum, sum

// func dotsSIMD(out *int32, count int, query *int16, dim int, rows *byte, stride int)
TEXT ·dotsSIMD(SB), NOSPLIT, $0-48
	MOVQ out+0(FP), DI
	MOVQ count+8(FP), CX
	MOVQ query+16(FP), SI
	MOVQ dim+24(FP), DX
	MOVQ rows+32(FP), R8
	MOVQ stride+40(FP), BX

	// Take one row from each quarter of the matrix at a time. The rows share the loads of the query, and the CPU
	// prefetches four sequential streams faster than one.
	MOVQ  CX, R12
	SHRQ  $2, R12       // rows left in each quarter
	JZ    one
	ANDQ  $3, CX        // rows after the quarters
	MOVQ  R12, AX
	IMULQ BX, AX
	LEAQ  (R8)(AX*1), R9
	LEAQ  (R8)(AX*2), R10
	LEAQ  (R9)(AX*2), R11
	MOVQ  R12, R13      // results per quarter

four:
	VPXOR Y0, Y0, Y0
	VPXOR Y1, Y1, Y1
	VPXOR Y2, Y2, Y2
	VPXOR Y3, Y3, Y3
	XORQ  AX, AX

fourLoop:
	VMOVDQU (SI)(AX*2), Y4
	ACCUMULATE(R8, Y5, Y0)
	ACCUMULATE(R9, Y6, Y1)
	ACCUMULATE(R10, Y7, Y2)
	ACCUMULATE(R11, Y8, Y3)
	ADDQ    $16, AX
	CMPQ    AX, DX
	JLT     fourLoop

	VPHADDD      Y1, Y0, Y0
	VPHADDD      Y3, Y2, Y2
	VPHADDD      Y2, Y0, Y0
	VEXTRACTI128 $1, Y0, X1
	VPADDD       X1, X0, X0
	LEAQ         (DI)(R13*8), AX
	VMOVD        X0, (DI)
	VPEXTRD      $1, X0, (DI)(R13*4)
	VPEXTRD      $2, X0, (AX)
	VPEXTRD      $3, X0, (AX)(R13*4)
	ADDQ         $4, DI
	ADDQ         BX, R8
	ADDQ         BX, R9
	ADDQ         BX, R10
	ADDQ         BX, R11
	DECQ         R12
	JNZ          four

	// Continue after the last quarter.
	MOVQ R11, R8
	LEAQ 4(AX)(R13*4), DI

one:
	TESTQ CX, CX
	JZ    done
	VPXOR Y0, Y0, Y0
	XORQ  AX, AX

oneLoop:
	VMOVDQU (SI)(AX*2), Y4
	ACCUMULATE(R8, Y5, Y0)
	ADDQ    $16, AX
	CMPQ    AX, DX
	JLT     oneLoop

	VEXTRACTI128 $1, Y0, X1
	VPADDD       X1, X0, X0
	VPHADDD      X0, X0, X0
	VPHADDD      X0, X0, X0
	VMOVD        X0, (DI)
	ADDQ         $4, DI
	ADDQ         BX, R8
	DECQ         CX
	JMP          one

done:
	VZEROUPPER
	RET

// SUM4 adds four elements of both vectors to the four sums.
#define SUM4(offset, ab, aa, bb, l2) \
	VCVTPS2PD   offset(SI), Y8; \
	VCVTPS2PD   offset(DX), Y9; \
	VSUBPD      Y9, Y8, Y10;    \
	VFMADD231PD Y8, Y9, ab;     \
	VFMADD231PD Y8, Y8, aa;     \
	VFMADD231PD Y9, Y9, bb;     \
	VFMADD231PD Y10, Y10, l2

// STORE2 stores the totals of the lanes of x and of y.
#define STORE2(x, y, offset) \
	VHADDPD      y, x, Y8;   \
	VEXTRACTF128 $1, Y8, X9; \
	VADDPD       X9, X8, X8; \
	VMOVUPD      X8, offset(DI)

// func sumSIMD(out *Sums, a, b *float32, n int)
TEXT ·sumSIMD(SB), NOSPLIT, $0-32
	MOVQ out+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), DX
	MOVQ n+24(FP), CX
	VXORPD Y0, Y0, Y0
	VXORPD Y1, Y1, Y1
	VXORPD Y2, Y2, Y2
	VXORPD Y3, Y3, Y3
	VXORPD Y4, Y4, Y4
	VXORPD Y5, Y5, Y5
	VXORPD Y6, Y6, Y6
	VXORPD Y7, Y7, Y7

loop:
	SUM4(0, Y0, Y1, Y2, Y3)
	SUM4(16, Y4, Y5, Y6, Y7)
	ADDQ $32, SI
	ADDQ $32, DX
	SUBQ $8, CX
	JNZ  loop

	VADDPD Y4, Y0, Y0
	VADDPD Y5, Y1, Y1
	VADDPD Y6, Y2, Y2
	VADDPD Y7, Y3, Y3
	STORE2(Y0, Y1, 0)
	STORE2(Y2, Y3, 16)
	VZEROUPPER
	RET
