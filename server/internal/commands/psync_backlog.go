package commands

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

// replicationBacklog is the command stream that Redis replicas receive after their snapshot: the effects of a shard's
// log entries. As in Redis, it is addressed by byte offsets, and each replica reads at its own pace. Writes never wait
// for a replica. One that falls too far behind (client-output-buffer-limit replica) is disconnected and must
// resynchronize.
//
// Recording starts when the first replica connects. It continues for backlogTTL after the last one has left, so that a
// replica whose connection broke can resume.
//
// It implements command.Effects.
type replicationBacklog struct {
	// The encoded effects of the command that is being applied, and their number. The keyspace's lock guards these
	// fields.
	pending    []byte
	effects    int
	selectedDB int // the database selected at the end of pending; -1 forces a SELECT

	mu struct {
		lock.Leaf
		stop       func()             // stops recording; nil while not recording
		keys       *keyspace.Keyspace // the keyspace being recorded
		chunks     []backlogChunk     // only the last one grows
		first      int64              // offset of the first retained byte
		end        int64              // offset after the last byte
		lastPing   time.Time
		lastDetach time.Time // when a replica last disconnected
		replicas   []*redisReplica
		histories  []replicationHistory // histories that can be resumed, oldest first
	}
}

// backlogChunk is a contiguous part of the backlog. It is append-only, so readers may use its bytes without the lock.
type backlogChunk struct {
	from  int64 // offset of the first byte
	bytes []byte
}

// replicationHistory is a replication ID that was given to a replica.
type replicationHistory struct {
	id   string
	from int64 // the backlog offset of its snapshot
	// bytes sent outside the backlog, by which its offsets are higher
	extra int64
}

const (
	backlogChunkBytes = 256 << 10
	backlogBytes      = 16 << 20         // retained for replicas that reconnect
	backlogTTL        = time.Minute      // how long recording continues without replicas
	pingInterval      = 10 * time.Second // a replica times out after a minute without data
	maxHistories      = 16               // histories that can be resumed
)

var (
	errTooFarBehind = errors.New("the replica is too far behind: see client-output-buffer-limit replica")
	errNotRecorded  = errors.New("changes are no longer recorded for the replica")
)

// Encoded commands: MULTI and EXEC enclose the effects of one command, and PING is the heartbeat.
var (
	encodedMulti = []byte("*1\r\n$5\r\nMULTI\r\n")
	encodedExec  = []byte("*1\r\n$4\r\nEXEC\r\n")
	encodedPing  = []byte("*1\r\n$4\r\nPING\r\n")
)

func appendSelect(b []byte, db int) []byte {
	return replyio.AppendCommand(b, []byte("SELECT"), strconv.AppendInt(nil, int64(db), 10))
}

// Effect implements command.Effects. It buffers one effect of the command that is being applied.
func (l *replicationBacklog) Effect(db int, args ...[]byte) {
	if l.effects == 0 {
		l.pending = append(l.pending[:0], encodedMulti...) // Applied drops it if there is only one effect
	}
	if db != l.selectedDB {
		l.pending, l.selectedDB = appendSelect(l.pending, db), db
	}
	l.pending = replyio.AppendCommand(l.pending, args...)
	l.effects++
}

