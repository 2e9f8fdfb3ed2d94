package session

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/node"
)

// The keys that a script reads are known only while it runs, so they cannot be tracked in advance like those of other commands.
//
//   - On a loop and in Apply, the shard is locked. A key is tracked right after the read, before it can change.
//   - On a worker, the script reads an older view. A key that may have changed since the view was taken is invalidated at once.
//   - A follower tracks the declared keys in advance. It sends dispatch.ReadsCommand around the script, and the leader replies with the
//     keys that were read. These may have changed in the meantime too. Older leaders reply with an error, and only declared keys are tracked.

// maxReportedReads limits the keys that a leader collects for one call, in bytes. Beyond it, the client's whole cache
// is invalidated.
const maxReportedReads = 1 << 20

// scriptReads receives the keys that the scripts of one call read. It is used by whichever goroutine runs them.
type scriptReads struct {
	client   *trackingClient // the local client; unused if collects is set
	declared []string        // keys that a follower has tracked in advance
	collects bool            // collect the keys for a follower instead of tracking them

	mu struct {
		lock.Leaf
		keys  map[string]struct{}
		bytes int
	}
}

// add tracks or collects the keys of a read that a script has run. viewTime is when the script's view was taken, or 0
// if it reads the current state.
func (r *scriptReads) add(t *Tracking, row *command.Command, args [][]byte, viewTime time.Duration) {
	if row.Flags&command.ReadOnly == 0 {
		return
	}
	positions, _ := row.KeyPositions(args, nil) // a command with invalid arguments has read nothing
	for _, i := range positions {
		switch {
		case r.collects:
			r.collect(args[i])
		case viewTime == 0:
			t.trackKey(args[i], r.client)
		default:
			t.trackAfterRead(args[i], r.client, viewTime)
		}
	}
}

// collect adds key to the keys for the follower, unless they exceed maxReportedReads.
func (r *scriptReads) collect(key []byte) {
	const overhead = 32 // bytes per key
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.mu.keys[string(key)]; known {
		return
	}
	r.mu.bytes += overhead + len(key)
	if r.mu.bytes <= maxReportedReads {
		r.mu.keys[string(key)] = struct{}{}
	}
}

// take returns the collected keys, and reports whether they are complete.
func (r *scriptReads) take() (keys map[string]struct{}, complete bool) {
	if r == nil {
		return nil, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.keys, r.mu.bytes <= maxReportedReads
}

// changeTimes holds the time of each key's latest change, in node.Monotonic. Keys are hashed to shared cells, so a time
// may be too late but never too early.
type changeTimes [1 << 16]atomic.Int64

var changeSeed = maphash.MakeSeed()

func (c *changeTimes) cell(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(changeSeed, key)%uint64(len(c))]
}

// record sets the change time of key to now. It must be called before the key's clients are looked up, and is safe for
// concurrent use.
func (c *changeTimes) record(key []byte) {
	slot, now := c.cell(key), int64(node.Monotonic())
	for old := slot.Load(); old < now && !slot.CompareAndSwap(old, now); {
		old = slot.Load()
	}
}

// trackAfterRead tracks a key that was read as of readTime or later. If the key may have changed since then, it is
// invalidated immediately.
func (t *Tracking) trackAfterRead(key []byte, c *trackingClient, readTime time.Duration) {
	t.trackKey(key, c)
	if changed := t.changeTimes.cell(key).Load(); changed != 0 && changed >= int64(readTime) {
		t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key)})
	}
}

// trackScript prepares to track the keys that a script will read. If the script is forwarded, its declared keys are
// tracked in advance.
func (s *session) trackScript(e *Entry, args [][]byte) {
	if s.scriptReads == nil {
		s.scriptReads = &scriptReads{client: s.trackingClient(true)} // the script may write a key before it reads it
	}
	if len(s.upstreams) == 0 && (!s.forwards() || s.host.Forwarding.Leads()) {
		return
	}
	positions, _ := s.loop.keyIndexes.Lookup(e.Row, args)
	for _, i := range positions {
		s.host.Tracking.trackKey(args[i], s.scriptReads.client)
		s.scriptReads.declared = append(s.scriptReads.declared, string(args[i]))
	}
}

// submit enqueues a call. If its scripts' reads are tracked, a hidden call for them follows, unless the call has one already.
func (u *upstream) submit(c *forwardedCall) {
	reads, state, known := c.reads, c.caller, c.reportsReads
	c.reportsReads = reads != nil
	if u.enqueue(c); reads == nil || known || !u.isOpen() {
		return
	}
	readTime := node.Monotonic() - repeatDelay // this node may have applied a change before the leader
	report := newHiddenCall(state, dispatch.ReadsCommand, "END")
	report.onReply = func(answer []byte) { u.session.trackReported(reads, answer, readTime) }
	u.enqueue(report)
}

// trackReported tracks the keys in the leader's reply to dispatch.ReadsCommand. If the list is incomplete, it flushes the
// client's cache.
func (s *session) trackReported(reads *scriptReads, answer []byte, readTime time.Duration) {
	_, list := redcon.ReadNextRESP(answer)
	switch {
	case s.tracking == nil, bytes.HasPrefix(answer, []byte("-ERR")): // the latter: an older leader
	case list.Type != redcon.Array:
		s.sendInvalidation(nil)
	default:
		list.ForEach(func(key redcon.RESP) bool {
			if !slices.Contains(reads.declared, string(key.Data)) {
				s.host.Tracking.trackAfterRead(key.Data, reads.client, readTime)
			}
			return true
		})
	}
}

// serveReads runs dispatch.ReadsCommand at the leader.
func (s *session) serveReads(r *request) step {
	begins := len(r.args) == 2 && string(r.args[1]) == "BEGIN"
	if !begins && s.unfinished() > 0 {
		return retry
	}
	if s.origin.refused { // the follower repeats this call after the refused script
		return s.refuseForwarded(r)
	}
	w := s.writer()
	keys, complete := s.scriptReads.take()
	s.scriptReads = nil
	switch {
	case begins:
		s.scriptReads = &scriptReads{collects: true}
		s.scriptReads.mu.keys = map[string]struct{}{}
		w.Simple(reply.OK)
	case complete:
		w.Array(len(keys))
		for key := range keys {
			w.BulkString(key)
		}
	default:
		w.Null()
	}
	return s.respond(r, w, untimed)
}
