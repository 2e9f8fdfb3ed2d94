package nonblock

import (
	"sync/atomic"
	"unsafe"
)

// ReceiptWords is the size of a Receipt in 8-byte words.
const ReceiptWords = 16

// A Receipt counts the bytes that a socket has accepted. The kernel stores the count within the system call that sends them, and a
// signal takes effect only after that call. In a shared mapping, the count is therefore exact even after the process was killed.
//
// It begins with the struct mmsghdr of sendmmsg(2).
type Receipt struct {
	header [7]uint64
	counts atomic.Uint64 // msg_len, and in the padding behind it the bytes of earlier calls
	vector [2]uint64
	_      [ReceiptWords - 10]uint64
}

// ReceiptIn returns the receipt that some words hold.
func ReceiptIn(words *[ReceiptWords]atomic.Uint64) *Receipt { return (*Receipt)(unsafe.Pointer(words)) }

// Bytes returns the count since the last Set.
func (r *Receipt) Bytes() uint64 {
	counts := r.counts.Load()
	return counts>>32 + counts&(1<<32-1)
}

// Set replaces the count, which must stay below 4 GB.
func (r *Receipt) Set(bytes uint64) {
	var counts uint64
	(*[2]uint32)(unsafe.Pointer(&counts))[1] = uint32(bytes)
	r.counts.Store(counts)
}
