package raftfsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
)

// The encoding of a pipeline. Numbers are uvarints, and bytes follow their length.
//
//	before the first request   protocol version, the leader's ID, its address
//	request                    term, previous index, previous term, commit index, number of entries, entries
//	entry                      term, type, time of the append in Unix nanoseconds or 0, extensions, data
//	response                   term, last index, flags, text of the error
//
// The indexes of the entries follow the previous index.

// The flags of a response.
const (
	responseSuccess = 1 << iota
	responseNoRetryBackoff
)

const (
	maxPipelinedEntries = 1024     // Raft's own limit on MaxAppendEntries
	maxPipelinedText    = 64 << 10 // of an ID, an address or an error
)

var errMalformedPipeline = errors.New("malformed message on a pipeline")

// pipelineEncoder writes one direction of a pipeline. After an error, all writes fail.
type pipelineEncoder struct {
	w         *bufio.Writer
	hasHeader bool
}

func (e *pipelineEncoder) numbers(list ...uint64) {
	b := e.w.AvailableBuffer()
	for _, n := range list {
		b = binary.AppendUvarint(b, n)
	}
	_, _ = e.w.Write(b) // Flush returns the error
}

func (e *pipelineEncoder) bytes(b []byte) {
	e.numbers(uint64(len(b)))
	_, _ = e.w.Write(b) // Flush returns the error
}

// writeRequest sends q. All requests of a pipeline have the same header.
func (e *pipelineEncoder) writeRequest(q *raft.AppendEntriesRequest) error {
	if !e.hasHeader {
		e.hasHeader = true
		e.numbers(uint64(q.ProtocolVersion))
		e.bytes(q.ID)
		e.bytes(q.Addr)
	}
	e.numbers(q.Term, q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex, uint64(len(q.Entries)))
	for _, l := range q.Entries {
		var appendedAt int64
		if !l.AppendedAt.IsZero() {
			appendedAt = l.AppendedAt.UnixNano()
		}
		e.numbers(l.Term, uint64(l.Type), uint64(appendedAt))
		e.bytes(l.Extensions)
		e.bytes(l.Data)
	}
	return e.w.Flush()
}

// writeResponse sends a response, which may be nil together with an error.
func (e *pipelineEncoder) writeResponse(a *raft.AppendEntriesResponse, failure error) error {
	if a == nil {
		a = new(raft.AppendEntriesResponse)
	}
	var flags uint64
	if a.Success {
		flags |= responseSuccess
	}
	if a.NoRetryBackoff {
		flags |= responseNoRetryBackoff
	}
	var text []byte
	if failure != nil {
		text = []byte(failure.Error())
	}
	e.numbers(a.Term, a.LastLog, flags)
	e.bytes(text[:min(len(text), maxPipelinedText)])
	return e.w.Flush()
}

// pipelineDecoder reads one direction of a pipeline. After an error of the connection or the encoding, all reads fail.
type pipelineDecoder struct {
	r      *bufio.Reader
	header *raft.RPCHeader // nil before the first request
	err    error
}

func (d *pipelineDecoder) number() (n uint64) {
	if d.err == nil {
		n, d.err = binary.ReadUvarint(d.r)
	}
	return n
}

// count reads a number of at most limit. It returns 0 after an error.
func (d *pipelineDecoder) count(limit uint64) uint64 {
	n := d.number()
	if d.err == nil && n > limit {
		d.err = errMalformedPipeline
	}
	if d.err != nil {
		return 0
	}
	return n
}

func (d *pipelineDecoder) bytes(limit uint64) (b []byte) {
	if n := d.count(limit); n > 0 {
		b = make([]byte, n)
		_, d.err = io.ReadFull(d.r, b)
	}
	return b
}

func (d *pipelineDecoder) readRequest() (*raft.AppendEntriesRequest, error) {
	if d.header == nil {
		d.header = &raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(d.number()), ID: d.bytes(maxPipelinedText), Addr: d.bytes(maxPipelinedText)}
	}
	q := &raft.AppendEntriesRequest{RPCHeader: *d.header}
	q.Term, q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex = d.number(), d.number(), d.number(), d.number()
	for i := range d.count(maxPipelinedEntries) {
		l := &raft.Log{Index: q.PrevLogEntry + 1 + i, Term: d.number(), Type: raft.LogType(d.count(uint64(raft.LogConfiguration)))}
		if appendedAt := int64(d.number()); appendedAt != 0 {
			l.AppendedAt = time.Unix(0, appendedAt)
		}
		l.Extensions, l.Data = d.bytes(aof.MaxEntrySize), d.bytes(aof.MaxEntrySize)
		q.Entries = append(q.Entries, l)
	}
	return q, d.err
}

// readResponse reads a response into a, and returns the follower's error, if any. It leaves a unchanged if the read fails.
func (d *pipelineDecoder) readResponse(a *raft.AppendEntriesResponse) error {
	term, lastIndex, flags, text := d.number(), d.number(), d.number(), d.bytes(maxPipelinedText)
	if d.err != nil {
		return d.err
	}
	a.Term, a.LastLog = term, lastIndex
	a.Success, a.NoRetryBackoff = flags&responseSuccess != 0, flags&responseNoRetryBackoff != 0
	if len(text) > 0 {
		return errors.New(string(text))
	}
	return nil
}
