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
	"github.com/larder-db/larder/server/node"
)

// The keys that a script reads are known only while it runs, so they cannot be tracked in advance like those of other commands.
//
//   - On a loop and in Apply, the shard is locked. A key is tracked right after the read, before it can change.
//   - On a worker, the script reads an older view. A key that may have changed since the view was taken is invalidated at once.
//   - A follower tracks the declared keys in advance. It sends readsCommand before and after the script, and the leader replies with the
//     keys that were read. These may have changed in the meantime too. Older leaders reply with an error, and only declared keys are tracked.

// readsCommand is sent by followers: "LARDER.READS BEGIN" starts collecting, and "LARDER.READS END" returns the keys, or null if they
// are not all known.
const readsCommand = "LARDER.READS"

// maxReportedReads limits the keys that a leader collects for one call, in bytes. Beyond it, the client's whole cache is invalidated.
const maxReportedReads = 1 << 20

// scriptReads receives the keys that the scripts of one call read. It is used by whichever goroutine runs them.
type scriptReads struct {
	client   trackingClient // of this node, unless collects
	declared []string       // keys that a follower has tracked in advance
	collects bool           // the client is at a follower

	mu struct {
		lock.Leaf
		keys  map[string]struct{}
		bytes int
	}
}

// add records the keys of a command that a script has run. viewTime is when the script's view was taken; 0: it reads the current state.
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
			t.note(args[i], r.client)
		default:
			t.noteRead(args[i], r.client, viewTime)
		}
	}
}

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

// changeTimes has the time of the latest change of each key, in node.Monotonic. Keys share slots, so a time may be too late, never too early.
type changeTimes [1 << 16]atomic.Int64

var changeSeed = maphash.MakeSeed()

func (c *changeTimes) of(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(changeSeed, key)%uint64(len(c))]
}

// record is called before the clients of a changed key are looked up. Shards call it concurrently.
func (c *changeTimes) record(key []byte) {
	slot, now := c.of(key), int64(node.Monotonic())
	for old := slot.Load(); old < now && !slot.CompareAndSwap(old, now); {
		old = slot.Load()
	}
}

// noteRead tracks a key whose value the client got as of readTime or later.
func (t *Tracking) noteRead(key []byte, c trackingClient, readTime time.Duration) {
	t.note(key, c)
	if changed := t.changeTimes.of(key).Load(); changed != 0 && changed >= int64(readTime) {
		t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key)})
	}
}

// trackScript prepares the tracking of a script that the client is about to run.
func (s *session) trackScript(e *Entry, args [][]byte) {
	if s.scriptReads == nil {
		s.scriptReads = &scriptReads{client: s.trackingClient()}
		s.scriptReads.client.stays = true // a change of its own may come before the read
	}
	if s.up == nil && !s.runsAtLeader() {
		return
	}
	positions, _ := s.loop.keys.of(e.Row, args)
	for _, i := range positions {
		s.host.Tracking.note(args[i], s.scriptReads.client)
		s.scriptReads.declared = append(s.scriptReads.declared, string(args[i]))
	}
}

// addTracked forwards a call. If its scripts are tracked, it also asks the leader for the keys that they have read.
func (u *upstream) addTracked(c *forwardedCall) {
	s := u.session
	reads := s.scriptReads
	c.reportsReads = reads != nil
	readTime := node.Monotonic() - toldAgain // this node may have applied a change before the leader
	u.add(c)
	if reads == nil || s.up != u {
		return
	}
	u.enqueue(&forwardedCall{
		request: appendCommand(nil, [][]byte{[]byte(readsCommand), []byte("END")}), hidden: true,
		onReply: func(answer []byte) { s.trackReported(reads, answer, readTime) },
	})
}

// trackReported tracks the keys in the reply to readsCommand.
func (s *session) trackReported(reads *scriptReads, answer []byte, readTime time.Duration) {
	_, list := redcon.ReadNextRESP(answer)
	switch {
	case s.tracks == nil, bytes.HasPrefix(answer, []byte("-ERR")): // the latter: an older leader
	case list.Type != redcon.Array:
		s.sendInvalidation(nil)
	default:
		list.ForEach(func(key redcon.RESP) bool {
			if !slices.Contains(reads.declared, string(key.Data)) {
				s.host.Tracking.noteRead(key.Data, reads.client, readTime)
			}
			return true
		})
	}
}

// serveReads runs readsCommand at the leader. It returns false if the command has to wait for the session's earlier calls.
func (s *session) serveReads(args [][]byte) bool {
	begins := len(args) == 2 && string(args[1]) == "BEGIN"
	if !begins && s.unfinished() > 0 {
		return false
	}
	if s.origin.refused { // the follower repeats this call after the refused script
		return s.refuse()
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
	s.finish(w)
	return true
}
