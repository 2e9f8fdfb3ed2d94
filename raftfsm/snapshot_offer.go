package raftfsm

import (
	"errors"
	"fmt"
	"io"
)

// The snapshot protocol runs on its own connection. Sizes are in bytes, and integers are little-endian.
//
//	sender    offer     version (1) = 1, shard (4), sender's term (8), index (8), term at index (8)
//	receiver  reply     kind (1), term (8), index (8), reason length (2), reason
//	sender    snapshot  in the format of package snapshot; only after replySend. Or files: see snapshot_files.go
//	receiver  reply     the result of the install
//
// After replySend, the sender closes the connection if its log continues from the receiver's checkpoint.
// Either side closes the connection on any error. The snapshot is then either not installed at all, or fully installed,
// in which case the next offer gets replyHave.

const (
	offerVersion   = 1
	offerSize      = 1 + 4 + 8 + 8 + 8
	maxReasonBytes = 1 << 10
)

// offer describes the snapshot that a leader proposes to send.
type offer struct {
	shard       uint32
	term        uint64 // the leader's
	index       uint64
	termAtIndex uint64
}

func (o offer) write(w io.Writer) error {
	_, err := w.Write(encodeFields(uint8(offerVersion), o.shard, o.term, o.index, o.termAtIndex))
	return err
}

// readOffer reads an offer. It fails if the offer has an unknown version.
func readOffer(r io.Reader) (o offer, err error) {
	var version uint8
	err = readFields(r, offerSize, &version, &o.shard, &o.term, &o.index, &o.termAtIndex)
	if err == nil && version != offerVersion {
		return offer{}, fmt.Errorf("the snapshot offer has version %d, but this release supports version %d", version, offerVersion)
	}
	return o, err
}

// Kinds of offerReply.
const (
	replySend      = 1 // send the snapshot
	replyHave      = 2 // the receiver has everything up to index
	replyStaleTerm = 3 // the sender's term is stale; see term
	replyFailed    = 4 // try again later; see reason
	replyReopening = 5 // only after files (snapshot_files.go)
)

// offerReply is the receiver's reply to an offer or a snapshot.
type offerReply struct {
	kind byte
	term uint64 // the receiver's
	// index is, for replyHave, the index up to which the receiver matches the leader's log. For replySend it is that of the
	// receiver's checkpoint, or 0; 0.14.0 repeats the offered index instead.
	index  uint64
	reason string
}

func failedReply(err error) offerReply { return offerReply{kind: replyFailed, reason: err.Error()} }

// write sends the reply, with its reason truncated to maxReasonBytes.
func (v offerReply) write(w io.Writer) error {
	reason := v.reason[:min(len(v.reason), maxReasonBytes)]
	_, err := w.Write(encodeFields(v.kind, v.term, v.index, uint16(len(reason)), []byte(reason)))
	return err
}

func readOfferReply(r io.Reader) (v offerReply, err error) {
	var length uint16
	if err := readFields(r, 1+8+8+2, &v.kind, &v.term, &v.index, &length); err != nil {
		return v, err
	}
	if length > maxReasonBytes {
		return offerReply{}, errors.New("the reason in a snapshot reply is too long")
	}
	reason := make([]byte, length)
	if _, err := io.ReadFull(r, reason); err != nil {
		return offerReply{}, err
	}
	v.reason = string(reason)
	return v, nil
}
