package gather

import (
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/resp"
)

// A cursor is a position in the order of slots, so it stays valid if slots move, and needs no state on any node.

// CursorSlot returns the slot at which a client's cursor resumes.
func CursorSlot(cursor uint64) int { return keyspace.CursorSlot(keyspace.CursorPosition(cursor)) }

// CursorOf returns the cursor of a call with the scope route.Cursor and its index in the arguments, and reports whether it is valid.
func CursorOf(c route.Call) (cursor uint64, at int, ok bool) {
	at = 1 + strings.Count(c.Name, "|")
	cursor, err := strconv.ParseUint(string(c.Args[at]), 10, 64)
	return cursor, at, err == nil
}

// Scan is the state of a command with a cursor. Each of its steps reads consecutive slots of one shard.
type Scan struct {
	// ShardOf returns the shard from which to read a slot, or 0 if the iteration omits it. It must not change during a run.
	ShardOf func(slot int) uint32
	// IsUniform, if set, may report that ShardOf is the same for all slots of the block that begins at first.
	IsUniform func(first int) bool
	Steps     int // if it is above 1, further steps up to this number follow one that finds no key
	// Issue, if set, returns the number that the client gets for a cursor other than 0.
	Issue func(cursor uint64) uint64

	first int // the slot at which the step begins; keyspace.SlotCount if none is left
}

// Seek advances a cursor past the omitted slots, and returns it with its shard. Both are 0 after the last slot.
func (s *Scan) Seek(cursor uint64) (_ uint64, shard uint32) {
	for slot := CursorSlot(cursor); slot < keyspace.SlotCount; {
		if shard = s.ShardOf(slot); shard != 0 {
			return cursor, shard
		}
		slot = s.nextDistinct(slot)
		cursor = keyspace.SlotCursor(slot)
	}
	return 0, 0
}

// nextDistinct returns the next slot that may have another shard.
func (s *Scan) nextDistinct(slot int) int {
	if slot%keyspace.SlotsPerBlock == 0 && s.IsUniform != nil && s.IsUniform(slot) {
		return slot + keyspace.SlotsPerBlock
	}
	return slot + 1
}

// Slots returns the slots that the iteration does not omit.
func (s *Scan) Slots() *index.Slots {
	slots := new(index.Slots)
	for slot := 0; slot < keyspace.SlotCount; {
		next := s.nextDistinct(slot)
		slots.Set(slot, next, s.ShardOf(slot) != 0)
		slot = next
	}
	return slots
}

// addScanStep adds the first step of a scan, or replaces one that has found no key.
func (x *Split) addScanStep() {
	cursor, at, valid := CursorOf(x.Calls[0])
	if len(x.Parts) > 0 {
		if x.rounds >= x.Scan.Steps || x.Parts[0].Reply.Len() > 3*MaxHeaderLine { // a longer page has keys
			return
		}
		next, n, ok := x.Scan.cut(x.Parts[0].Reply, func([]byte) {})
		if cursor = next; next == 0 || n > 0 || !ok {
			return
		}
		x.Release()
	}
	cursor, shard := x.Scan.Seek(cursor)
	if x.Scan.first = CursorSlot(cursor); shard == 0 { // any shard validates the arguments
		shards := x.Shards(false)
		x.Scan.first = keyspace.SlotCount
		x.address(shards[:min(len(shards), 1)]...)
		return
	}
	if valid || x.rounds > 0 {
		x.Calls[0].Args[at] = strconv.AppendUint(nil, cursor, 10)
	}
	x.address(shard)
}

// cut copies the keys in the reply to a step, without those of slots that belong to later steps. It returns the next cursor and
// the number of keys, and reports whether the reply could be read.
func (s *Scan) cut(page resp.Reply, to func(key []byte)) (next uint64, n int, ok bool) {
	_, elements := arrayOf(page)
	digits, rest := arrayOf(elements)
	if s.first == keyspace.SlotCount || digits < 0 {
		return 0, 0, s.first == keyspace.SlotCount
	}
	next, _ = strconv.ParseUint(string(rest.Prefix(digits)), 10, 64) // a handler wrote it, so it is valid
	end, last := s.first, keyspace.SlotCount-1
	if next != 0 {
		last = min(CursorSlot(next), last)
	}
	for shard := s.ShardOf(end); end <= last && s.ShardOf(end) == shard; {
		end = min(s.nextDistinct(end), last+1)
	}
	if end <= last {
		next, _ = s.Seek(keyspace.SlotCursor(end))
	}
	n, ok = copyKeys(to, rest.Slice(digits+len(lineEnd), rest.Len()), func(slot uint16) bool { return int(slot) >= end })
	return next, n, ok
}

func mergeScan(x *Split, _ int, list []answer, w *resp.Writer) {
	keys := w.NewSection()
	defer keys.Reset()
	next, n, ok := x.Scan.cut(append(list, answer{})[0].Reply, keys.Bulk) // a node without shards has no answer
	if !ok {
		w.Error(Unreadable)
		return
	}
	next = keyspace.ShortCursor(next)
	if next != 0 && x.Scan.Issue != nil {
		next = x.Scan.Issue(next)
	}
	w.Array(2)
	w.BulkString(strconv.FormatUint(next, 10))
	w.Array(n)
	keys.Flush()
}
