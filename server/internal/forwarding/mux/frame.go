package mux

import (
	"encoding/binary"
	"errors"
	"fmt"
)

type frameKind byte

const (
	frameOpen frameKind = iota + 1
	frameData
	frameCredit
	frameHangUp
	frameEnd
	frameClose
	framePing
	frameBorrowedData
	frameRepayment
	frameReceipt
	frameKill
	frameWaiver
)

func (k frameKind) isData() bool { return k == frameData || k == frameBorrowedData }

const (
	headerSize = 8
	// maxValue is the largest value of a header.
	maxValue = 1<<24 - 1
	// maxPayload limits the bytes of a data frame.
	maxPayload = 64 << 10
	// window is the credit with which each direction of a channel begins.
	window = 256 << 10
)

// ErrProtocol is wrapped by the error of a link whose peer has violated the protocol.
var ErrProtocol = errors.New("protocol error on a link between nodes")

type header struct {
	kind    frameKind
	value   int
	channel uint32
}

func appendHeader(b []byte, h header) []byte {
	return binary.BigEndian.AppendUint64(b, uint64(h.kind)<<56|uint64(h.value)<<32|uint64(h.channel))
}

// parseHeader decodes and validates the first headerSize bytes of b.
func parseHeader(b []byte) (header, error) {
	x := binary.BigEndian.Uint64(b)
	h := header{kind: frameKind(x >> 56), value: int(x >> 32 & maxValue), channel: uint32(x)}
	low, high := 0, 0
	switch h.kind {
	case frameData, frameBorrowedData:
		low, high = 1, maxPayload
	case frameCredit:
		low, high = 1, window
	case frameRepayment:
		low, high = 1, maxValue
	case frameOpen, frameHangUp, frameEnd, frameClose, framePing, frameReceipt, frameKill, frameWaiver:
	default:
		return h, fmt.Errorf("%w: unknown frame kind %d", ErrProtocol, h.kind)
	}
	if h.value < low || h.value > high {
		return h, fmt.Errorf("%w: value %d in a frame of kind %d", ErrProtocol, h.value, h.kind)
	}
	return h, nil
}

// decoder splits a byte stream into frames, however it is fragmented. It retains only an incomplete header.
type decoder struct {
	partial    [headerSize]byte
	partialLen int
	unfinished header // a data frame; value is the number of its bytes that have not arrived
}

// next consumes a frame, or as much of a data frame as b contains. The kind of h is 0 if b ends within a header.
func (d *decoder) next(b []byte) (h header, payload, rest []byte, err error) {
	if d.unfinished.value == 0 {
		n := copy(d.partial[d.partialLen:], b)
		if b, d.partialLen = b[n:], d.partialLen+n; d.partialLen < headerSize {
			return header{}, nil, b, nil
		}
		d.partialLen = 0
		if h, err = parseHeader(d.partial[:]); err != nil || !h.kind.isData() {
			return h, nil, b, err
		}
		d.unfinished = h
	}
	n := min(len(b), d.unfinished.value)
	d.unfinished.value -= n
	return header{kind: d.unfinished.kind, value: n, channel: d.unfinished.channel}, b[:n], b[n:], nil
}
