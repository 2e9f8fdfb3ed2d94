package config

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// MemorySize is a size that was given in bytes or as a percentage.
type MemorySize struct {
	Bytes   int64
	Percent int // 0 if the size was given in bytes
}

var errMemory = errors.New("argument must be a memory value")

var memoryUnits = []struct {
	suffix string
	bytes  int64
}{{"", 1}, {"b", 1}, {"k", 1000}, {"kb", 1 << 10}, {"m", 1e6}, {"mb", 1 << 20}, {"g", 1e9}, {"gb", 1 << 30}}

// ParseSize parses a number of bytes with an optional unit, such as 100mb.
func ParseSize(s string) (int64, error) {
	if s == "" || s[0] < '0' || s[0] > '9' {
		return 0, errMemory
	}
	return parseMemory(s)
}

// parseMemory parses a number with an optional unit: 1k is 1000 and 1kb is 1024. The empty string is 0.
func parseMemory(s string) (int64, error) {
	digits := strings.TrimLeft(s, "0123456789")
	n := uint64(0)
	if len(digits) < len(s) {
		var err error
		if n, err = strconv.ParseUint(s[:len(s)-len(digits)], 10, 64); err != nil {
			return 0, errRange(0, int64(math.MaxInt64))
		}
	}
	for _, u := range memoryUnits {
		if strings.EqualFold(u.suffix, digits) {
			if n > uint64(math.MaxInt64/u.bytes) {
				return 0, errRange(0, int64(math.MaxInt64))
			}
			return int64(n) * u.bytes, nil
		}
	}
	return 0, errMemory
}

// formatMemory writes bytes in the greatest unit that divides them, as CONFIG REWRITE does.
func formatMemory(n int64) string {
	for _, u := range []struct {
		suffix string
		shift  uint
	}{{"gb", 30}, {"mb", 20}, {"kb", 10}} {
		if n >= 1<<u.shift && n&(1<<u.shift-1) == 0 {
			return strconv.FormatInt(n>>u.shift, 10) + u.suffix
		}
	}
	return strconv.FormatInt(n, 10)
}

// memory is a number of bytes.
type memory struct{ low, high int64 }

func (k memory) parse(_ int64, in input) (int64, error) {
	n, err := parseMemory(in.args[0])
	if err != nil {
		return 0, err
	}
	if n < k.low || n > k.high {
		return 0, errRange(k.low, k.high)
	}
	return n, nil
}

func (memory) show(v int64) string { return strconv.FormatInt(v, 10) }

func (memory) file(v int64) []string { return []string{formatMemory(v)} }

// memoryShare is a number of bytes or a percentage of the machine's memory. CONFIG GET shows bytes, the file
// keeps the percentage.
type memoryShare struct{}

func (memoryShare) parse(_ MemorySize, in input) (MemorySize, error) {
	s, isPercent := strings.CutSuffix(in.args[0], "%")
	if !isPercent {
		n, err := parseMemory(s)
		return MemorySize{Bytes: n}, err
	}
	percent, err := parseInt(s)
	if err != nil {
		return MemorySize{}, errMemory
	}
	if percent < 1 || percent > 100 {
		return MemorySize{}, errors.New("percentage argument must be between 1 and 100")
	}
	if in.machineMemory <= 0 {
		return MemorySize{}, errors.New("this machine's memory size is unknown: specify a number of bytes instead of a percentage")
	}
	return MemorySize{Bytes: in.machineMemory / 100 * percent, Percent: int(percent)}, nil
}

func (memoryShare) show(v MemorySize) string { return strconv.FormatInt(v.Bytes, 10) }

func (memoryShare) file(v MemorySize) []string {
	if v.Percent > 0 {
		return []string{strconv.Itoa(v.Percent) + "%"}
	}
	return []string{formatMemory(v.Bytes)}
}

// memoryOrPercent is a number of bytes or a percentage of maxmemory. For a percentage, Bytes is not set.
type memoryOrPercent struct{}

func (memoryOrPercent) parse(_ MemorySize, in input) (MemorySize, error) {
	if s, ok := strings.CutSuffix(in.args[0], "%"); ok {
		n, err := parseInt(s)
		if err != nil || n < 0 {
			return MemorySize{}, errors.New("argument must be a memory or percent value")
		}
		if n > 100 {
			return MemorySize{}, errors.New("percentage argument must be less or equal to 100")
		}
		return MemorySize{Percent: int(n)}, nil
	}
	n, err := parseMemory(in.args[0])
	if err != nil {
		return MemorySize{}, errors.New("argument must be a memory or percent value")
	}
	return MemorySize{Bytes: n}, nil
}

func (memoryOrPercent) show(v MemorySize) string {
	if v.Percent > 0 {
		return strconv.Itoa(v.Percent) + "%"
	}
	return strconv.FormatInt(v.Bytes, 10)
}

func (memoryOrPercent) file(v MemorySize) []string { return memoryShare{}.file(v) }

// defaultMemoryPercent is the default of maxmemory.
const defaultMemoryPercent = 60

// MemoryBudget returns the bytes that the server divides among its caches and its heap, or 0 for no limit. That is
// maxmemory, except for its default in a small container, into which the process's bound of 1.25 × maxmemory + 100 MB would
// not fit. With overflow no, the budget limits the data, and is never lowered.
func (v *Values) MemoryBudget() int64 {
	if v.MaxMemory.Percent != defaultMemoryPercent || !v.Overflow {
		return v.MaxMemory.Bytes
	}
	return min(v.MaxMemory.Bytes, max((v.machineMemory-100*mib)/5*4, v.machineMemory/4))
}
