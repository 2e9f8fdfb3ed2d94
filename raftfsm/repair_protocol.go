package raftfsm

import (
	"encoding/binary"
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

func (q *repairRequest) write(w io.Writer) error {
	b := binary.LittleEndian.AppendUint32([]byte{repairVersion, q.op}, q.shard)
	b = binary.LittleEndian.AppendUint64(b, q.index)
	b = binary.LittleEndian.AppendUint64(b, q.term)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(q.argument)))
	_, err := w.Write(append(append(b, 0, 0, 0), q.argument...))
	return err
}

func readRepairRequest(r io.Reader) (q repairRequest, err error) {
	var b [repairRequestSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return q, err
	}
	q = repairRequest{op: b[1], shard: binary.LittleEndian.Uint32(b[2:]), index: binary.LittleEndian.Uint64(b[6:]), term: binary.LittleEndian.Uint64(b[14:])}
	size := int64(binary.LittleEndian.Uint32(b[22:]))
	if b[0] != repairVersion || size > snapshot.MaxRecord {
		return q, errors.New("malformed repair request")
	}
	if q.argument, err = io.ReadAll(io.LimitReader(r, size)); err == nil && int64(len(q.argument)) < size {
		err = io.ErrUnexpectedEOF
	}
	return q, err
}
