package session

import (
	"bytes"
	"slices"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/mux"
	"github.com/larder-db/larder/server/resp"
)

// A blocking pop or XREADGROUP BLOCK that will probably not have to wait joins the open batch like any write. It is logged in the
// form that would serve it after a wait. Another client may take the element first, so the session holds its later commands back.
// If the call finds nothing, the request runs again, and waits (wait_keys.go, wait_streams.go).
//
// A pop that directly follows its own session's push to its key in the same entry cannot find nothing. The session moves on.
// Another client's push does not suffice, because it may be refused alone.

// batchedWait is the state of a blocking command in a batch.
type batchedWait struct {
	args      [][]byte // as the client sent them
	wanted    command.Wanted
	key       []byte          // from which a pop takes; nil for XREADGROUP
	answer    *command.Answer // of a pop that has run
	since     time.Time       // when it joined the batch, if it holds its session
	holds     bool            // later commands wait for it
	hasWaited bool            // it was blocked before
}

// pushedKey describes the key of a batch's last calls, if those are pushes and blocking pops.
type pushedKey struct {
	calls    int // the length of batch.pending for which the other fields are valid
	db       int
	key      []byte
	kind     value.Kind
	pusher   *session // of the last push
	elements int64    // a lower bound on its length from the pushes of pusher alone, unless it has another type
	ownCalls uint64   // the latest calls of pusher that change no other key
}

// pushedTo returns b.pushed if the last call has pushed to a key, and otherwise nil. b may be nil.
func (b *batch) pushedTo(db int, key []byte, kind value.Kind) *pushedKey {
	if b == nil {
		return nil
	}
	if p := &b.pushed; p.calls == len(b.pending) && p.kind == kind && p.db == db && bytes.Equal(p.key, key) {
		return p
	}
	return nil
}

// notePush updates b.pushed for a write that is about to be added, and reports whether it is valid behind that write.
func (b *batch) notePush(w *write) bool {
	if x := w.blocking; x != nil {
		p := b.pushedTo(w.db, x.key, x.wanted.Kind)
		if p != nil {
			p.elements -= min(x.wanted.Most, p.elements)
			if p.ownCalls++; w.session != p.pusher || x.wanted.Moves() {
				p.ownCalls = 0
			}
		}
		return p != nil
	}
	kind, added := w.desc.Pushes(w.args)
	if kind == value.None {
		return false
	}
	ownCalls := uint64(1)
	if p := b.pushedTo(w.db, w.args[1], kind); p != nil && p.pusher == w.session {
		if ownCalls += p.ownCalls; kind == value.List { // members of a sorted set may repeat
			added += p.elements
		}
	}
	b.pushed = pushedKey{db: w.db, key: append(b.pushed.key[:0], w.args[1]...), kind: kind, pusher: w.session, elements: added, ownCalls: ownCalls}
	return true
}

// isCertainIn reports whether the pop finds an element, or fails, if it is the next call of b. A feed may refuse a push.
func (x *batchedWait) isCertainIn(b *batch, c *call) bool {
	p := b.pushedTo(c.db, x.key, x.wanted.Kind)
	return p != nil && p.pusher == c.session && p.elements >= max(x.wanted.Least, 1) && b.owner.shard.Engine.Keys().Feeds() == nil &&
		(c.stream == nil || b.loop.host.Node.Supports(command.CertainPopsLevel))
}

// batchBlocking adds a blocking pop or XREADGROUP BLOCK to the open batch. It returns proceed if the command will probably wait.
func (s *session) batchBlocking(r *request, wanted *command.Wanted) step {
	if r.foundNothing || s.conn.Liveness().State() != mux.Responsive || len(wanted.Keys) > maxWatched {
		return proceed
	}
	ls, st := s.locate(r)
	if st != proceed {
		return st
	}
	keyIndex, isReady := s.findReadyKey(r, ls, wanted)
	if !isReady {
		return proceed
	}

	x := &batchedWait{args: resp.CloneArgs(r.args), hasWaited: r.announced}
	w := write{call: &r.call, desc: r.entry.Descriptor, args: s.host.Table.loggedArgs(r.entry, r.args), blocking: x}
	if wanted.Kind == value.Stream {
		x.wanted, _ = command.WantsEntries(w.desc, x.args)
	} else {
		x.wanted.Parse(w.desc, x.args, s.writer())
		if st := s.preparePop(r, ls, &x.wanted); st != proceed {
			return st
		}
		x.key = x.wanted.Keys[keyIndex]
		w.desc, w.args = x.wanted.Pop(x.key)
	}
	return s.propose(r, ls, &w)
}