// Applied implements command.Effects. It appends the buffered effects to the backlog, as a transaction if there are
// several.
func (l *replicationBacklog) Applied() {
	b := l.pending
	if l.effects > 1 {
		b = append(b, encodedExec...)
	} else {
		b = b[len(encodedMulti):]
	}
	l.effects = 0
	if l.pending = l.pending[:0]; cap(l.pending) > backlogChunkBytes {
		l.pending = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.appendLocked(b)
	if len(l.mu.replicas) == 0 && time.Since(l.mu.lastDetach) > backlogTTL {
		l.stopRecordingLocked()
		return
	}
	l.trimLocked()
}

// Lost implements command.Effects. It disconnects all replicas and stops recording.
func (l *replicationBacklog) Lost(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropAllLocked(why)
}

// dropAllLocked marks all replicas for disconnection and stops recording.
func (l *replicationBacklog) dropAllLocked(why error) {
	for _, r := range l.mu.replicas {
		r.drop(why)
	}
	l.stopRecordingLocked()
}

// stopRecordingLocked stops recording and discards the backlog. An entry that is being applied may still report
// effects, which are ignored.
func (l *replicationBacklog) stopRecordingLocked() {
	if l.mu.stop != nil {
		l.mu.stop()
		l.mu.stop, l.mu.keys = nil, nil
	}
	l.mu.chunks, l.mu.histories, l.mu.first = nil, nil, l.mu.end
}

// appendLocked appends b to the backlog and wakes the online replicas. It does nothing while not recording.
func (l *replicationBacklog) appendLocked(b []byte) {
	if l.mu.stop == nil {
		return
	}
	n := len(l.mu.chunks)
	if n == 0 || cap(l.mu.chunks[n-1].bytes)-len(l.mu.chunks[n-1].bytes) < len(b) {
		l.mu.chunks = append(l.mu.chunks, backlogChunk{l.mu.end, make([]byte, 0, max(backlogChunkBytes, len(b)))})
		n++
	}
	l.mu.chunks[n-1].bytes = append(l.mu.chunks[n-1].bytes, b...)
	l.mu.end += int64(len(b))
	for _, r := range l.mu.replicas {
		if r.online {
			r.wake()
		}
	}
}

// trimLocked marks replicas that are too far behind for disconnection, and frees the chunks that neither a replica nor
// the retained backlog needs.
func (l *replicationBacklog) trimLocked() {
	needed := l.mu.end - backlogBytes
	for _, r := range l.mu.replicas {
		if r.dropReason == nil && r.exceedsLimit(l.mu.end-r.sentOffset) {
			r.drop(errTooFarBehind)
		}
		if r.dropReason == nil {
			needed = min(needed, r.sentOffset)
		}
	}
	for len(l.mu.chunks) > 1 && l.mu.chunks[1].from <= needed {
		l.mu.chunks[0] = backlogChunk{}
		l.mu.chunks = l.mu.chunks[1:]
		l.mu.first = l.mu.chunks[0].from
	}
}

// attach registers r at the end of the backlog, and starts recording keys if necessary. The caller must hold the
// keyspace's lock, with no command partly applied.
func (l *replicationBacklog) attach(r *redisReplica, keys *keyspace.Keyspace) {
	l.selectedDB, l.effects = -1, 0
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.keys != nil && l.mu.keys != keys { // the node has dropped its shard and opened a new one
		l.dropAllLocked(errNotRecorded)
	}
	if l.mu.stop == nil {
		l.mu.stop, l.mu.keys = keys.Observe(command.NewRecording(keys, l)), keys
		l.mu.lastPing = time.Now()
	}
	r.sentOffset = l.mu.end
	l.mu.replicas = append(l.mu.replicas, r)
}

// allowResume lets the replica resume its history after a reconnect. It must be called only after the snapshot and all
// data outside the backlog were sent, because until then the replica's offset does not identify its state.
func (l *replicationBacklog) allowResume(r *redisReplica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.dropReason != nil || l.mu.stop == nil {
		return
	}
	l.mu.histories = append(l.mu.histories, replicationHistory{id: r.id, from: r.sentOffset, extra: r.extraBytes})
	if len(l.mu.histories) > maxHistories {
		l.mu.histories = slices.Delete(l.mu.histories, 0, 1)
	}
}

// resume registers r to continue after the given offset of its history. It returns false if the history is unknown or
// the backlog does not cover that offset.
func (l *replicationBacklog) resume(r *redisReplica, keys *keyspace.Keyspace, after int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.mu.histories, func(h replicationHistory) bool { return h.id == r.id })
	if i < 0 || l.mu.keys != keys {
		return false
	}
	r.extraBytes = l.mu.histories[i].extra
	if after -= r.extraBytes; after < max(l.mu.first, l.mu.histories[i].from) || after > l.mu.end {
		return false
	}
	r.sentOffset, r.acked, r.ackedAt, r.online = after, after, time.Now(), true
	l.mu.replicas = append(l.mu.replicas, r)
	return true
}

// detach unregisters a replica.
func (l *replicationBacklog) detach(r *redisReplica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.replicas = slices.DeleteFunc(l.mu.replicas, func(x *redisReplica) bool { return x == r })
	l.mu.lastDetach = time.Now()
	l.trimLocked() // there may be no write to trigger this for a long time
}

// close stops recording.
func (l *replicationBacklog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopRecordingLocked()
}

// peek returns the next bytes to send to r, without consuming them; see advance. The result is empty if r is up to
// date. An error means that r must be disconnected.
func (l *replicationBacklog) peek(r *redisReplica) (b []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case r.dropReason != nil:
		return nil, r.dropReason
	case l.mu.stop == nil:
		return nil, errNotRecorded
	}
	i, found := slices.BinarySearchFunc(l.mu.chunks, r.sentOffset, func(p backlogChunk, at int64) int { return int(p.from - at) })
	if !found {
		i--
	}
	if i < 0 || i == len(l.mu.chunks) {
		return nil, nil
	}
	p := &l.mu.chunks[i]
	return p.bytes[r.sentOffset-p.from:], nil
}

