package control

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

// A backup reads a shard's log like a snapshot, through any node. The stream holds consecutive entries:
//
//	the term of the entry before the first one
//	for each entry: its term; 0 if it is not a command, or else its data length + 1; its data
//	0, to mark the end
//
// All numbers are uvarints. A response is limited to about maxLogResponseBytes, so it may end before the last requested
// entry.

const maxLogResponseBytes = 64 << 20

// emptyEntryBytes is what an entry without data counts towards that limit. A log without keys has hardly any others.
const emptyEntryBytes = 64

// logReadBytes is how much of the log is read at a time.
const logReadBytes = 4 << 20

// logStream implements Snapshot for a range of the log of a shard that this node leads.
type logStream struct {
	group    Replica
	from, to uint64
	// term of the entry before from
	before  uint64
	entries []raft.Log // the next entries to send
}

// OpenLog opens the entries from index from to index to, inclusive, of a shard that this node leads, and makes the
// shard retain its log from there for a while. The error wraps ErrGone if the entries have been truncated.
func openLog(ctx context.Context, replicas Replicas, shard uint32, from, to uint64) (Snapshot, error) {
	if from == 0 || to < from {
		return nil, fmt.Errorf("%w: entries %d to %d", errInvalid, from, to)
	}
	group := replicas()[shard]
	if group == nil || shard == metadata.MetaGroup || !group.CanRead() {
		return nil, raftfsm.ErrNotLeader
	}
	lendLog(ctx, group, from-1)
	p := &logStream{group: group, from: from, to: to}
	var err error
	if p.before, p.entries, err = group.ReadSettled(from-1, logReadBytes, func() {}); errors.Is(err, raft.ErrLogNotFound) {
		err = fmt.Errorf("%w: shard %d no longer has entry %d", logstream.ErrGone, shard, from-1)
	}
	return p, err
}

// remoteLogError wraps an error from a log request to another node, of which only the text is transmitted.
type remoteLogError struct{ error }

// AsLogError makes the error of a log request to another node match ErrGone, if that was its cause.
func AsLogError(err error) error { return remoteLogError{err} }

func (e remoteLogError) Unwrap() error { return e.error }

// Is matches ErrGone by its text.
func (e remoteLogError) Is(target error) bool {
	return target == logstream.ErrGone && strings.Contains(e.Error(), logstream.ErrGone.Error())
}

// Write implements Snapshot.
func (p *logStream) Write(ctx context.Context, to io.Writer) error {
	b := binary.AppendUvarint(nil, p.before)
	last := metadata.Position{Index: p.from - 1, Term: p.before}
	for size := 0; len(p.entries) > 0; {
		for _, e := range p.entries {
			if e.Index > p.to || size >= maxLogResponseBytes {
				break
			}
			last = metadata.Position{Index: e.Index, Term: e.Term}
			if b = binary.AppendUvarint(b, e.Term); e.Type != raft.LogCommand {
				b = append(b, 0)
				size += emptyEntryBytes
				continue
			}
			b = binary.AppendUvarint(b, uint64(len(e.Data))+1)
			for _, part := range [][]byte{b, e.Data} {
				if _, err := to.Write(part); err != nil {
					return err
				}
			}
			b = b[:0]
			size += len(e.Data)
		}
		if last.Index >= p.to || size >= maxLogResponseBytes || ctx.Err() != nil {
			break
		}
		before, entries, err := p.group.ReadSettled(last.Index, logReadBytes, func() {})
		if err == nil && before != last.Term {
			err = logstream.ErrGone
		}
		if err != nil {
			return err
		}
		p.entries = entries
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	_, err := to.Write(append(b, 0))
	return err
}

// parseLogRange parses the index range in the query of a log request.
func parseLogRange(q url.Values) (from, to uint64, err error) {
	if from, err = strconv.ParseUint(q.Get("from"), 10, 64); err == nil {
		to, err = strconv.ParseUint(q.Get("to"), 10, 64)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w", errInvalid, err)
	}
	return from, to, err
}

// LogRangeQuery formats the query string that parseLogRange parses.
func LogRangeQuery(from, to uint64) string { return fmt.Sprintf("?from=%d&to=%d", from, to) }

// OpenLog opens a range of a shard's log on the shard's leader.
func (s *Source) OpenLog(ctx context.Context, shard uint32, from, to uint64) (Snapshot, error) {
	return s.openOnLeader(ctx, shard, func() (Snapshot, error) { return openLog(ctx, s.Replicas, shard, from, to) },
		func(address string) (Snapshot, error) {
			there, err := s.Client.stream(ctx, address, pathLog+strconv.FormatUint(uint64(shard), 10)+LogRangeQuery(from, to))
			if err != nil {
				return nil, AsLogError(err)
			}
			return there, nil
		})
}

// Log streams a shard's entries from index from to index to, in the format that Decode reads. The leader retains the
// later entries for a while. The caller closes the stream.
func (s *Source) Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	return openAsReader(ctx, func(ctx context.Context) (Snapshot, error) { return s.OpenLog(ctx, shard, from, to) })
}

// WhenOver implements Snapshot. It does nothing, because reads fail once the log is gone.
func (*logStream) WhenOver(func()) (stop func()) { return func() {} }

// Close implements Snapshot.
func (*logStream) Close() error { return nil }
