package mux

import (
	"bytes"
	"fmt"

	"github.com/larder-db/larder/server/internal/limits/spool"
)

// maxHeldInHeap limits the held input of all channels of a link that is kept on the heap. Thousands of paused channels
// can each hold a window, so the rest goes to the spool, which has its own part of maxmemory and overflows to disk.
const maxHeldInHeap = 2 << 20

// heldInput is the input that a channel's receiver has not consumed yet, oldest first.
type heldInput struct{ pieces []piece }

// piece is a part of heldInput. Exactly one of its fields is set.
type piece struct {
	bytes   []byte
	spooled *spool.Buffer
}

func (h *heldInput) isEmpty() bool { return len(h.pieces) == 0 }

// add appends a copy of p. If the spool is full, the heap takes it: the window and the loan still bound it.
func (h *heldInput) add(k *Link, p []byte) {
	var last piece
	if !h.isEmpty() {
		last = h.pieces[len(h.pieces)-1]
	}
	if k.heldInHeap+len(p) > maxHeldInHeap && h.addToSpool(k, last.spooled, p) {
		return
	}
	k.heldInHeap += len(p)
	if last.bytes != nil && len(last.bytes) < maxPayload {
		h.pieces[len(h.pieces)-1].bytes = append(last.bytes, p...)
		return
	}
	h.pieces = append(h.pieces, piece{bytes: bytes.Clone(p)})
}

// addToSpool appends all of p or nothing, and reports which. last is the buffer of the last piece, or nil.
func (h *heldInput) addToSpool(k *Link, last *spool.Buffer, p []byte) bool {
	b := last
	if b == nil {
		b = k.opts.Spool.NewBuffer()
	}
	before := b.Len()
	if _, err := b.Write(p); err != nil {
		b.Truncate(before)
		return false
	}
	if last == nil {
		h.pieces = append(h.pieces, piece{spooled: b})
	}
	return true
}

// peek returns the first bytes, which stay valid if the channel is closed. The input must not be empty.
func (h *heldInput) peek(k *Link) ([]byte, error) {
	first := h.pieces[0]
	if first.spooled == nil {
		return first.bytes, nil
	}
	if err := first.spooled.Peek(func(data []byte) { k.scratch = append(k.scratch[:0], data...) }); err != nil {
		return nil, fmt.Errorf("read held input: %w", err)
	}
	return k.scratch, nil
}

// discard removes n of the bytes that peek has returned.
func (h *heldInput) discard(k *Link, n int) {
	first := &h.pieces[0]
	if first.spooled != nil {
		first.spooled.Discard(n)
	} else {
		first.bytes, k.heldInHeap = first.bytes[n:], k.heldInHeap-n
	}
	if len(first.bytes)+first.spooled.Len() > 0 {
		return
	}
	first.spooled.Release()
	if *first, h.pieces = (piece{}), h.pieces[1:]; h.isEmpty() {
		h.pieces = nil
	}
}

func (h *heldInput) drop(k *Link) {
	for _, p := range h.pieces {
		k.heldInHeap -= len(p.bytes)
		p.spooled.Release()
	}
	h.pieces = nil
}
