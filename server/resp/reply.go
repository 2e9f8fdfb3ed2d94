package resp

import (
	"bytes"

	"github.com/larder-db/larder/server/internal/limits/spool"
)

// Reply is an encoded reply, or a part of one: the bytes of Spooled, followed by Bytes. A function that receives a
// Reply borrows it, and must call Clone to retain it.
type Reply struct {
	Spooled *spool.Buffer // nil unless the reply, or the output that contains it, is large
	Bytes   []byte
}

// Len returns the length in bytes.
func (r Reply) Len() int { return r.Spooled.Len() + len(r.Bytes) }

// Slice returns the byte range [from, to) without copying it. The result is valid as long as r is.
func (r Reply) Slice(from, to int) Reply {
	switch n := r.Spooled.Len(); {
	case from >= n:
		return Reply{Bytes: r.Bytes[from-n : to-n]}
	case to <= n:
		return Reply{Spooled: r.Spooled.Slice(from, to)}
	default:
		return Reply{Spooled: r.Spooled.Slice(from, n), Bytes: r.Bytes[:to-n]}
	}
}

// Each calls use with consecutive, non-empty parts of the reply. They are valid during the call.
func (r Reply) Each(use func(data []byte)) error {
	err := r.Spooled.Each(use)
	if err == nil && len(r.Bytes) > 0 {
		use(r.Bytes)
	}
	return err
}

// Prefix returns the first n bytes, or fewer if the reply is shorter or cannot be read. The result may alias the reply.
func (r Reply) Prefix(n int) []byte {
	if r.Spooled == nil {
		return r.Bytes[:min(n, len(r.Bytes))]
	}
	var prefix []byte
	_ = r.Slice(0, min(n, r.Len())).Each(func(data []byte) { prefix = append(prefix, data...) }) // sending the reply reports the error
	return prefix
}

// Clone returns a copy that stays valid until its Release method is called.
func (r Reply) Clone() Reply { return Reply{r.Spooled.Clone(), bytes.Clone(r.Bytes)} }

// Release frees a reply that Clone has returned.
func (r Reply) Release() { r.Spooled.Release() }
