package dispatch

import "strconv"

// ParseNumbers parses the decimal arguments of a command between nodes. It reports whether there is one for each of numbers.
func ParseNumbers(args [][]byte, numbers ...*uint64) (ok bool) {
	if len(args) != len(numbers) {
		return false
	}
	for i, arg := range args {
		n, err := strconv.ParseUint(string(arg), 10, 64)
		if err != nil {
			return false
		}
		*numbers[i] = n
	}
	return true
}
