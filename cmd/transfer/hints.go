package transfer

import (
	"bytes"
	"slices"
)

// withoutStorageHints rewrites a command of a source that says how Redis is to store a value, which Larder decides by itself. It returns nil for
// a command that says nothing else.
//
//	BITCONVERT key                         a string becomes a compressed bitmap, before a command that sets bits
//	BITROAROP …                            BITOP with such a bitmap for its result
//	CMS.INITBYDIM, CMS.INITBYPROB … CELL_SIZE n
//	JSON.SET … FPHA type                   the precision of arrays of numbers
func withoutStorageHints(args [][]byte) [][]byte {
	is := func(name string) bool { return len(args[0]) == len(name) && bytes.EqualFold(args[0], []byte(name)) }
	switch {
	case is("BITCONVERT") && len(args) == 2:
		return nil
	case is("BITROAROP"):
		return append([][]byte{[]byte("BITOP")}, args[1:]...)
	case is("CMS.INITBYDIM") || is("CMS.INITBYPROB"):
		return withoutOption(args, 4, "CELL_SIZE")
	case is("JSON.SET"):
		return withoutOption(args, 4, "FPHA")
	}
	return args
}

// withoutOption removes an option and its value from the arguments that begin at from.
func withoutOption(args [][]byte, from int, option string) [][]byte {
	for i := from; i+1 < len(args); i++ {
		if bytes.EqualFold(args[i], []byte(option)) {
			return slices.Concat(args[:i], args[i+2:])
		}
	}
	return args
}
