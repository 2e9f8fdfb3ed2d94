package session

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// In cluster mode, a command without keys applies to all shards that this node leads, as on a node of Redis Cluster. On
// a replica it applies to the shards of its master (read_replica.go). A worker runs the command on one shard after the
// other and merges the replies.

// fanOutRun is one execution of a command across shards.
type fanOutRun struct {
	caller
	host     *Host
	routing  *node.Routing
	row      *command.Command
	name     []byte        // the command's name in the log
	replicas []*node.Shard // the follower replicas to read; nil selects the shards that this node leads
	empty    bool          // this node has no shards
	// the log positions of the writes, for WAIT
	wrote      []logPosition
	unflushed  *slotSet // the slots that a flush has yet to cover
	leaderLost bool     // the last read failed because this node no longer leads the shard

	scope       *slotSet    // the slots that a scan must cover; nil for other commands
	scanFailure string      // why advanceCursor could not cover the scope
	formerlyLed *node.Shard // the follower replica that advanceCursor has chosen for slots of the scope
}

// fanOuts maps each command that runs across shards to its implementation.
var fanOuts = map[string]func(f *fanOutRun, args [][]byte, w *resp.Writer){
	"DBSIZE":     (*fanOutRun).sumCounts,
	"KEYS":       (*fanOutRun).concatKeys,
	"RANDOMKEY":  (*fanOutRun).readRandomShard,
	"SCAN":       (*fanOutRun).scan,
	"BLESS|SCAN": (*fanOutRun).scan,
	"FLUSHALL":   (*fanOutRun).writeAllShards,
	"FLUSHDB":    (*fanOutRun).writeAllShards,

	"FUNCTION|DELETE":  (*fanOutRun).writeLibraries,
	"FUNCTION|FLUSH":   (*fanOutRun).writeLibraries,
	"FUNCTION|LOAD":    (*fanOutRun).writeLibraries,
	"FUNCTION|RESTORE": (*fanOutRun).writeLibraries,
}

// fanOut starts a worker that runs a request across shards.
func (s *session) fanOut(r *request) step {
	if s.unfinished() > 0 {
		return retry
	}
	s.loop.endRead()
	e, readOnly := r.entry, s.readOnly
	f := &fanOutRun{caller: r.caller, host: s.host, routing: s.host.Node.Routing.Load(), row: e.Row, name: s.host.Table.logName(e)}
	s.replyFromPool(s.host.Workers.general, nil, r.args, func(args [][]byte, w *resp.Writer) {
		if why := f.selectShards(readOnly); why != "" {
			w.Error(why)
			return
		}
		e.fanOut(f, args, w)
	}, &f.wrote)
	return inFlight
}

// shardSnapshot lists the shards that a command covers, with their slot tables at one point in time.
type shardSnapshot []shardSlots

type shardSlots struct {
	shard *node.Shard
	table *keyspace.SlotTable
}

// snapshotShards reloads the routing and returns the covered shards with their current slot tables.
func (f *fanOutRun) snapshotShards() (h shardSnapshot) {
	f.routing = f.host.Node.Routing.Load()
	for _, sh := range f.shards() {
		h = append(h, shardSlots{sh, sh.Engine.Keys().Slots()})
	}
	return h
}

// equal reports whether two snapshots have the same shards and no slot changed its state between them.
func (h shardSnapshot) equal(other shardSnapshot) bool { return slices.Equal(h, other) }

// isListed reports whether the keys of a slot in state s are counted and listed.
func isListed(s keyspace.SlotState) bool { return s == keyspace.Owned || s == keyspace.Frozen }

// duplicateSlots returns the slots that are frozen in sh and already owned by another shard of the snapshot. Both
// shards hold their keys.
func (h shardSnapshot) duplicateSlots(sh *node.Shard) map[uint16]bool {
	i := slices.IndexFunc(h, func(x shardSlots) bool { return x.shard == sh })
	if i < 0 || !h[i].table.Any(keyspace.Frozen) {
		return nil
	}
	slots := map[uint16]bool{}
	for slot := range uint16(keyspace.SlotCount) {
		if h[i].table.State(slot) == keyspace.Frozen && slices.ContainsFunc(h, func(x shardSlots) bool { return x.table.State(slot) == keyspace.Owned }) {
			slots[slot] = true
		}
	}
	return slots
}

// each calls do for each shard that is still open, keeping the shard open during the call. It stops when do returns
// false.
func (h shardSnapshot) each(do func(sh *node.Shard) bool) {
	for _, x := range h {
		if !x.shard.Use() {
			continue
		}
		more := do(x.shard)
		x.shard.Unuse()
		if !more {
			return
		}
	}
}

