package main

import (
	"math/rand/v2"
	"strconv"
	"strings"
)

const (
	numberDigits = 12 // as in keyOf
	// maxFreshBytes is the length of the prefix of a value that changes with each request. Regenerating all of a large value would
	// make the client the bottleneck.
	maxFreshBytes = 64
)

// template is an encoded command with variable parts, which are overwritten in place for each request.
type template struct {
	encoded       []byte
	numberOffsets []int
	valueOffset   int
	freshBytes    int
}

// newTemplate encodes a command whose arguments are separated by spaces. A "#" at the end of an argument stands for a number of
// numberDigits digits, and the argument "VALUE" for valueSize random bytes.
func newTemplate(command string, valueSize int, random *rand.Rand) *template {
	args := strings.Fields(command)
	t := &template{encoded: []byte("*" + strconv.Itoa(len(args)) + "\r\n")}
	for _, arg := range args {
		prefix, hasNumber := strings.CutSuffix(arg, "#")
		data := []byte(prefix)
		switch {
		case hasNumber:
			data = append(data, make([]byte, numberDigits)...)
		case arg == "VALUE":
			data = make([]byte, valueSize)
			randomize(random, data)
		}
		t.encoded = append(t.encoded, "$"+strconv.Itoa(len(data))+"\r\n"...)
		switch {
		case hasNumber:
			t.numberOffsets = append(t.numberOffsets, len(t.encoded)+len(prefix))
		case arg == "VALUE":
			t.valueOffset, t.freshBytes = len(t.encoded), min(valueSize, maxFreshBytes)
		}
		t.encoded = append(append(t.encoded, data...), "\r\n"...)
	}
	return t
}

// appendRequest appends the command to out. It calls nextNumber once for each "#".
func (t *template) appendRequest(out []byte, random *rand.Rand, nextNumber func() int) []byte {
	for _, offset := range t.numberOffsets {
		putDigits(t.encoded[offset:offset+numberDigits], nextNumber())
	}
	randomize(random, t.encoded[t.valueOffset:t.valueOffset+t.freshBytes])
	return append(out, t.encoded...)
}

// putDigits fills dst with the decimal digits of n, padded with zeros.
func putDigits(dst []byte, n int) {
	for i := len(dst) - 1; i >= 0; i-- {
		dst[i] = '0' + byte(n%10)
		n /= 10
	}
}
