package transfer

import "bytes"

// withoutStorageHints rewrites a command of a source that says how Redis is to store a value, which Larder decides by itself. It returns nil for
// a command that says nothing else.
//
//	BITCONVERT key   a string becomes a compressed bitmap, before a command that sets bits
//	BITROAROP …      BITOP with such a bitmap for its result
func withoutStorageHints(args [][]byte) [][]byte {
	is := func(name string) bool { return len(args[0]) == len(name) && bytes.EqualFold(args[0], []byte(name)) }
	switch {
	case is("BITCONVERT") && len(args) == 2:
		return nil
	case is("BITROAROP"):
		return append([][]byte{[]byte("BITOP")}, args[1:]...)
	}
	return args
}
