package nonblock

import (
	"sync/atomic"
	"unsafe"
)

// ReceiptWords is the size of a Receipt in 8-byte words.
const ReceiptWords = 16

// A Receipt counts the bytes that a socket has accepted in one call. The kernel stores the count within that call, and a
// signal takes effect only afterwards. In a shared mapping, the count is therefore exact even after the process was killed.
//
// It begins with the struct mmsghdr of sendmmsg(2).
type Receipt struct {
	header [7]uint64
	count  atomic.Uint64 // msg_len, and padding that is zero
	vector [2]uint64
	_      [ReceiptWords - 10]uint64
}

// ReceiptIn returns the receipt that some words hold.
func ReceiptIn(words *[ReceiptWords]atomic.Uint64) *Receipt { return (*Receipt)(unsafe.Pointer(words)) }

// Bytes returns the count.
func (r *Receipt) Bytes() uint64 {
	count := r.count.Load()
	return count>>32 | count&(1<<32-1) // in either byte order
}

// Reset sets the count to zero.
func (r *Receipt) Reset() { r.count.Store(0) }
