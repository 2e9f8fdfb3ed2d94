package session

import (
	"bytes"
	"context"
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
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Where slots decide, a command that names no key is about all that this node leads, as with a node of Redis Cluster, or about all that
// a replica has of its master (pastreads.go): a worker runs it on each of those shards, one after the other, and puts the replies together.

// fanned is such a command while it is run.
type fanned struct {
	host       *Host
	routing    *node.Routing
	row        *command.Command
	name       []byte // in the log
	db         int
	resp3      bool
	imports    bool          // for an importer
	past       []*node.Shard // the replicas that are read; nil: the leaders here
	empty      bool          // this node has no shard at all
	wrote      []position
	leaderLost bool // the last read failed since this node did not lead its shard any more
}

// fanOuts are the commands that are run so.
var fanOuts = map[string]func(f *fanned, args [][]byte, w *resp.Writer){
	"DBSIZE":     (*fanned).sum,
	"KEYS":       (*fanned).concatenate,
	"RANDOMKEY":  (*fanned).readOne,
	"SCAN":       (*fanned).scan,
	"BLESS|SCAN": (*fanned).scan,
	"FLUSHALL":   (*fanned).write,
	"FLUSHDB":    (*fanned).write,

	"FUNCTION|DELETE":  (*fanned).writeLibraries,
	"FUNCTION|FLUSH":   (*fanned).writeLibraries,
	"FUNCTION|LOAD":    (*fanned).writeLibraries,
	"FUNCTION|RESTORE": (*fanned).writeLibraries,
}

// fanOut runs a command on all shards that this node leads. It returns false if it has to wait.
func (s *session) fanOut(e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 {
		return false
	}
	s.loop.endRead()
	s.loop.stats[e.ID].Calls++
	f := &fanned{host: s.host, routing: s.host.Node.Routing.Load(), row: e.Row, name: s.host.Table.logName(e), db: s.db, resp3: s.resp3, imports: s.imports()}
	readOnly := s.readOnly
	s.slowlyThen(args, func(args [][]byte, w *resp.Writer) {
		if why := f.choose(readOnly); why != "" {
			w.Error(why)
			return
		}
		e.fanOut(f, args, w)
	}, func() {
		for _, at := range f.wrote {
			s.wrote.note(at)
		}
	})
	return true
}

// holders are the shards that a command is about, each with the states of its slots at a moment.
type holders []holding

type holding struct {
	shard *node.Shard
	table *keyspace.SlotTable
}

// slotHolders returns which open shards have which slots now.
func (f *fanned) slotHolders() (h holders) {
	f.routing = f.host.Node.Routing.Load()
	for _, sh := range f.shards() {
		h = append(h, holding{sh, sh.Engine.Keys().Slots()})
	}
	return h
}

// equal returns whether no slot was added, removed or frozen in between.
func (h holders) equal(other holders) bool { return slices.Equal(h, other) }

// isListed returns whether the keys of a slot in this state are counted and listed.
func isListed(s keyspace.SlotState) bool { return s == keyspace.Owned || s == keyspace.Frozen }

// doubled are the slots that a shard shows, frozen, although another one here owns them by now.
func (h holders) doubled(sh *node.Shard) map[uint16]bool {
	i := slices.IndexFunc(h, func(x holding) bool { return x.shard == sh })
	if i < 0 || !h[i].table.Any(keyspace.Frozen) {
		return nil
	}
	slots := map[uint16]bool{}
	for slot := range uint16(keyspace.SlotCount) {
		if h[i].table.State(slot) == keyspace.Frozen && slices.ContainsFunc(h, func(x holding) bool { return x.table.State(slot) == keyspace.Owned }) {
			slots[slot] = true
		}
	}
	return slots
}

// each runs do for the shards, until it returns false.
func (h holders) each(do func(sh *node.Shard) bool) {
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

// steadyTries is how often a command about all shards begins anew because slots moved meanwhile. A migration takes a handful
// of steps.
const steadyTries = 8

// whileSteady calls do, which reads all shards, until no slot and no shard has moved meanwhile. If do fails, it has answered with the error.
func (f *fanned) whileSteady(w *resp.Writer, do func(h holders) bool) (ok bool) {
	for range steadyTries {
		before := f.slotHolders()
		dropReply(w)
		if ok = do(before); !ok && !f.leaderLost || before.equal(f.slotHolders()) {
			break
		}
	}
	return ok
}

// read runs the command on one shard, whose use the caller has. Where it fails, it answers so and returns nil.
func (f *fanned) read(sh *node.Shard, args [][]byte, w *resp.Writer) []byte {
	part := &resp.Writer{RESP3: f.resp3}
	if !f.readInto(part, sh, args, w) {
		return nil
	}
	return part.Buf
}

// readInto is read with a writer for the shard's reply. It reports whether the command succeeded.
func (f *fanned) readInto(part *resp.Writer, sh *node.Shard, args [][]byte, w *resp.Writer) bool {
	now, err := keyspace.Moment(sh.Group.Now(), f.imports), error(nil)
	if f.past != nil {
		err = sh.Engine.DetachedPast(f.row, f.db, args, now, sh.Node.Random(), part)
	} else {
		if f.leaderLost = !sh.WaitProven(); f.leaderLost {
			w.Error(NoLeader.Error())
			return false
		}
		_, err = sh.Engine.Detached(f.row, f.db, args, now, sh.Node.Random(), part)
	}
	if err != nil {
		w.Error(f.host.readFailure(f.row.Name, fmt.Errorf("shard %d: %w", sh.ID, err)))
		return false
	}
	if f.host.endReply(part); part.Errors() > 0 {
		fail(w, part.Output().Prefix(part.Len()))
		return false
	}
	return true
}

// dropReply removes what was written of a reply.
func dropReply(w *resp.Writer) {
	w.Reset()
	w.ResetErrors()
}

func (f *fanned) sum(args [][]byte, w *resp.Writer) {
	total := int64(0)
	ok := f.whileSteady(w, func(h holders) bool {
		total = 0
		ok := true
		h.each(func(sh *node.Shard) bool {
			part := f.read(sh, args, w)
			ok = part != nil
			total += integerReply(part)
			for slot := range h.doubled(sh) {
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

func (f *fanned) concatenate(args [][]byte, w *resp.Writer) {
	keys := w.NewSection()
	defer keys.Reset()
	total := 0
	ok := f.whileSteady(w, func(h holders) bool {
		keys.Reset()
		total = 0
		ok := true
		h.each(func(sh *node.Shard) bool {
			part := f.host.newWriter(f.resp3)
			defer part.Reset()
			if ok = f.readInto(part, sh, args, w); !ok {
				return false
			}
			n, err := copyKeys(keys, part.Output(), h.doubled(sh))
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

// copyKeys copies the elements of an array of keys, except the keys of the omitted slots, and returns their number.
func copyKeys(to reply.Section, array resp.Reply, omitted map[uint16]bool) (n int, err error) {
	head := array.Prefix(maxHeaderLine)
	if !bytes.Contains(head, []byte("\r\n")) {
		return 0, io.ErrUnexpectedEOF
	}
	n, rest := openArray(head)
	elements := array.Slice(len(head)-len(rest), array.Len())
	if len(omitted) == 0 {
		return n, elements.Each(to.Raw)
	}
	var pending []byte // begins with an element, which may be incomplete
	err = elements.Each(func(data []byte) {
		pending = append(pending, data...)
		for bytes.IndexByte(pending, '\n') >= 0 {
			size, rest := openArray(pending)
			if len(rest) < size+2 {
				return
			}
			if key := rest[:size]; omitted[keyspace.Slot(key)] {
				n--
			} else {
				to.Bulk(key)
			}
			pending = rest[size+2:]
		}
	})
	return n, err
}

// openArray reads the head of an array's reply.
func openArray(b []byte) (n int, elements []byte) {
	head, rest, _ := bytes.Cut(b, []byte("\r\n"))
	n, _ = strconv.Atoi(string(head[1:])) // a handler has written it
	return n, rest
}

// readOne answers with the reply of one shard, chosen at random in proportion to the shards' keys.
func (f *fanned) readOne(args [][]byte, w *resp.Writer) {
	type choice struct {
		sh   *node.Shard
		keys int64
	}
	var choices []choice
	total := int64(0)
	f.slotHolders().each(func(sh *node.Shard) bool {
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
		part := f.read(sh, args, w)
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

// scanRuns bounds how many runs of slots one SCAN looks at.
const scanRuns = 64

// scan goes on from the cursor, which is a position and so says the slot: in the shard that owns that slot, through the run of slots
// after it that are the same shard's, and so on, until something is found. So it goes on where it was when slots have come or gone
// meanwhile. Keys that were read meanwhile are discarded.
func (f *fanned) scan(args [][]byte, w *resp.Writer) {
	at := 1 // the cursor
	if string(f.name) == "bless" {
		at = 2
	}
	cursor, err := strconv.ParseUint(string(args[at]), 10, 64)
	var sh *node.Shard
	if err == nil {
		sh = f.next(&cursor)
	}
	if sh == nil {
		f.scanNothing(args, w)
		return
	}
	var found []byte
	n := 0
	for range scanRuns {
		step := slices.Clone(args)
		step[at] = strconv.AppendUint(nil, cursor, 10)
		slot, table := keyspace.CursorSlot(cursor), sh.Engine.Keys().Slots()
		end := f.runEnd(sh, table, slot)
		var part []byte
		if f.leaderLost = !sh.Use(); !f.leaderLost {
			part = f.read(sh, step, w)
			sh.Unuse()
		}
		if part == nil && !f.leaderLost {
			return
		}
		if f.leaderLost || sh.Engine.Keys().Slots() != table || !isListed(table.State(uint16(slot))) {
			dropReply(w)
			before := sh
			if sh = f.next(&cursor); sh == nil {
				break
			}
			if f.leaderLost && sh == before { // it leads as far as it knows, and cannot prove it
				w.Error(NoLeader.Error())
				return
			}
			continue
		}
		next, keys := openScan(part)
		for _, key := range keys {
			if int(keyspace.Slot(key)) <= end {
				found = appendBulk(found, key)
				n++
			}
		}
		if next == 0 || keyspace.CursorSlot(next) > end {
			next = keyspace.SlotCursor(end + 1)
		}
		if cursor = next; cursor == 0 {
			break
		}
		if sh = f.next(&cursor); sh == nil || n > 0 {
			break
		}
	}
	w.Array(2)
	w.BulkString(strconv.FormatUint(cursor, 10))
	w.Array(n)
	w.Buf = append(w.Buf, found...)
}

// next moves a cursor on to the next slot that is shown here, if its own is not, and returns the shard that shows it; else to
// 0, and it returns nil.
func (f *fanned) next(cursor *uint64) *node.Shard {
	f.routing = f.host.Node.Routing.Load()
	slot := keyspace.CursorSlot(*cursor)
	for at := slot; at < cluster.Slots; at++ {
		sh := f.holder(at)
		if sh == nil {
			continue
		}
		if at != slot {
			*cursor = keyspace.SlotCursor(at)
		}
		return sh
	}
	*cursor = 0
	return nil
}

// holder is the shard here that shows the keys of a slot; nil: none does. The one that the map names is looked at first: it
// lets go of the slot after the moment from which another one owns it.
func (f *fanned) holder(slot int) *node.Shard {
	r := f.routing
	sh := r.Owners[r.Slots[slot]].Local
	if sh != nil && (!f.reads(sh) || !isListed(sh.Engine.SlotState(uint16(slot)))) {
		sh = nil
	}
	if taker := r.Taken(slot); taker != nil {
		return taker
	}
	return sh
}

// reads says whether the command is about a shard here.
func (f *fanned) reads(sh *node.Shard) bool {
	if f.past != nil {
		return slices.Contains(f.past, sh)
	}
	return sh.Leads()
}

// runEnd is the last slot of the run after a slot that are all shown by the same shard, as its table says.
func (f *fanned) runEnd(sh *node.Shard, table *keyspace.SlotTable, slot int) (end int) {
	r := f.routing
	here := func(slot int) bool {
		if other := r.Taken(slot); other != nil {
			return other == sh
		}
		return r.Owners[r.Slots[slot]].Local == sh && isListed(table.State(uint16(slot)))
	}
	for end = slot; end+1 < cluster.Slots && here(end+1); end++ {
	}
	return end
}

// scanNothing answers a scan that is at its end, or whose arguments are wrong, as the engine does.
func (f *fanned) scanNothing(args [][]byte, w *resp.Writer) {
	done, answered := append([][]byte(nil), args...), false
	f.slotHolders().each(func(sh *node.Shard) bool {
		if part := f.read(sh, done, w); part != nil {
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

// openScan reads the reply of a scan.
func openScan(b []byte) (next uint64, keys [][]byte) {
	_, b = openArray(b)
	bulk := func() (s []byte) {
		n, rest := openArray(b)
		s, b = rest[:n], rest[n+2:]
		return s
	}
	next, _ = strconv.ParseUint(string(bulk()), 10, 64) // a handler has written it
	n, b2 := openArray(b)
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

// write takes the command through the logs of all shards. Where it was carried out in some of them already, an error that
// says that nothing was done would be wrong. If slots moved meanwhile, keys may have gone from where it was still to come to
// where it had been: then it is done once more.
func (f *fanned) write(args [][]byte, w *resp.Writer) {
	if f.refused(w) {
		return
	}
	args = append([][]byte{f.name}, args[1:]...)
	done := false
	for range steadyTries {
		before := f.slotHolders()
		if !f.writeAll(before, args, &done, w) {
			return
		}
		if before.equal(f.slotHolders()) {
			switch {
			case done:
			case f.empty:
				w.Simple(reply.OK)
			default:
				w.Error(NoLeader.Error())
			}
			return
		}
	}
	w.Buf = w.Buf[:0]
	fail(w, IndeterminateReply)
}

// refused says whether one of the shards takes no writes now, and answers so.
func (f *fanned) refused(w *resp.Writer) bool {
	why := ""
	f.slotHolders().each(func(sh *node.Shard) bool {
		why = refusesWrite(sh, f.row, f.imports)
		return why == ""
	})
	if why != "" {
		w.Error(why)
	}
	return why != ""
}

// writeAll takes the command through the logs of some shards. done says whether it was carried out in any. Where it fails, it
// answers so and returns false.
func (f *fanned) writeAll(h holders, args [][]byte, done *bool, w *resp.Writer) bool {
	ok := true
	h.each(func(sh *node.Shard) bool {
		answer, err := f.writeOne(sh, args)
		ok = err == nil && answer.Writer.Errors() == 0
		switch {
		case ok:
			f.wrote = append(f.wrote, position{sh.ID, sh.Engine.AppliedIndex()})
			w.Buf, *done = append(w.Buf[:0], answer.Writer.Buf...), true
		case *done:
			w.Buf = w.Buf[:0]
			fail(w, IndeterminateReply)
		case err != nil:
			fail(w, ErrorReply(err))
		default:
			fail(w, answer.Writer.Buf)
		}
		return ok
	})
	return ok
}

// fail answers with an error that is there as a reply.
func fail(w *resp.Writer, reply []byte) { w.Error(strings.TrimSuffix(string(reply[1:]), "\r\n")) }

// writeOne takes the command through the log of one shard. A database is not changed while a slot of it is frozen.
func (f *fanned) writeOne(sh *node.Shard, args [][]byte) (SingleReply, error) {
	for until := time.Now().Add(f.host.patience); ; time.Sleep(firstLook) {
		answer := SingleReply{&resp.Writer{RESP3: f.resp3}}
		b := &engine.Batch{Replies: answer}
		b.AddWrite(f.row, f.db, args)
		places, _ := f.row.KeyPositions(args, nil) // where the arguments are wrong, the write changes nothing
		waits := sh.Leases.VoidBy(f.row, f.db, args, places)
		err := sh.ProposeAndWait(context.Background(), b)
		if waits {
			sh.Leases.WakeVoided()
		}
		_, refused := b.Refused(0)
		if err != nil || !refused {
			return answer, err
		}
		if time.Now().After(until) {
			answer.Writer.Buf = answer.Writer.Buf[:0]
			answer.Writer.Error(TryAgain.Error())
			return answer, nil
		}
	}
}

// SingleReply keeps the reply of a batch of one call.
type SingleReply struct{ Writer *resp.Writer }

func (r SingleReply) Begin(int) reply.Writer { return r.Writer }

func (r SingleReply) End(int) {}
