package tracking

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/resp"
)

// The keys that a script reads are known only while it runs, so they cannot be tracked in advance like those of other commands.
//
//   - On a loop and in Apply, the shard is locked. A key is tracked right after the read, before it can change.
//   - On a worker, the script reads an older view. A key that may have changed since the view was taken is invalidated at once.
//   - A follower tracks the declared keys in advance. It asks the leader to collect the keys that the script reads. These
//     may have changed in the meantime too. Older leaders reply with an error, and only declared keys are tracked.

// maxReportedReads limits the keys that a leader collects for one call, in bytes. Beyond it, the client's whole cache
// is invalidated.
const maxReportedReads = 1 << 20

// ScriptReads receives the keys that the scripts of one call read. It is used by whichever goroutine runs them.
type ScriptReads struct {
	table    *Table
	client   *registration // the local client; nil if the keys are collected for a follower
	declared []string      // keys that a follower has tracked in advance

	mu struct {
		lock.Leaf
		keys  map[string]struct{}
		bytes int
	}
}

// Add tracks or collects the keys of a read that a script has run. viewTime is when the script's view was taken, or 0
// if it reads the current state.
func (r *ScriptReads) Add(desc *command.Command, args [][]byte, viewTime time.Duration) {
	if desc.Flags&command.ReadOnly == 0 {
		return
	}
	positions, _ := desc.KeyPositions(args, nil) // a command with invalid arguments has read nothing
	for _, i := range positions {
		switch {
		case r.client == nil:
			r.collect(args[i])
		case viewTime == 0:
			r.table.trackKey(args[i], r.client)
		default:
			r.table.trackAfterRead(args[i], r.client, viewTime)
		}
	}
}

// collect adds key to the keys for the follower, unless they exceed maxReportedReads.
func (r *ScriptReads) collect(key []byte) {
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

// changeTimes holds the time of each key's latest change, on the table's clock. Keys are hashed to shared cells, so a time
// may be too late but never too early.
type changeTimes [1 << 16]atomic.Int64

var changeSeed = maphash.MakeSeed()

func (c *changeTimes) cell(key []byte) *atomic.Int64 {
	return &c[maphash.Bytes(changeSeed, key)%uint64(len(c))]
}

// record sets the change time of key. It must be called before the key's clients are looked up, and is safe for
// concurrent use.
func (c *changeTimes) record(key []byte, at time.Duration) {
	slot, now := c.cell(key), int64(at)
	for old := slot.Load(); old < now && !slot.CompareAndSwap(old, now); {
		old = slot.Load()
	}
}

// trackAfterRead tracks a key that was read as of readTime or later. If the key may have changed since then, it is
// invalidated immediately.
func (t *Table) trackAfterRead(key []byte, c *registration, readTime time.Duration) {
	t.trackKey(key, c)
	if changed := t.changeTimes.cell(key).Load(); changed != 0 && changed >= int64(readTime) {
		t.enqueue(int(c.loop), invalidation{id: c.id, key: string(key)})
	}
}

// ScriptReads returns the receiver of the keys that the current command's scripts read, or nil.
func (c *Client) ScriptReads() *ScriptReads { return c.reads }

// TrackScript prepares to track the keys that a script of the current command will read. If another node may run it, declared has
// the positions of its keys in args, which are tracked in advance. Tracking must be on.
func (c *Client) TrackScript(args [][]byte, declared []int) {
	if c.reads == nil {
		c.reads = &ScriptReads{table: c.on.table, client: c.registration(true)} // the script may write a key before it reads it
	}
	for _, i := range declared {
		c.on.table.trackKey(args[i], c.reads.client)
		c.reads.declared = append(c.reads.declared, string(args[i]))
	}
}

// BeginCollecting collects the keys that the scripts of a forwarded client read from now on.
func (c *Client) BeginCollecting() {
	c.reads = new(ScriptReads)
	c.reads.mu.keys = map[string]struct{}{}
}

// EndCollecting writes the report of those keys: an array, or null if it would be incomplete.
func (c *Client) EndCollecting(w *resp.Writer) {
	r := c.reads
	c.reads = nil
	if r == nil {
		w.Null()
		return
	}
	r.mu.Lock()
	keys, isComplete := r.mu.keys, r.mu.bytes <= maxReportedReads
	r.mu.Unlock()
	if !isComplete {
		w.Null()
		return
	}
	w.Array(len(keys))
	for key := range keys {
		w.BulkString(key)
	}
}

// TrackReported tracks the keys in the leader's report about a call that was sent at sentAt. If the report is incomplete, it flushes
// the client's cache.
func (c *Client) TrackReported(r *ScriptReads, report []byte, sentAt time.Duration) {
	readTime := sentAt - repeatDelay // this node may have applied a change before the leader
	_, list := redcon.ReadNextRESP(report)
	switch {
	case c.on == nil, bytes.HasPrefix(report, []byte("-ERR")): // the latter: an older leader
	case list.Type != redcon.Array:
		c.send(nil)
	default:
		list.ForEach(func(key redcon.RESP) bool {
			if !slices.Contains(r.declared, string(key.Data)) {
				r.table.trackAfterRead(key.Data, r.client, readTime)
			}
			return true
		})
	}
}
