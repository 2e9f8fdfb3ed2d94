//go:build !purego

#include "textflag.h"

// Instructions that Go's assembler lacks. Arguments are register numbers, with the destination last.
#define SXTL(n, d)      WORD $(0x0F08A400 | (n)<<5 | (d))           // Vd.8H = low half of Vn.16B
#define SXTL2(n, d)     WORD $(0x4F08A400 | (n)<<5 | (d))           // Vd.8H = high half of Vn.16B
#define SMLAL(m, n, d)  WORD $(0x0E608000 | (m)<<16 | (n)<<5 | (d)) // Vd.4S += low halves of Vn.8H * Vm.8H
#define SMLAL2(m, n, d) WORD $(0x4E608000 | (m)<<16 | (n)<<5 | (d)) // Vd.4S += high halves of Vn.8H * Vm.8H
#define FCVTL(n, d)     WORD $(0x0E617800 | (n)<<5 | (d))           // Vd.2D = low half of Vn.4S
#define FCVTL2(n, d)    WORD $(0x4E617800 | (n)<<5 | (d))           // Vd.2D = high half of Vn.4S
#define FSUB2D(m, n, d) WORD $(0x4EE0D400 | (m)<<16 | (n)<<5 | (d)) // Vd.2D = Vn.2D - Vm.2D
#define FADDP(m, n, d)  WORD $(0x6E60D400 | (m)<<16 | (n)<<5 | (d)) // Vd.2D = totals of Vn.2D and of Vm.2D

// func dotsSIMD(out *int32, count int, query *int16, dim int, rows *byte, stride int)
TEXT ·dotsSIMD(SB), NOSPLIT, $0-48
	MOVD out+0(FP), R0
	MOVD count+8(FP), R1
	MOVD query+16(FP), R2
	MOVD dim+24(FP), R3
	MOVD rows+32(FP), R4
	MOVD stride+40(FP), R5

row:
	VEOR V0.B16, V0.B16, V0.B16
	VEOR V1.B16, V1.B16, V1.B16
	VEOR V2.B16, V2.B16, V2.B16
	VEOR V3.B16, V3.B16, V3.B16
	MOVD R2, R6
	MOVD R3, R7
	MOVD R4, R8

loop:
	VLD1.P 16(R8), [V4.B16]
	VLD1.P 32(R6), [V6.H8, V7.H8]
	SXTL2(4, 5)
	SXTL(4, 4)
	SMLAL(4, 6, 0)
	SMLAL2(4, 6, 1)
	SMLAL(5, 7, 2)
	SMLAL2(5, 7, 3)
	SUBS   $16, R7
	BNE    loop

	VADD   V1.S4, V0.S4, V0.S4
	VADD   V3.S4, V2.S4, V2.S4
	VADD   V2.S4, V0.S4, V0.S4
	VADDV  V0.S4, V0
	VMOV   V0.S[0], R9
	MOVW.P R9, 4(R0)
	ADD    R5, R4
	SUBS   $1, R1
	BNE    row
	RET

// SUM2 adds the two elements of a in V16 and of b in V17 to the four sums.
#define SUM2 \
	FSUB2D(17, 16, 18);          \
	VFMLA V16.D2, V17.D2, V0.D2; \
	VFMLA V16.D2, V16.D2, V1.D2; \
	VFMLA V17.D2, V17.D2, V2.D2; \
	VFMLA V18.D2, V18.D2, V3.D2

// func sumSIMD(out *Sums, a, b *float32, n int)
TEXT ·sumSIMD(SB), NOSPLIT, $0-32
	MOVD out+0(FP), R0
	MOVD a+8(FP), R1
	MOVD b+16(FP), R2
	MOVD n+24(FP), R3
	VEOR V0.B16, V0.B16, V0.B16
	VEOR V1.B16, V1.B16, V1.B16
	VEOR V2.B16, V2.B16, V2.B16
	VEOR V3.B16, V3.B16, V3.B16

loop:
	VLD1.P 16(R1), [V4.S4]
	VLD1.P 16(R2), [V5.S4]
	FCVTL(4, 16)
	FCVTL(5, 17)
	SUM2
	FCVTL2(4, 16)
	FCVTL2(5, 17)
	SUM2
	SUBS   $4, R3
	BNE    loop

	FADDP(1, 0, 0)
	FADDP(3, 2, 1)
	VST1 [V0.D2, V1.D2], (R0)
	RET