// maxFanOutAttempts limits how often a command across shards restarts because slots have moved. A migration takes only
// a few steps.
const maxFanOutAttempts = 8

// retryUntilStable calls do, which reads all shards, and repeats it if slots or shards moved during the call, up to
// maxFanOutAttempts times. It returns the last result. If do fails, it must have written the error to w.
func (f *fanOutRun) retryUntilStable(w *resp.Writer, do func(h shardSnapshot) bool) (ok bool) {
	for range maxFanOutAttempts {
		before := f.snapshotShards()
		dropReply(w)
		if ok = do(before); !ok && !f.leaderLost || before.equal(f.snapshotShards()) {
			break
		}
	}
	return ok
}

// readShard runs the command on sh, which the caller keeps open, and returns the encoded reply. On failure it writes
// the error to w and returns nil.
func (f *fanOutRun) readShard(sh *node.Shard, args [][]byte, w *resp.Writer) []byte {
	part := &resp.Writer{RESP3: f.resp3}
	if !f.readShardInto(part, sh, args, w) {
		return nil
	}
	return part.Buf
}

// readShardInto is like readShard, but writes the shard's reply to part and reports whether the command succeeded.
func (f *fanOutRun) readShardInto(part *resp.Writer, sh *node.Shard, args [][]byte, w *resp.Writer) bool {
	err := node.ErrShardGone
	if past := f.replicas != nil || sh == f.formerlyLed; past || sh.WaitProven() {
		_, err = sh.Internal().Read(f.engineCall(f.row, args), engine.ReadOptions{Past: past}, part)
	}
	if f.leaderLost = err == node.ErrShardGone; f.leaderLost {
		w.Error(NoLeader.Error())
		return false
	}
	if err != nil {
		w.Error(f.host.readFailure(f.row.Name, fmt.Errorf("shard %d: %w", sh.ID, err)))
		return false
	}
	if f.host.endReply(part); part.Errors() > 0 {
		writeEncodedError(w, part.Output().Prefix(part.Len()))
		return false
	}
	return true
}

// dropReply discards the partial reply and the errors in w.
func dropReply(w *resp.Writer) {
	w.Reset()
	w.ResetErrors()
}

// sumCounts implements DBSIZE: it adds up the shards' integer replies, counting migrating slots once.
func (f *fanOutRun) sumCounts(args [][]byte, w *resp.Writer) {
	total := int64(0)
	ok := f.retryUntilStable(w, func(h shardSnapshot) bool {
		total = 0
		ok := true
		h.each(func(sh *node.Shard) bool {
			part := f.readShard(sh, args, w)
			ok = part != nil
			total += integerReply(part)
			for slot := range h.duplicateSlots(sh) {
				total -= sh.Engine.CountKeysInSlot(f.db, slot)
			}
			return ok
		})
		return ok
	})
	if ok {
		w.Int(total)
	}
}

// concatKeys implements KEYS: it concatenates the shards' arrays, listing migrating slots once.
func (f *fanOutRun) concatKeys(args [][]byte, w *resp.Writer) {
	keys := w.NewSection()
	defer keys.Reset()
	total := 0
	ok := f.retryUntilStable(w, func(h shardSnapshot) bool {
		keys.Reset()
		total = 0
		ok := true
		h.each(func(sh *node.Shard) bool {
			part := f.host.newWriter(f.resp3)
			defer part.Reset()
			if ok = f.readShardInto(part, sh, args, w); !ok {
				return false
			}
			var omits func(slot uint16) bool
			if duplicates := h.duplicateSlots(sh); len(duplicates) > 0 {
				omits = func(slot uint16) bool { return duplicates[slot] }
			}
			n, err := copyKeys(keys, part.Output(), omits)
			if ok = err == nil; !ok {
				w.Error("ERR " + err.Error())
			}
			total += n
			return ok
		})
		return ok
	})
	if ok {
		w.Array(total)
		keys.Flush()
	}
}

// copyKeys copies the elements of an encoded array of keys, and returns the number copied. It skips the keys in the slots
// for which omits, which may be nil, returns true.
func copyKeys(to reply.Section, array resp.Reply, omits func(slot uint16) bool) (n int, err error) {
	head := array.Prefix(maxHeaderLine)
	if !bytes.Contains(head, []byte("\r\n")) {
		return 0, io.ErrUnexpectedEOF
	}
	n, rest := parseHeader(head)
	elements := array.Slice(len(head)-len(rest), array.Len())
	if omits == nil {
		return n, elements.Each(to.Raw)
	}
	var pending []byte // starts at an element boundary; the last element may be incomplete
	err = elements.Each(func(data []byte) {
		pending = append(pending, data...)
		for bytes.IndexByte(pending, '\n') >= 0 {
			size, rest := parseHeader(pending)
			if len(rest) < size+2 {
				return
			}
			if key := rest[:size]; omits(keyspace.Slot(key)) {
				n--
			} else {
				to.Bulk(key)
			}
			pending = rest[size+2:]
		}
	})
	return n, err
}

