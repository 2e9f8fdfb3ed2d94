package aggregate

import (
	"bytes"
	"math"
	"strconv"
)

// maxCount is the largest offset or count. Larger ones are reduced to it, so that their sum cannot overflow.
const maxCount = math.MaxInt / 2

// arguments holds the arguments that are not parsed yet.
type arguments [][]byte

// accept consumes the next argument if it is the keyword, in any case, and reports whether it did.
func (a *arguments) accept(keyword string) bool {
	if len(*a) == 0 || !bytes.EqualFold((*a)[0], []byte(keyword)) {
		return false
	}
	*a = (*a)[1:]
	return true
}

// next consumes an argument of the given clause, and returns a copy.
func (a *arguments) next(clause string) (string, error) {
	if len(*a) == 0 {
		return "", errMissingArgument(clause)
	}
	arg := string((*a)[0])
	*a = (*a)[1:]
	return arg, nil
}

// count consumes an integer that is not negative.
func (a *arguments) count(clause string) (int, error) {
	arg, err := a.next(clause)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(arg, 10, 64)
	if err != nil {
		return 0, errBadType(clause)
	}
	if n < 0 {
		return 0, errorf("Bad arguments for %s: Value is outside acceptable bounds", clause)
	}
	return int(min(n, maxCount)), nil
}

// list consumes a count and that many arguments.
func (a *arguments) list(clause string) (arguments, error) {
	n, err := a.count(clause)
	if err != nil {
		return nil, err
	}
	if n > len(*a) {
		return nil, errMissingArgument(clause)
	}
	list := (*a)[:n]
	*a = (*a)[n:]
	return list, nil
}

func errMissingArgument(clause string) error {
	return errorf("Bad arguments for %s: Expected an argument, but none provided", clause)
}

func errBadType(clause string) error {
	return errorf("Bad arguments for %s: Could not convert argument to expected type", clause)
}