// advance records that n more bytes of the backlog were sent to r.
func (l *replicationBacklog) advance(r *redisReplica, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.sentOffset += int64(n)
}

// setExtraBytes records that r is about to receive n bytes that are not part of the backlog.
func (l *replicationBacklog) setExtraBytes(r *redisReplica, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.extraBytes = int64(n)
}

// pingIfDue appends a PING if pingInterval has passed, and enforces the replicas' limits. Each idle replica's goroutine
// calls it once per second.
func (l *replicationBacklog) pingIfDue(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.mu.lastPing) >= pingInterval {
		l.mu.lastPing = now
		l.appendLocked(encodedPing)
	}
	l.trimLocked()
}

// replicaStatus reports whether r has loaded its snapshot, and returns the reason if it must be disconnected.
func (l *replicationBacklog) replicaStatus(r *redisReplica) (online bool, lost error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return r.online, r.dropReason
}

// acknowledge records a REPLCONF ACK from the replica with the given client ID, which marks it as online.
func (l *replicationBacklog) acknowledge(client uint64, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.mu.replicas {
		if r.client == client {
			r.acked, r.ackedAt, r.online = min(offset-r.extraBytes, l.mu.end), time.Now(), true
			r.wake()
		}
	}
}

// replicaState describes a replica for INFO and ROLE.
type replicaState struct {
	host        string
	port        int
	state       string
	offset, lag int64
}

// onlineState is the state of a replica that has loaded its snapshot.
const onlineState = "online"

// replicaStates holds the state of all Redis replicas, a replication ID and the end offset of the backlog. id is empty
// if there are no replicas.
type replicaStates struct {
	id   string
	end  int64
	list []replicaState
}

// states returns the current state of all Redis replicas.
func (l *replicationBacklog) states(now time.Time) (x replicaStates) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.mu.replicas {
		s := replicaState{host: r.host, port: r.port, state: "send_bulk"}
		if r.online {
			s.state, s.offset, s.lag = onlineState, r.acked, int64(now.Sub(r.ackedAt)/time.Second)
		}
		x.list = append(x.list, s)
		x.id, x.end = r.id, l.mu.end
	}
	return x
}

// reportedOffset converts an offset in the shard's log for INFO and ROLE. While a Redis replica is connected, offsets
// are relative to the backlog, so that an up-to-date follower is at its end.
func (x *replicaStates) reportedOffset(p membership.ShardProgress, offset int64) int64 {
	if x.id == "" {
		return offset
	}
	return max(x.end-(p.Offset()-offset), 0)
}

// redisReplica is a Redis server that reads the backlog. The backlog's lock guards the fields from sentOffset on.
type redisReplica struct {
	id     string // replication ID
	client uint64
	host   string
	port   int
	limit  func() config.OutputLimit
	// signaled on new data, acknowledgements and errors
	wakeup chan struct{}

	sentOffset         int64 // backlog offset up to which data was sent
	extraBytes         int64 // bytes sent outside the backlog
	acked              int64
	ackedAt            time.Time // time of the last acknowledgement
	online             bool      // the replica has loaded its snapshot
	dropReason         error     // why the replica must be disconnected, or nil
	overSoftLimitSince time.Time // since when it has exceeded the soft limit, or zero
}

func (r *redisReplica) wake() {
	select {
	case r.wakeup <- struct{}{}:
	default:
	}
}

// drop marks the replica for disconnection, keeping the first reason, and wakes its goroutine.
func (r *redisReplica) drop(why error) {
	if r.dropReason == nil {
		r.dropReason = why
		r.wake()
	}
}

// exceedsLimit reports whether a lag of behind bytes exceeds the replica's hard limit, or has exceeded its soft limit
// for too long.
func (r *redisReplica) exceedsLimit(behind int64) bool {
	limit := r.limit()
	switch {
	case limit.Hard > 0 && behind > limit.Hard:
		return true
	case limit.Soft == 0 || behind <= limit.Soft:
		r.overSoftLimitSince = time.Time{}
	case r.overSoftLimitSince.IsZero():
		r.overSoftLimitSince = time.Now()
	default:
		return time.Since(r.overSoftLimitSince) > time.Duration(limit.SoftSeconds)*time.Second
	}
	return false
}
