package session

import (
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A transaction goes three ways, one after the other where it needs more than one:
//
//	the log    Its data commands are one command of the log (engine/command/exec.go), in the loop's open batch as any
//	           write. If all are reads, it rides along as any read.
//	the lane   With watched keys it may go to the log only once nothing in flight can touch them. Such transactions wait
//	           in their loop's lane, which has batches of its own.
//	the loop   The server's own commands (SELECT, CLIENT, INFO …) run on the loop once the data commands are done, one by
//	           one, and their replies are put between the others' at their places. Data commands have seen to it
//	           already that a SELECT before them counts.

// transaction is what a client has asked for since MULTI.
type transaction struct {
	queue       []queued
	flags       command.Flags // of all commands
	data        bool          // one of them is the engine's
	leader      bool          // one of them is the leader's to answer
	server      bool          // one of them is the server's
	broken      bool          // a command was refused: EXEC does nothing
	slot        int           // of all keys, if slots decide; noSlot: there are none yet
	split       bool          // they are of several
	args        int
	bytes       int
	checkedUser *acl.User // by whose rights the commands were queued
}

// execHead is more than the head of a transaction takes, or that of a command of it.
const execHead = 64

// inEntry is what the transaction takes of an entry at most, with one more command of so many arguments, its head included, and
// bytes.
func (m *transaction) inEntry(args, bytes int) int {
	return engine.WriteBound(m.args+args+2, m.bytes+bytes+(len(m.queue)+2)*execHead)
}

// at notes that the transaction is about a slot.
func (m *transaction) at(slot int) {
	m.split = m.split || m.slot != noSlot && m.slot != slot
	m.slot = slot
}

// queued is a command of a transaction.
type queued struct {
	entry    *Entry
	original *Entry // what the client has queued; entry is another one while that is denied
	args     [][]byte
	logged   [][]byte // of a script: as the log has it, with its source
}

// maxQueuedArgs bounds the arguments of a transaction: it is one command of the log, with a head for each command and one
// for all.
const maxQueuedArgs = engine.MaxArgs - 2

// enqueue keeps a command for EXEC.
func (s *session) enqueue(e *Entry, args [][]byte) bool {
	row, m := e.Row, s.multi
	if row.Flags&command.NoMulti != 0 || e.Own != nil && e.Own.Alone {
		return s.reject(e, "ERR Command not allowed inside a transaction")
	}
	var ls *loopShard
	if e.Own == nil && !s.runsAtLeader() {
		shard, slot, why := s.queueable(e, args)
		ls = shard
		if s.awaitLeader(slot, why) {
			return false
		}
		if why != nil {
			return s.deny(e, why)
		}
	}
	if slot, why := s.routeChannels(e, args); why != nil {
		if s.awaitLeader(slot, why) {
			return false
		}
		return s.deny(e, why)
	} else if slot != noSlot {
		m.at(slot)
	}
	q := queued{entry: e, original: e, args: resp.CloneArgs(args)}
	if row.Flags&command.RunsScript != 0 && ls != nil {
		_, q.logged = s.scripted(ls, row, s.host.Table.logged(e, q.args), s.program(row, q.args), 0)
		args = q.logged
	}
	size := 0
	for _, a := range args {
		size += len(a)
	}
	if m.args+len(args)+1 > maxQueuedArgs || m.inEntry(len(args)+1, size) > node.MostEntry || s.limits.QueryBuffer > 0 && int64(m.bytes+size) > s.limits.QueryBuffer {
		return s.reject(e, "ERR the transaction is too large: see client-query-buffer-limit")
	}
	m.args += len(args) + 1
	m.bytes += size
	m.flags |= row.Flags
	m.data, m.server = m.data || e.Own == nil, m.server || e.Own != nil
	m.leader = m.leader || e.AtLeader()
	m.queue = append(m.queue, q)
	w := s.writer()
	w.Simple("QUEUED")
	s.finish(w)
	return true
}

// queueable says why a data command cannot be part of the transaction, or nil. slot is that of its keys, if slots decide, and ls their
// shard's.
func (s *session) queueable(e *Entry, args [][]byte) (ls *loopShard, slot int, why error) {
	m := s.multi
	if e.fanOut != nil && s.inCluster() && len(s.host.Node.Local()) > 1 { // a transaction is one shard's
		return nil, noSlot, notInMulti
	}
	ls, slot, why = s.route(e.Row, args)
	if why == nil && e.special && s.inCluster() {
		if denied := command.DeniedInCluster(e.Row, args); denied != "" {
			why = DenialText(denied)
		}
	}
	if why != nil {
		if s.watcher != nil && s.watcher.Spoilt(false) && isMoved(why) {
			return nil, slot, nil // the slot went away, and EXEC will do nothing: that says it better
		}
		return nil, slot, why
	}
	if slot != noSlot {
		m.at(slot)
	}
	if e.Row.Flags&command.Write != 0 {
		if refused := s.refusesWrite(ls.shard, e.Row); refused != "" {
			return nil, slot, DenialText(refused)
		}
	}
	return ls, slot, nil
}

// execution is a transaction from EXEC until its reply is complete.
type execution struct {
	session     *session
	entry       *Entry // EXEC's
	steps       []step
	args        [][]byte // the data commands, as the log has them
	cells       []uint16 // of the watched keys
	watcher     *node.Watcher
	slot        int  // of its keys, if slots decide
	serverSteps bool // some of it is the server's
	silent      bool // the reply is not wanted
	resp3       bool
	waits       bool   // in a lane, at first
	leased      bool   // it stores values that its client had the right to build
	words       []byte // EXEC's, for the monitors; nil: there are none

	attempts  int  // how often entries in flight have held it up
	exclusive bool // it holds up all other writes

	out       partsWriter
	replyLost bool       // the spool had no room for the data commands' replies
	reply     resp.Reply // while it is put together: the data commands' replies
	next      int        // the step that comes next
	header    bool       // the reply has begun
}

// step is one command of an execution.
type step struct {
	queued
	data     bool
	db       int  // behind it
	sent     bool // the leader has answered it
	resp3    bool // the protocol of its reply
	failed   bool
	from, to int // data: where its reply stands
	took     time.Duration
}

// newExecution takes the session's transaction over.
func (s *session) newExecution(e *Entry) *execution {
	m := s.multi
	x := &execution{session: s, entry: e, watcher: s.watcher, slot: m.slot, serverSteps: m.server, silent: s.silent(), resp3: s.resp3}
	x.steps = make([]step, len(m.queue))
	x.out.x = x
	var g command.Guard
	if x.watcher != nil {
		g = command.Guard{Term: x.watcher.Term, Deadline: x.watcher.Deadline}
		x.cells = x.watcher.Cells
	}
	db, resp3, commands := s.db, s.resp3, 0
	var data [][]byte
	for i, q := range m.queue {
		x.steps[i] = step{queued: q, data: q.entry.Own == nil, db: db, resp3: resp3}
		switch {
		case x.steps[i].data:
			commands++
			args := q.logged
			if args == nil && q.entry.Row.Flags&command.RunsScript != 0 { // another node led when it was queued
				if ls, _ := s.execShard(); ls != nil {
					_, args = s.scripted(ls, q.entry.Row, s.host.Table.logged(q.entry, q.args), s.program(q.entry.Row, q.args), 0)
				}
			}
			if args == nil {
				args = append([][]byte{s.host.Table.logName(q.entry)}, q.args[1:]...)
				if q.entry.databases {
					args = q.entry.Row.Logged(args)
				}
			}
			if row := q.entry.Row; row.Fills {
				leased := false
				_, args, leased = row.Leased(args)
				x.leased = x.leased || leased
			}
			data = command.AppendNested(data, db, args)
		case q.entry.Row.Name == "SELECT":
			if n, err := s.selectable(q.args[1]); err == "" {
				db = n
			}
			x.steps[i].db = db
		case q.entry.Row.Name == "HELLO" && len(q.args) == 2 && len(q.args[1]) == 1 && (q.args[1][0] == '2' || q.args[1][0] == '3'):
			resp3 = q.args[1][0] == '3'
		}
	}
	x.args = append(command.BeginExec(g, commands), data...)
	if s.host.monitors.any() {
		s.begins = x
	}
	return x
}

// execCommand runs EXEC, or returns false if it has to wait.
func execCommand(s *session, e *Entry, _ [][]byte) bool {
	m := s.multi
	switch {
	case m == nil:
		return s.answerError(e, "ERR EXEC without MULTI")
	case m.broken:
		s.discard()
		return s.answerError(e, "EXECABORT Transaction discarded because of previous errors.")
	case m.checkedUser != s.account.User():
		if s.judgeAgain(); m.inEntry(0, 0) > node.MostEntry {
			s.discard()
			return s.answerError(e, tooLarge)
		}
		return execCommand(s, e, nil)
	case s.host.Node.Pause.Holds(&command.Command{Flags: m.flags}):
		s.loop.endRead()
		return s.postpone()
	}
	if m.leader && !s.execsLocally() || s.up.watches() {
		forward, wait := s.forwarded()
		if wait {
			return false
		}
		if forward && !s.watchLost {
			return s.forwardExec(e)
		}
	}
	if s.watchLost {
		return s.doNothing(e)
	}
	ls, why := s.execShard()
	if why != nil && s.watcher != nil && s.watcher.Spoilt(false) {
		return s.doNothing(e)
	}
	if why != nil {
		return s.redirect(e, s.multi.slot, why)
	}
	if m.data {
		if r, lacks := ls.lacks(m.slot); lacks {
			return s.awaitSlot(e, ls.shard, r)
		}
	}
	if m.flags&command.Write != 0 && m.data {
		if why := s.refusesWrite(ls.shard, &command.Command{Flags: m.flags}); why != "" {
			return s.reject(e, why)
		}
	}
	if s.unfinished() > 0 && (m.server || s.watcher != nil) {
		return false
	}
	s.loop.endRead()
	switch {
	case s.watcher != nil && s.watcher.Spoilt(!m.data):
		return s.doNothing(e)
	case len(m.queue) == 0: // earlier commands may be unfinished
		return s.answerEmpty(e)
	case !m.data:
		x := s.newExecution(e)
		s.discard()
		s.loop.stats[e.ID].Calls++
		s.client.skipNext = false
		s.runningExec = x
	case m.flags&command.Write == 0 && ls.shard.Engine.Keys().Following() != nil:
		return s.execOnStandby(ls, e)
	case s.watcher != nil:
		x := s.newExecution(e)
		s.multi = nil
		s.loop.stats[e.ID].Calls++
		s.block(forWork, nil)
		ls.wait(x)
	default:
		return s.execAtOnce(ls, e)
	}
	return true
}

// doNothing answers an EXEC that does nothing, since a watched key was touched.
func (s *session) doNothing(e *Entry) bool {
	s.loop.stats[e.ID].Calls++
	s.discard()
	w := s.writer()
	w.NullArray()
	s.served(e, w)
	return true
}

// answerEmpty answers the EXEC of a transaction without commands.
func (s *session) answerEmpty(e *Entry) bool {
	s.loop.stats[e.ID].Calls++
	s.discard()
	w := s.writer()
	w.Array(0)
	s.served(e, w)
	return true
}

// execShard is the shard that runs the transaction; nil: it has no data commands.
func (s *session) execShard() (ls *loopShard, why error) {
	m := s.multi
	r := s.host.Node.Routing.Load()
	switch {
	case m.split:
		return nil, crossSlot
	case !m.data:
		return nil, nil
	case r.Sole != nil:
		return s.loop.shardState(r.Sole), nil
	case m.slot == noSlot:
		ls, _, why = s.anyShard(r, s.mayReadReplica())
	default:
		ls, why = s.shardHere(r, m.slot, s.mayReadReplica())
	}
	if why == nil && s.watcher != nil && s.watcher.Shard != ls.shard {
		return nil, crossSlot
	}
	return ls, why
}

// answerError answers a command with an error that counts as its failure.
func (s *session) answerError(e *Entry, msg string) bool {
	s.loop.stats[e.ID].Calls++
	w := s.writer()
	w.Error(msg)
	s.served(e, w)
	return true
}

// execAtOnce puts a transaction without watched keys into the loop's open batch.
func (s *session) execAtOnce(ls *loopShard, e *Entry) bool {
	m := s.multi
	if s.mayReadReplica() && !ls.shard.Leads() {
		return s.execAtReplica(ls, e)
	}
	reads := m.flags&(command.Write|command.LongRead) == 0
	if reads && s.unfinished() == 0 && !ls.shard.Leads() {
		return s.redirect(e, m.slot, s.servedElsewhere(m.slot))
	}
	if reads && s.unfinished() == 0 && s.awaitColdTransaction(ls) { // otherwise the transaction needs an entry, and Apply waits for the disk
		return false
	}
	grows := m.growth(ls, s.db)
	if !ls.takesGrowth(grows) {
		ls.seal()
		return s.stall(ls)
	}
	b := ls.batch(m.inEntry(0, 0))
	if b == nil {
		return s.stall(ls)
	}
	x := s.newExecution(e)
	s.multi = nil
	if reads {
		b.commands.Add(engine.Call{Row: command.Exec(), DB: s.db, Local: true, Importer: s.imports()}, x.args)
	} else {
		b.add(engine.Call{Row: command.Exec(), DB: s.db, Importer: s.imports()}, x.args, x.leased)
	}
	s.loop.stats[e.ID].Calls++
	x.ride(b, m.slot)
	b.grow(grows, command.Exec(), nil)
	if !reads {
		b.serve(command.Exec(), s.db, x.args)
	}
	if x.serverSteps {
		s.block(forWork, nil)
	}
	return true
}

// ride notes that the call that was added to b last is x's.
func (x *execution) ride(b *batch, slot int) {
	s := x.session
	b.pending = append(b.pending, pendingReply{session: s, number: s.issued, slot: slot, entry: x.entry, resp3: x.resp3, silent: x.silent, exec: x, reads: s.scriptReads})
	s.client.skipNext = false
	s.issued++
}

// partsWriter writes the reply of a transaction and notes where that of each command stands.
type partsWriter struct {
	*resp.Writer
	x      *execution
	start  int
	at     int           // the step whose reply is being written; -1: none
	lapped time.Duration // when it began
}

// begin gives the writer of the reply.
func (x *execution) begin(w *resp.Writer) *partsWriter {
	x.out.Writer, x.out.start, x.out.at, x.out.lapped = w, w.Len(), -1, node.Monotonic()
	x.replyLost = false
	return &x.out
}

// Part implements reply.Parts.
func (p *partsWriter) Part(int) {
	p.finish()
	for p.at++; !p.x.steps[p.at].data; p.at++ {
	}
	s := &p.x.steps[p.at]
	s.from = p.Len() - p.start
	p.RESP3 = s.resp3
}

// finish ends the reply of one command.
func (p *partsWriter) finish() {
	if p.at < 0 {
		return
	}
	s := &p.x.steps[p.at]
	s.to = p.Len() - p.start
	now := node.Monotonic()
	s.took = now - p.lapped
	p.lapped = now
	if s.failed = p.Errors() > 0; s.failed {
		p.x.session.host.Errors.count(p.ErrorCode())
	}
	p.ResetErrors()
}

// ran says that the data commands were run: nothing was touched behind the client's back.
func (x *execution) ran() bool { return x.out.at >= 0 }

// answered takes the data commands' reply, or the error that became of them.
func (x *execution) answered(number uint64, reply resp.Reply, failed bool) {
	s := x.session
	if x.ran() && !failed {
		for i := range x.steps {
			if step := &x.steps[i]; step.data {
				step.count(s)
			}
		}
	}
	shown := reply
	if x.silent {
		shown = resp.Reply{}
	}
	if !x.serverSteps {
		s.answered(number, x.slot, shown)
		return
	}
	s.unblock()
	if failed || !x.ran() {
		s.answered(number, x.slot, shown)
		return
	}
	s.answered(number, x.slot, resp.Reply{})
	if s.closed {
		x.publishRest()
		return
	}
	x.reply = reply.Clone()
	s.runningExec = x
}

// count notes what became of a data command.
func (p *step) count(s *session) {
	stat := &s.loop.stats[p.entry.ID]
	stat.Calls++
	if p.failed {
		stat.Failed++
	}
	s.recordDuration(p.entry, p.args, p.took)
	s.countKeys(p.db, p.entry, p.args, p.took, max(p.to-p.from, 0))
}

// runServerSteps takes the next step of the transaction whose reply is being put together.
func (s *session) runServerSteps() {
	x := s.runningExec
	if !x.header {
		x.header = true
		w := s.writer()
		w.Array(len(x.steps))
		s.writeReplyPart(w.Output())
	}
	if x.next == len(x.steps) {
		s.runningExec = nil
		x.reply.Release()
		s.client.lastCommand = x.entry
		s.endCaching(x.entry) // a CLIENT CACHING among the steps was about those behind it
		if s.client.replySkip {
			s.client.replySkip, s.client.skipNext = false, true
		}
		s.deliverDelayed()
		return
	}
	step := &x.steps[x.next]
	x.next++
	if step.data || step.sent {
		if x.replyLost { // the reply is one error, which stands for each data command
			s.writeReplyPart(x.reply)
		} else {
			s.writeReplyPart(x.reply.Slice(step.from, step.to))
		}
		return
	}
	s.loop.stats[step.entry.ID].Calls++
	s.client.lastCommand = step.entry
	s.client.skipNext = x.silent
	w := s.writer()
	s.begun = node.Monotonic()
	step.entry.Own.Run(Client{s}, step.args, w)
	if s.waits.kind == nil {
		s.recordDuration(step.entry, step.args, node.Monotonic()-s.begun)
		s.served(step.entry, w)
	}
}

// writeReplyPart sends a part of the reply that is being put together.
func (s *session) writeReplyPart(part resp.Reply) {
	if !s.runningExec.silent && !s.client.replyOff {
		s.send(part)
		s.checkOutput()
	}
}

// logName is a command's name in the log, whatever it was renamed to.
func (t *Table) logName(e *Entry) []byte {
	if e.Row.Name == restoreAsking {
		return []byte("restore")
	}
	name, _, _ := strings.Cut(e.Name, "|")
	return []byte(name)
}

// restoreAsking does what RESTORE does, and is logged as that: nodes of the first release know no other.
const restoreAsking = "RESTORE-ASKING"