// parseHeader parses the length line of an encoded array or bulk string, and returns the length and the remaining
// bytes.
func parseHeader(b []byte) (n int, elements []byte) {
	head, rest, _ := bytes.Cut(b, []byte("\r\n"))
	n, _ = strconv.Atoi(string(head[1:])) // a handler wrote it, so it is valid
	return n, rest
}

// readRandomShard implements RANDOMKEY: it replies with the result of one shard, chosen at random and weighted by the
// number of keys.
func (f *fanOutRun) readRandomShard(args [][]byte, w *resp.Writer) {
	type choice struct {
		sh   *node.Shard
		keys int64
	}
	var choices []choice
	total := int64(0)
	f.snapshotShards().each(func(sh *node.Shard) bool {
		if n := sh.Engine.Keys().Len(f.db); n > 0 {
			choices = append(choices, choice{sh, n})
			total += n
		}
		return true
	})
	for len(choices) > 0 {
		at, i := rand.Int64N(total), 0
		for ; at >= choices[i].keys; i++ {
			at -= choices[i].keys
		}
		sh := choices[i].sh
		total -= choices[i].keys
		choices = append(choices[:i], choices[i+1:]...)
		if !sh.Use() {
			continue
		}
		part := f.readShard(sh, args, w)
		sh.Unuse()
		if part == nil && f.leaderLost {
			dropReply(w)
			continue
		}
		if part == nil {
			return
		}
		if !bytes.HasPrefix(part, []byte("$-")) && !bytes.HasPrefix(part, []byte("_")) {
			w.Buf = append(w.Buf, part...)
			return
		}
	}
	w.Null()
}

// maxScanRanges limits the slot ranges that one SCAN visits.
const maxScanRanges = 64

// scan implements SCAN across shards. A cursor is a position in the key order, so it determines a slot. scan reads the
// contiguous range of slots from there that one shard holds, and continues with the next range until it finds keys. A
// scan therefore resumes at the right position even if slots have moved between calls. If a shard's slots change during
// a read, the result is discarded and the read repeated.
func (f *fanOutRun) scan(args [][]byte, w *resp.Writer) {
	at := 1 // index of the cursor argument
	if string(f.name) == "bless" {
		at = 2
	}
	cursor, err := strconv.ParseUint(string(args[at]), 10, 64)
	var sh *node.Shard
	if err == nil {
		if f.scanFailure = f.setScanScope(cursor); f.scanFailure == "" {
			sh = f.advanceCursor(&cursor)
		}
	}
	if f.scanFailure != "" {
		w.Error(f.scanFailure)
		return
	}
	if sh == nil {
		f.scanEmpty(args, w)
		return
	}
	var found []byte
	n, resumed := 0, string(args[at]) != "0"
	for range maxScanRanges {
		step := slices.Clone(args)
		step[at] = strconv.AppendUint(nil, cursor, 10)
		slot, table := cursorSlot(cursor), sh.Engine.Keys().Slots()
		end := f.rangeEnd(sh, table, slot)
		var part []byte
		if f.leaderLost = !sh.Use(); !f.leaderLost {
			part = f.readShard(sh, step, w)
			sh.Unuse()
		}
		if part == nil && !f.leaderLost {
			return
		}
		if f.leaderLost || sh.Engine.Keys().Slots() != table || !isListed(table.State(uint16(slot))) {
			dropReply(w)
			before := sh
			if sh = f.advanceCursor(&cursor); sh == nil {
				break
			}
			if f.leaderLost && sh == before && sh != f.formerlyLed { // this node believes that it leads, but cannot confirm it
				if !resumed || !f.scope.has(cursorSlot(cursor)) {
					w.Error(NoLeader.Error())
					return
				}
				f.formerlyLed = sh
			}
			continue
		}
		next, keys := parseScanReply(part)
		for _, key := range keys {
			if int(keyspace.Slot(key)) <= end {
				found = appendBulk(found, key)
				n++
			}
		}
		if next == 0 || cursorSlot(next) > end {
			next = keyspace.SlotCursor(end + 1)
		}
		if cursor = next; cursor == 0 {
			break
		}
		if sh = f.advanceCursor(&cursor); sh == nil || n > 0 {
			break
		}
	}
	if f.host.Node.ShortCursors() {
		cursor = keyspace.ShortCursor(cursor)
	}
	if cursor != 0 { // after a failure, the next call tries the same slot again
		f.host.scanScopes.issue(cursor, f.scope, node.Monotonic())
	} else if f.scanFailure != "" {
		w.Error(f.scanFailure)
		return
	}
	w.Array(2)
	w.BulkString(strconv.FormatUint(cursor, 10))
	w.Array(n)
	w.Buf = append(w.Buf, found...)
}