// findReadyKey reports whether a blocking command will probably find data, and for a pop the index of the key that has it.
// Clients that already wait for that key go first.
func (s *session) findReadyKey(r *request, ls *loopShard, wanted *command.Wanted) (index int, isReady bool) {
	sh, keys := ls.shard, wanted.Keys
	if !sh.Group.CanRead() {
		return 0, false
	}
	s.loop.endRead()
	pushed := slices.IndexFunc(keys, func(key []byte) bool { return ls.open.pushedTo(r.db, key, wanted.Kind) != nil })
	if pushed == 0 && !sh.Waiters.Has(r.db, keys[0]) {
		return 0, true
	}
	if wanted.Kind == value.Stream {
		hasNews, isKnown := ls.checkNews(r.db, r.args)
		return 0, hasNews && isKnown
	}
	switch {
	case pushed > 0 && ls.open.pushed.pusher == s && ls.open.pushed.ownCalls >= s.unfinished():
		keys = keys[:pushed]
	case s.unfinished() > 0: // those calls may fill an earlier key
		keys, pushed = keys[:1], -1
	default:
		pushed = -1
	}
	var room [4]keyspace.Key
	named := room[:0]
	for _, key := range keys {
		named = append(named, keyspace.Key{DB: r.db, Key: key})
	}
	_, err := sh.Engine.Keys().Holdings(named, sh.Group.Now(), false, func(all []keyspace.Holding) {
		if index = slices.IndexFunc(all, func(h keyspace.Holding) bool { return h.Kind != value.None }); index < 0 {
			index, isReady = pushed, pushed > 0
			return
		}
		isReady = all[index].Kind == wanted.Kind && int64(all[index].Len) >= wanted.Least
	})
	return index, isReady && err == nil && !sh.Waiters.Has(r.db, wanted.Keys[index])
}

// checkNews reports whether an XREADGROUP would return entries, create its consumer or fail, if the loop can find that out.
func (ls *loopShard) checkNews(db int, args [][]byte) (hasNews, isKnown bool) {
	var news resp.Writer
	isKnown = ls.tryRead(&engine.Call{Descriptor: command.NewsDescriptor, DB: db, Args: args, NoTouch: true}, &news)
	return isKnown && gather.Integer(news.Buf) == command.News, isKnown
}

// holdUnlessCertain makes later commands wait for the session's latest call, which is about to join b, if that may find nothing.
func (x *batchedWait) holdUnlessCertain(b *batch, c *call) {
	if x.holds = !x.isCertainIn(b, c); x.holds {
		c.session.holdUntil, x.since = c.session.replies.Issued(), time.Now()
	}
}

// foundNothing reports whether the call, which has run with the given reply, has taken nothing.
func (x *batchedWait) foundNothing(reply resp.Reply) bool {
	if x.answer != nil {
		return x.answer.Nothing
	}
	return reply.Spooled == nil && isEmptyReply(reply.Bytes)
}

// settleBlocking handles the blocking command i of a batch that was applied. It reports whether the call has found nothing, in which
// case the caller has no more to do.
func (b *batch) settleBlocking(i int, reply resp.Reply) (foundNothing bool) {
	n := &b.pending[i]
	s, x := n.session, n.blocking
	foundNothing = x.foundNothing(reply)
	if n.stream != nil && !s.closed && (foundNothing || n.failed()) { // the call's tag has not protected the earlier replies
		n.stream.RequireReceipt()
	}
	switch {
	case !foundNothing:
		if x.key != nil && !n.failed() {
			s.keyWaits.lastPop = keptPop{x.wanted.Kept, n.db, b.owner.shard.ID}
		}
	case x.holds && !s.closed:
		x.runAgain(&n.call)
	default:
		s.finishUnapplied(n.call, n.nullReply())
	}
	return foundNothing
}

// runAgain ends a call that holds its session without a reply, and requeues its request, which is still the session's current one.
func (x *batchedWait) runAgain(c *call) {
	s := c.session
	if x.wanted.Timeout > 0 {
		x.args[x.wanted.TimeoutAt] = encodeTimeout(x.wanted.Timeout-time.Since(x.since), x.key != nil)
	}
	r := &s.req
	r.args, r.ownsArgs, r.delivery, r.retries = x.args, true, afterCalls, retries{foundNothing: true}
	s.requeue()
	s.completeCall(c.seq, noSlot, resp.Reply{}) // it has overtaken no other call
}

// wakeNextConsumer follows an XREADGROUP in a completed batch. Its client may have received its group's only notification, and COUNT
// may have left entries.
func (b *batch) wakeNextConsumer(n *pendingReply) {
	sh := b.owner.shard
	if n.blocking.key != nil || !sh.Waiters.Any() || !sh.Use() {
		return
	}
	defer sh.Unuse()
	if ls := b.loop.findShardState(sh); ls != nil && b.err == nil {
		if hasNews, isKnown := ls.checkNews(n.db, n.blocking.args); isKnown && !hasNews {
			return
		}
	}
	b.loop.endRead()
	sh.Waiters.Recheck(n.db, n.blocking.wanted.Keys)
}
