package process

import (
	"math/bits"
	"os"
	"strconv"
	"strings"
	"sync"
)

// usualAddressBits is the width of addresses on amd64 and on macOS.
const usualAddressBits = 47

// AddressBits returns the width of the process's virtual addresses. Some arm64 kernels have only 39 or 42 bits.
var AddressBits = sync.OnceValue(func() int {
	maps, _ := os.ReadFile("/proc/self/maps") // only Linux has it
	return addressBitsOf(string(maps))
})

// addressBitsOf derives the width from the initial stack, which Linux maps near the highest address.
func addressBitsOf(maps string) int {
	for line := range strings.Lines(maps) {
		start, _, _ := strings.Cut(line, "-")
		if address, err := strconv.ParseUint(start, 16, 64); err == nil && strings.HasSuffix(line, " [stack]\n") {
			return bits.Len64(address)
		}
	}
	return usualAddressBits
}
