package hll

import (
	"slices"
	"strconv"
)

const (
	maxShortZeroRun = 64 // longest run of zeros that is encoded in one byte
	maxValueRun     = 4  // longest run of a nonzero value
	maxSparseValue  = 32 // largest register value in the sparse encoding
	mergeWindow     = 5  // number of runs that mergeRuns examines after a change
)

// run is a sequence of consecutive registers with the same value.
type run struct {
	length int
	value  uint8
}

// readRun decodes the first run in b, which must not be empty, and returns its encoded size. ok is false if the run is truncated.
func readRun(b []byte) (r run, size int, ok bool) {
	switch c := b[0]; {
	case c&0x80 != 0:
		return run{int(c&3) + 1, c>>2&31 + 1}, 1, true
	case c&0x40 == 0:
		return run{int(c) + 1, 0}, 1, true
	case len(b) < 2:
		return r, 0, false
	default:
		return run{int(c&0x3f)<<8 + int(b[1]) + 1, 0}, 2, true
	}
}

// eachRun calls visit with each run of the sparse sketch b and the index of its first register.
func eachRun(b []byte, visit func(first int, r run)) error {
	at := 0
	for runs := b[headerSize:]; len(runs) > 0; {
		r, size, ok := readRun(runs)
		if !ok || at+r.length > registers {
			return ErrDamaged
		}
		visit(at, r)
		at, runs = at+r.length, runs[size:]
	}
	if at != registers {
		return ErrDamaged
	}
	return nil
}

// appendZeros appends a run of n zero registers, or nothing if n is 0.
func appendZeros(b []byte, n int) []byte {
	switch {
	case n == 0:
		return b
	case n <= maxShortZeroRun:
		return append(b, byte(n-1))
	}
	return append(b, 0x40|byte((n-1)>>8), byte(n-1))
}

// appendRun appends the encoding of r, or nothing if r is empty. A run of a nonzero value must not be longer than maxValueRun.
func appendRun(b []byte, r run) []byte {
	if r.value == 0 || r.length == 0 {
		return appendZeros(b, r.length)
	}
	return append(b, 0x80|(r.value-1)<<2|byte(r.length-1))
}

// Sketch modifies a sketch. It produces the same sparse encoding as redis-server.
type Sketch struct {
	// Bytes is the encoded sketch. A change may replace the slice.
	Bytes []byte
	// Ascending promises that Raise is called in non-decreasing order of registers, so that each search can resume near the last
	// change.
	Ascending bool

	resumeOffset, resumeRegister int // the offset and first register of the second run before the last change
}

// Raise sets a register to value if it is currently lower, and reports whether it changed. It converts the sketch to the dense
// encoding if necessary.
func (s *Sketch) Raise(register int, value uint8) (bool, error) {
	if IsDense(s.Bytes) {
		if Get(s.Bytes, register) >= value {
			return false, nil
		}
		Put(s.Bytes, register, value)
		return true, nil
	}
	if value > maxSparseValue {
		return true, s.raiseDense(register, value)
	}
	at, first := headerSize, 0
	if s.Ascending && s.resumeOffset > 0 {
		at, first = s.resumeOffset, s.resumeRegister
	}
	var old run
	size, previous := 0, [2][2]int{{at, first}, {at, first}} // offset and first register of the two preceding runs
	for ; ; at, first = at+size, first+old.length {
		if at >= len(s.Bytes) {
			return false, ErrDamaged
		}
		var ok bool
		if old, size, ok = readRun(s.Bytes[at:]); !ok {
			return false, ErrDamaged
		}
		if register < first+old.length {
			break
		}
		previous[0], previous[1] = previous[1], [2]int{at, first}
	}
	if old.value >= value {
		return false, nil
	}
	var buf [5]byte
	runs := appendRun(buf[:0], run{register - first, old.value})
	runs = appendRun(runs, run{1, value})
	runs = appendRun(runs, run{first + old.length - 1 - register, old.value})
	if len(runs) > size && len(s.Bytes)+len(runs)-size > maxSparseBytes {
		return true, s.raiseDense(register, value)
	}
	s.Bytes = slices.Replace(s.Bytes, at, at+size, runs...)
	s.mergeRuns(previous[1][0])
	s.resumeOffset, s.resumeRegister = previous[0][0], previous[0][1]
	return true, nil
}

// raiseDense converts the sketch to the dense encoding, and raises a register to value.
func (s *Sketch) raiseDense(register int, value uint8) error {
	if err := s.MakeDense(); err != nil {
		return err
	}
	Put(s.Bytes, register, max(value, Get(s.Bytes, register)))
	return nil
}

// mergeRuns merges adjacent runs of the same nonzero value, for up to mergeWindow steps from the run at offset at.
func (s *Sketch) mergeRuns(at int) {
	for n := 0; n < mergeWindow && at < len(s.Bytes); n++ {
		r, size, _ := readRun(s.Bytes[at:]) // a truncated run decodes as empty
		if r.value > 0 && at+1 < len(s.Bytes) {
			next, _, _ := readRun(s.Bytes[at+1:])
			if next.value == r.value && r.length+next.length <= maxValueRun {
				s.Bytes = slices.Delete(s.Bytes, at, at+1)
				s.Bytes[at] = appendRun(nil, run{r.length + next.length, r.value})[0]
				continue
			}
		}
		at += size
	}
}

// MakeDense converts the sketch to the dense encoding if it is sparse.
func (s *Sketch) MakeDense() error {
	if IsDense(s.Bytes) {
		return nil
	}
	b := make([]byte, denseSize)
	copy(b, s.Bytes[:headerSize])
	b[4] = dense
	err := eachRun(s.Bytes, func(first int, r run) {
		for i := first; r.value > 0 && i < first+r.length; i++ {
			Put(b, i, r.value)
		}
	})
	if err != nil {
		return err
	}
	s.Bytes = b
	return nil
}

// Runs formats the runs of a sparse sketch as redis-server's PFDEBUG DECODE does.
func Runs(b []byte) string {
	var text []byte
	for runs := b[headerSize:]; len(runs) > 0; {
		r, size, ok := readRun(runs)
		if !ok {
			break
		}
		if len(text) > 0 {
			text = append(text, ' ')
		}
		switch {
		case r.value > 0:
			text = strconv.AppendInt(append(text, "v:"...), int64(r.value), 10)
			text = append(text, ',')
		case size == 2:
			text = append(text, "Z:"...)
		default:
			text = append(text, "z:"...)
		}
		text = strconv.AppendInt(text, int64(r.length), 10)
		runs = runs[size:]
	}
	return string(text)
}
