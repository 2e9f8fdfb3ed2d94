package scratch

import (
	"iter"
	"unsafe"
)

// Array is a growing sequence of values of a type without pointers. It belongs to one goroutine. The zero value is empty, and keeps its
// values in memory.
type Array[T any] struct {
	space  Space
	tape   *tape
	stored int // values on the tape
	recent []T // the values after those

	block      []T // the values that were last read from the tape
	blockStart int
}

// blockLen is how many values are read from the tape at a time.
const blockLen = 1024

// NewArray returns an empty array.
func NewArray[T any](s Space) Array[T] { return Array[T]{space: s} }

// Add appends a value.
func (a *Array[T]) Add(v T) {
	a.recent = append(a.recent, v)
	if !a.space.exceeds(len(a.recent) * int(unsafe.Sizeof(v))) {
		return
	}
	if a.tape == nil {
		a.tape = a.space.newTape()
	}
	_, _ = a.tape.Write(bytesOf(a.recent)) // a tape never fails
	a.stored += len(a.recent)
	a.recent = a.recent[:0]
}

// Len returns the number of values.
func (a *Array[T]) Len() int { return a.stored + len(a.recent) }

// At returns the i-th value, 0 <= i < Len. It is fast for adjacent values.
func (a *Array[T]) At(i int) T {
	if i >= a.stored {
		return a.recent[i-a.stored]
	}
	if i < a.blockStart || i >= a.blockStart+len(a.block) {
		if a.block == nil {
			a.block = make([]T, blockLen)
		}
		a.blockStart = i / blockLen * blockLen
		a.block = a.block[:min(blockLen, a.stored-a.blockStart)]
		if _, err := a.tape.ReadAt(bytesOf(a.block), int64(a.blockStart)*int64(unsafe.Sizeof(a.block[0]))); err != nil {
			clear(a.block)
			a.space.fail(err)
		}
	}
	return a.block[i-a.blockStart]
}

// All yields the values in order.
func (a *Array[T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := 0; i < a.Len() && yield(a.At(i)); i++ {
		}
	}
}

func bytesOf[T any](values []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(values))), len(values)*int(unsafe.Sizeof(values[0])))
}
