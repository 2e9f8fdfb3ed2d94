package raftfsm

import (
	"errors"
	"io"

	"github.com/larder-db/larder/snapshot"
)

// The repair protocol shares the snapshot service, and differs in its first byte. The damaged replica connects to a
// source and sends requests. Replies have the layout of offerReply.
//
//	request   version (1) = 2, operation (1), shard (4), index (8), term (8), argument length (4), zero (3), argument
//
//	opPin     An intact source pins its last checkpoint, after taking one if that is below index.
//	opFork    Any source does the same, but with a fork of its store, which can advance to later entries.
//	          The reply to both is replyHave with the checkpoint's index and term.
//	opRead    The source sends the records above the key in the argument, as of the entry with this index and term: any
//	          number of replyWait, replySend, a part of a snapshot, and then replyHave if the part reaches the end or
//	          else replyDamaged.
//	opWait    Keeps the connection open, and has no reply.
//	opHeader  Like opRead, but without records.
//	opDiffer  Like opRead, but the records are the answer to the query of a store.PatchBatch.
//	opMatch   The reply to the summary of a store.PatchBatch is replyHave if it matches, and otherwise replySend.

const (
	repairVersion     = 2
	repairRequestSize = offerSize
)

// Operations of a repairRequest.
const (
	opPin = iota + 1
	opFork
	opRead
	opWait
	opHeader
	opDiffer
	opMatch
)

// Further kinds of offerReply.
const (
	replyWait    = 5 // the source is still working
	replyDamaged = 6 // the source is damaged; see reason
)

// repairRequest is a damaged replica's request to a source.
type repairRequest struct {
	op          byte
	shard       uint32
	index, term uint64
	argument    []byte
}

func (q repairRequest) write(w io.Writer) error {
	_, err := w.Write(encodeFields(uint8(repairVersion), q.op, q.shard, q.index, q.term, uint32(len(q.argument)), [3]byte{}, q.argument))
	return err
}

func readRepairRequest(r io.Reader) (q repairRequest, err error) {
	var version uint8
	var size uint32
	if err := readFields(r, repairRequestSize, &version, &q.op, &q.shard, &q.index, &q.term, &size); err != nil {
		return q, err
	}
	if version != repairVersion || int64(size) > snapshot.MaxRecord {
		return q, errors.New("malformed repair request")
	}
	if q.argument, err = io.ReadAll(io.LimitReader(r, int64(size))); err == nil && len(q.argument) < int(size) {
		err = io.ErrUnexpectedEOF
	}
	return q, err
}
