package control

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

// MaxLogRequest limits the encoded commands of one request to a shard's log, in bytes. It matches the limit of a log
// entry, because a single element of a collection, and hence a record, can be that large.
const MaxLogRequest = 1 << 30

// A node serves requests above largeRequestBytes one at a time.
const largeRequestBytes = 8 << 20

// transferTime returns the extra time that a request of the given size is allowed.
func transferTime(size int64) time.Duration {
	return time.Duration(max(size, 0)>>20) * 100 * time.Millisecond
}

// maxLogArguments limits the total number of arguments in a request. Import commands have few, but a step can name up
// to Slots/2 ranges.
const maxLogArguments = 1 << 15

// errMalformedCommands is returned for bytes that decodeCommands cannot decode.
var errMalformedCommands = errors.New("malformed commands")

// encodedBound returns an upper bound of the size of the commands in a request or a log entry.
func encodedBound(commands [][][]byte) int {
	size := binary.MaxVarintLen64
	for _, args := range commands {
		size += binary.MaxVarintLen64
		for _, a := range args {
			size += binary.MaxVarintLen64 + len(a)
		}
	}
	return size
}

// encodeCommands encodes the number of commands, then for each command the number of arguments, and for each argument
// its length and bytes. All numbers are uvarints.
func encodeCommands(commands [][][]byte) []byte {
	b := binary.AppendUvarint(make([]byte, 0, encodedBound(commands)), uint64(len(commands)))
	for _, args := range commands {
		b = binary.AppendUvarint(b, uint64(len(args)))
		for _, a := range args {
			b = append(binary.AppendUvarint(b, uint64(len(a))), a...)
		}
	}
	return b
}

// decodeCommands reverses encodeCommands. The arguments alias b.
func decodeCommands(b []byte) (commands [][][]byte, err error) {
	number := func() (n uint64) {
		n, used := binary.Uvarint(b)
		if used <= 0 || n > uint64(len(b)-used) { // every counted item takes at least one byte
			err = errMalformedCommands
			return 0
		}
		b = b[used:]
		return n
	}
	left := uint64(maxLogArguments)
	for range number() {
		n := number()
		if err != nil || n == 0 || n > left {
			return nil, errMalformedCommands
		}
		left -= n
		args := make([][]byte, n)
		for i := range args {
			n := number()
			args[i], b = b[:n:n], b[n:]
		}
		commands = append(commands, args)
	}
	if err == nil && len(b) > 0 {
		err = errMalformedCommands
	}
	return commands, err
}

// handlePropose proposes a migration's commands to a shard that this node leads. It never forwards them.
func (s *Server) handlePropose(r *http.Request) (any, error) {
	shard, err := strconv.ParseUint(r.PathValue("shard"), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	if r.ContentLength < 0 || r.ContentLength > MaxLogRequest {
		return nil, fmt.Errorf("%w: commands of %d bytes", errInvalid, r.ContentLength)
	}
	if r.ContentLength > largeRequestBytes {
		select {
		case s.largeRequests <- struct{}{}:
			defer func() { <-s.largeRequests }()
		case <-r.Context().Done():
			return nil, Busy("another large record is being received")
		}
	}
	b := make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, b); err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	commands, err := decodeCommands(b)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	log := s.Log(uint32(shard))
	if log == nil {
		return nil, raftfsm.ErrNotLeader
	}
	return log.Propose(r.Context(), commands)
}

// Propose proposes a migration's commands to a shard through the node at address, which must lead it.
func (c *Client) Propose(ctx context.Context, address string, shard uint32, commands [][][]byte) (replies []LogReply, err error) {
	body := encodeCommands(commands)
	if len(body) > MaxLogRequest {
		return nil, fmt.Errorf("commands for shard %d: %d bytes, more than %d", shard, len(body), MaxLogRequest)
	}
	err = c.send(ctx, http.MethodPost, address, pathLog+strconv.FormatUint(uint64(shard), 10), true, body, &replies)
	return replies, err
}

// RemoteLog implements ShardLog for a shard that any node may lead.
type RemoteLog struct {
	Shard  uint32
	Client *Client
	View   func() *metadata.View
	// Local returns the shard's log if this node leads it, and otherwise nil.
	Local func(shard uint32) ShardLog
	// Leader returns the shard's leader according to the local replica, or "" if it is unknown.
	Leader func(shard uint32) metadata.NodeID
	// Patience limits the search for a leader, and each request. Large requests get extra time.
	Patience time.Duration
}

// proposeRetryDelay is the delay before RemoteLog searches for the leader again.
const proposeRetryDelay = 20 * time.Millisecond

// Propose implements ShardLog. It retries for up to Patience, but only while the commands have certainly not been
// applied.
func (l RemoteLog) Propose(ctx context.Context, commands [][][]byte) ([]LogReply, error) {
	retrying, cancel := context.WithTimeout(ctx, l.Patience)
	defer cancel()
	for {
		replies, err := l.tryCandidates(ctx, commands)
		if err == nil || !errors.Is(err, raftfsm.ErrNotLeader) {
			return replies, err
		}
		select {
		case <-time.After(proposeRetryDelay):
		case <-retrying.Done():
			return nil, fmt.Errorf("shard %d: %w", l.Shard, err)
		}
	}
}

// tryCandidates offers the commands to each possible leader in turn. An error that wraps raftfsm.ErrNotLeader means
// that no node accepted them.
func (l RemoteLog) tryCandidates(ctx context.Context, commands [][][]byte) ([]LogReply, error) {
	if local := l.Local(l.Shard); local != nil {
		if replies, err := local.Propose(ctx, commands); !errors.Is(err, raftfsm.ErrNotLeader) {
			return replies, err
		}
	}
	last := error(raftfsm.ErrNotLeader)
	v := l.View()
	if v == nil {
		return nil, last
	}
	for _, id := range l.candidates(v) {
		address := v.Address(id)
		if address == "" {
			continue
		}
		replies, err := l.proposeAt(ctx, address, commands)
		if _, unsent := errors.AsType[DialError](err); !unsent && !errors.Is(err, raftfsm.ErrNotLeader) {
			return replies, err
		}
		last = fmt.Errorf("%w: %w", raftfsm.ErrNotLeader, err)
	}
	return nil, last
}

// proposeAt sends the commands to one node, with a timeout that depends on their size.
func (l RemoteLog) proposeAt(ctx context.Context, address string, commands [][][]byte) ([]LogReply, error) {
	size := 0
	for _, args := range commands {
		for _, a := range args {
			size += len(a)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, l.Patience+transferTime(int64(size)))
	defer cancel()
	return l.Client.Propose(ctx, address, l.Shard, commands)
}

// candidates returns the possible leaders of the shard, likeliest first.
func (l RemoteLog) candidates(v *metadata.View) (ids []metadata.NodeID) {
	s := v.Shard(l.Shard)
	if s == nil {
		return nil
	}
	for _, id := range append([]metadata.NodeID{l.Leader(l.Shard), s.Leader}, s.Replicas...) {
		if id != "" && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}
