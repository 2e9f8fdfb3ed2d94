package value

// Store gives random access to the bytes of a filter or sketch, so that an operation loads only the few bytes that it needs.
type Store interface {
	// Size returns the length of the value in bytes.
	Size() int
	// Part returns the bytes in the range [from, to). They are valid until the next call.
	Part(from, to int) []byte
	// Write copies part to offset at, and extends the value if necessary. A gap before the offset is filled with zeros.
	Write(at int, part []byte)
}
