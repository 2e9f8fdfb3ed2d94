package value

// BitField is the type of an integer of Bits bits inside a string, stored most significant bit first. Signed fields have 1 to 64
// bits and unsigned fields 1 to 63, so an int64 holds the values of both.
type BitField struct {
	Signed bool
	Bits   uint
}

// Overflow is the policy for a value that is out of a field's range.
type Overflow uint8

// The overflow policies of BITFIELD.
const (
	Wrap     Overflow = iota // keep the low bits
	Saturate                 // use the field's minimum or maximum
	Fail                     // change nothing
)

// Get returns the field at the given bit offset of b. Bits beyond the end of b read as zero.
func (f BitField) Get(b []byte, offset uint64) int64 {
	var v uint64
	for n := offset; n < offset+uint64(f.Bits); {
		// Take the rest of this byte, or as much of it as belongs to the field.
		take := min(8-n&7, offset+uint64(f.Bits)-n)
		var c byte
		if n>>3 < uint64(len(b)) {
			c = b[n>>3]
		}
		v = v<<take | uint64(c<<(n&7)>>(8-take))
		n += take
	}
	return f.wrap(v)
}

// Put writes the low bits of v to the field at the given bit offset of b. b must be long enough to hold the field.
func (f BitField) Put(b []byte, offset uint64, v int64) {
	for n := uint64(0); n < uint64(f.Bits); n++ {
		PutBit(b, offset+n, v>>(uint64(f.Bits)-1-n)&1 == 1)
	}
}

// Convert brings v into the field's range according to o. ok is false if o is Fail and v does not fit.
func (f BitField) Convert(v int64, o Overflow) (_ int64, ok bool) {
	// A negative number overflows an unsigned field upwards, because its 64-bit pattern is above the field's range.
	if f.wrap(uint64(v)) == v {
		return v, true
	}
	return f.overflow(uint64(v), !f.Signed || v > 0, o)
}

// Add returns v + by, brought into the field's range according to o. v must be in that range. ok is false if o is Fail and the sum
// does not fit.
func (f BitField) Add(v, by int64, o Overflow) (_ int64, ok bool) {
	sum, fits := AddInts(v, by)
	if fits && f.wrap(uint64(sum)) == sum {
		return sum, true
	}
	return f.overflow(uint64(v)+uint64(by), by > 0, o)
}

// overflow applies policy o to an out-of-range sum, which is given modulo 2^64. above is set if the true sum exceeds the field's
// maximum, and clear if it is below the minimum.
func (f BitField) overflow(sum uint64, above bool, o Overflow) (int64, bool) {
	switch {
	case o == Fail:
		return 0, false
	case o == Wrap:
		return f.wrap(sum), true
	case above:
		return f.max(), true
	default:
		return f.min(), true
	}
}

// wrap truncates v to the field's width, and sign-extends the result if the field is signed.
func (f BitField) wrap(v uint64) int64 {
	unused := 64 - f.Bits
	if f.Signed {
		return int64(v<<unused) >> unused
	}
	return int64(v << unused >> unused)
}

func (f BitField) max() int64 {
	if f.Signed {
		return int64(uint64(1)<<(f.Bits-1) - 1)
	}
	return int64(uint64(1)<<f.Bits - 1)
}

func (f BitField) min() int64 {
	if f.Signed {
		return -1 << (f.Bits - 1)
	}
	return 0
}
