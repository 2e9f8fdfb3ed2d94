package script

// instruction holds, from the lowest byte up, an opcode, the one-byte operands a, b and c, and the signed 32-bit
// operand d. Below, R denotes the registers of the running function and K its constants. A jump's d is relative to the
// next instruction.
type instruction uint64

type opcode uint8

const (
	opMove     opcode = iota // R[a] = R[b]
	opConstant               // R[a] = K[d]
	opNil                    // R[a] … R[a+b] = nil
	opBoolean                // R[a] = b ≠ 0; if c ≠ 0, skip the next instruction

	opBox        // R[a] = a new cell that holds R[a], for a captured variable
	opGetCell    // R[a] = the value of the cell R[b]
	opSetCell    // the value of the cell R[a] = R[b]
	opGetUpvalue // R[a] = the value of upvalue b
	opSetUpvalue // the value of upvalue a = R[b]

	opGetGlobal // R[a] = the global variable K[d]
	opSetGlobal // the global variable K[d] = R[a]
	opGetField  // R[a] = R[b][K[d]], a string
	opGetInt    // R[a] = R[b][d]
	opGetIndex  // R[a] = R[b][R[c]]
	opSetField  // R[a][K[d]] = R[b]
	opSetInt    // R[a][d] = R[b]
	opSetIndex  // R[a][R[c]] = R[b]
	opSelf      // R[a+1] = R[b]; R[a] = R[b][K[d]]

	// R[a] = R[b] op R[c], in the order of arithmeticOps.
	opAdd
	opSub
	opMul
	opDiv
	opMod
	opPow

	// R[a] = R[b] op K[d], in the same order.
	opAddConstant
	opSubConstant
	opMulConstant
	opDivConstant
	opModConstant
	opPowConstant

	opMinus  // R[a] = -R[b]
	opNot    // R[a] = not R[b]
	opLength // R[a] = #R[b]
	opConcat // R[a] = R[b] .. … .. R[c]

	opJump // jump forward by d
	opLoop // jump back by d; like all loops, costs a step per 16 instructions

	// Conditional jumps by d. A comparison's second operand is b + 256·c: a constant if the name ends in Constant,
	// otherwise a register.
	opIfTrue
	opIfFalse
	opIfEqual
	opIfNotEqual
	opIfEqualConstant
	opIfNotEqualConstant
	opIfLess
	opIfNotLess
	opIfLessEqual
	opIfNotLessEqual
	opIfLessConstant
	opIfNotLessConstant
	opIfLessEqualConstant
	opIfNotLessEqualConstant
	opIfGreaterConstant // K < R[a], and so on
	opIfNotGreaterConstant
	opIfGreaterEqualConstant
	opIfNotGreaterEqualConstant

	// Calls R[a] with b-1 arguments starting at R[a+1], and stores c-1 results starting at R[a]. If b or c is 0, the
	// values extend to the stack top.
	opCall
	opTailCall // like opCall, and returns the results
	opReturn   // returns b-1 values starting at R[a]
	opReturnOne

	opForPrepare // R[a], R[a+1], R[a+2] are start, limit and step; jumps by d to opForLoop
	opForLoop    // adds the step; unless past the limit, sets R[a+3] and jumps back by d
	opForEach    // R[a+3] … = R[a](R[a+1], R[a+2]), c values; jumps by d when the first is not nil

	opClosure // R[a] = a closure of the d-th inner function
	opVararg  // R[a] … = the first b-1 varargs
	opTable   // R[a] = a new table; b and c are its sizes (see encodeSize)
	opSetList // R[a][d+1] … = R[a+1] …, b values; 0 means up to the top
)

// codeShift converts instructions to steps: a call costs one step per 16 instructions of the function, and a loop
// iteration one per 16 instructions of the body.
const codeShift = 4

func encode(op opcode, a, b, c, d int) instruction {
	return instruction(op) | instruction(uint8(a))<<8 | instruction(uint8(b))<<16 | instruction(uint8(c))<<24 |
		instruction(uint32(int32(d)))<<32
}

func (i instruction) op() opcode { return opcode(i) }
func (i instruction) a() uint8   { return uint8(i >> 8) }
func (i instruction) b() uint8   { return uint8(i >> 16) }
func (i instruction) c() uint8   { return uint8(i >> 24) }
func (i instruction) d() int     { return int(int32(i >> 32)) }

// wide returns the second operand of a comparison, b + 256·c.
func (i instruction) wide() int { return int(uint16(i >> 16)) }

// encodeSize packs the size of a new table into a byte. Like Lua, it rounds up to four significant bits.
func encodeSize(n int) int {
	exponent := 0
	for ; n >= 16; exponent++ {
		n = (n + 1) / 2
	}
	if n < 8 {
		return n
	}
	return (exponent+1)<<3 | (n - 8)
}

// decodeSize returns the size that encodeSize has packed.
func decodeSize(short uint8) int {
	if exponent := short >> 3; exponent > 0 {
		return (int(short&7) + 8) << (exponent - 1)
	}
	return int(short)
}