// cursorSlot returns the slot at which a client's cursor resumes.
func cursorSlot(cursor uint64) int { return keyspace.CursorSlot(keyspace.CursorPosition(cursor)) }

// advanceCursor returns the local shard that holds the cursor's slot. If there is none, it first advances the cursor to
// the next slot that is held locally. After the last such slot it sets the cursor to 0 and returns nil. If it cannot
// read a slot of the scope, it stops there, sets f.scanFailure and returns nil.
func (f *fanOutRun) advanceCursor(cursor *uint64) *node.Shard {
	f.routing = f.host.Node.Routing.Load()
	slot := cursorSlot(*cursor)
	for at := slot; at < cluster.Slots; at++ {
		sh := f.shardForSlot(at)
		if f.formerlyLed = nil; sh == nil && !f.scope.has(at) {
			continue
		}
		if sh == nil {
			sh, f.scanFailure = f.replicaForSlot(at)
			f.formerlyLed = sh
		}
		if at != slot {
			*cursor = keyspace.SlotCursor(at)
		}
		return sh
	}
	*cursor = 0
	return nil
}

// shardForSlot returns the local shard that lists the keys of slot, or nil. It checks the shard in the routing table
// before the migration target. The source releases a slot only after the target owns it, so this order cannot miss
// both.
func (f *fanOutRun) shardForSlot(slot int) *node.Shard {
	r := f.routing
	sh := r.Owners[r.Slots[slot]].Local
	if sh != nil && (!f.covers(sh) || !isListed(sh.Engine.SlotState(uint16(slot)))) {
		sh = nil
	}
	if taker := r.Taken(slot); taker != nil {
		return taker
	}
	return sh
}

// covers reports whether the command applies to sh.
func (f *fanOutRun) covers(sh *node.Shard) bool {
	if f.replicas != nil {
		return slices.Contains(f.replicas, sh)
	}
	return sh.Leads()
}

// rangeEnd returns the last slot of the contiguous range after slot that sh holds according to table.
func (f *fanOutRun) rangeEnd(sh *node.Shard, table *keyspace.SlotTable, slot int) (end int) {
	r := f.routing
	here := func(slot int) bool {
		if other := r.Taken(slot); other != nil {
			return other == sh
		}
		if sh == f.formerlyLed {
			return f.scope.has(slot) && isListed(table.State(uint16(slot)))
		}
		return r.Owners[r.Slots[slot]].Local == sh && isListed(table.State(uint16(slot)))
	}
	for end = slot; end+1 < cluster.Slots && here(end+1); end++ {
	}
	return end
}

// scanEmpty replies to a scan that has no slots left or an invalid cursor. It runs the command on one shard so that the
// engine validates the arguments.
func (f *fanOutRun) scanEmpty(args [][]byte, w *resp.Writer) {
	done, answered := append([][]byte(nil), args...), false
	f.snapshotShards().each(func(sh *node.Shard) bool {
		if part := f.readShard(sh, done, w); part != nil {
			w.Array(2)
			w.BulkString("0")
			w.Array(0)
		}
		answered = true
		return false
	})
	switch {
	case answered:
	case f.empty:
		w.Array(2)
		w.BulkString("0")
		w.Array(0)
	default:
		w.Error(NoLeader.Error())
	}
}

// parseScanReply returns the cursor and the keys of an encoded SCAN reply.
func parseScanReply(b []byte) (next uint64, keys [][]byte) {
	_, b = parseHeader(b)
	bulk := func() (s []byte) {
		n, rest := parseHeader(b)
		s, b = rest[:n], rest[n+2:]
		return s
	}
	next, _ = strconv.ParseUint(string(bulk()), 10, 64) // a handler wrote it, so it is valid
	n, b2 := parseHeader(b)
	b = b2
	for range n {
		keys = append(keys, bulk())
	}
	return next, keys
}

