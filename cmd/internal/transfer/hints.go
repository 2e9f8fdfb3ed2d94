package transfer

import "bytes"

// withoutStorageHints rewrites commands that tell Redis how to store a value, which Larder decides itself. It returns
// nil for a command that has no other effect.
//
//	BITCONVERT key   converts a string to a compressed bitmap before a command that sets bits
//	BITROAROP …      BITOP with a compressed bitmap as its result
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