func appendBulk(dst, s []byte) []byte {
	dst = append(dst, '$')
	dst = strconv.AppendInt(dst, int64(len(s)), 10)
	dst = append(dst, "\r\n"...)
	dst = append(dst, s...)
	return append(dst, "\r\n"...)
}

// writeAllShards implements FLUSHALL and FLUSHDB by proposing the command to each shard. If slots moved in the
// meantime, keys may have escaped from a pending shard to a finished one, so it repeats the command. Once any shard has
// applied the command, a failure is reported as INDETERMINATE.
func (f *fanOutRun) writeAllShards(args [][]byte, w *resp.Writer) {
	f.unflushed = listedSlots(f.shards()) // as selectShards has seen them
	if f.awaitsLeader() {
		w.Error(NoLeader.Error())
		return
	}
	if f.rejectIfUnwritable(w) {
		return
	}
	args = append([][]byte{f.name}, args[1:]...)
	done := false
	for range maxFanOutAttempts {
		before := f.snapshotShards()
		if !f.writeShards(before, args, &done, w) {
			return
		}
		if before.equal(f.snapshotShards()) {
			switch {
			case done && *f.unflushed != (slotSet{}): // slots have left the node before their turn
				w.Buf = w.Buf[:0]
				writeEncodedError(w, IndeterminateReply)
			case done:
			case f.empty && f.host.ledRecently():
				w.Error(command.ReadOnlyReplica)
			case f.empty:
				w.Simple(reply.OK)
			default:
				w.Error(NoLeader.Error())
			}
			return
		}
	}
	w.Buf = w.Buf[:0]
	writeEncodedError(w, IndeterminateReply)
}

// rejectIfUnwritable reports whether any shard currently refuses the write, and if so writes the error to w.
func (f *fanOutRun) rejectIfUnwritable(w *resp.Writer) bool {
	why := ""
	f.snapshotShards().each(func(sh *node.Shard) bool {
		why = WriteRefusal(sh, f.row, f.importer)
		return why == ""
	})
	if why != "" {
		w.Error(why)
	}
	return why != ""
}

// writeShards proposes the command to each shard of h, and sets *done once a shard has applied it. On failure it writes
// the error to w and returns false.
func (f *fanOutRun) writeShards(h shardSnapshot, args [][]byte, done *bool, w *resp.Writer) bool {
	ok := true
	h.each(func(sh *node.Shard) bool {
		slots := sh.Engine.Keys().Slots()
		answer, err := f.writeShard(sh, args)
		ok = err == nil && answer.Writer.Errors() == 0
		switch {
		case ok:
			f.noteFlushed(slots, sh.Engine.Keys().Slots())
			f.wrote = append(f.wrote, writtenTo(sh))
			w.Buf, *done = append(w.Buf[:0], answer.Writer.Buf...), true
		case *done:
			w.Buf = w.Buf[:0]
			writeEncodedError(w, IndeterminateReply)
		case err != nil:
			writeEncodedError(w, ErrorReply(err))
		default:
			writeEncodedError(w, answer.Writer.Buf)
		}
		return ok
	})
	return ok
}

// writeEncodedError writes an already encoded error reply to w, so that w counts it as an error.
func writeEncodedError(w *resp.Writer, reply []byte) {
	w.Error(strings.TrimSuffix(string(reply[1:]), "\r\n"))
}

// writeShard proposes the command to one shard and waits for the result, and first for the end of a pause. A shard refuses it
// while a slot is frozen, so writeShard retries until Host.retryTimeout has passed and then returns a TRYAGAIN reply.
func (f *fanOutRun) writeShard(sh *node.Shard, args [][]byte) (SingleReply, error) {
	for until := time.Now().Add(f.host.retryTimeout); ; time.Sleep(minPollInterval) {
		answer := SingleReply{&resp.Writer{RESP3: f.resp3}}
		switch err := f.host.proposeOnWorker(sh, &f.caller, f.row, args, answer).(type) {
		case DenialText:
			answer.Writer.Error(err.Error())
			return answer, nil
		case engine.Refusal:
			if dropReply(answer.Writer); time.Now().After(until) {
				answer.Writer.Error(TryAgain.Error())
				return answer, nil
			}
		default:
			if err != ErrMustWait {
				return answer, err
			}
			if f.host.Workers.Ending() || sh.Ctx.Err() != nil {
				return answer, raftfsm.ErrNotLeader
			}
		}
	}
}

// SingleReply implements engine.Replies for a batch with one call, whose reply goes to Writer.
type SingleReply struct{ Writer *resp.Writer }

func (r SingleReply) Begin(int) reply.Writer { return r.Writer }

func (r SingleReply) End(int) {}
