package session

import (
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A transaction passes through up to three stages:
//
//	the lane   With watched keys, it may be proposed only when no entry in flight can modify them. Until then it waits in
//	           its loop's lane, which builds its own batches.
//	the log    Its data commands become one logged command (engine/command/exec.go), in a batch like any write. If all
//	           of them are reads, they join the batch like any read.
//	the loop   Its server commands (SELECT, CLIENT, INFO …) run one by one on the loop after the data commands, and their
//	           replies are inserted in order. The data commands already account for a preceding SELECT.

// transaction holds the commands that a client has queued since MULTI.
type transaction struct {
	queue       []queuedCommand
	flags       command.Flags // the union over all commands
	hasData     bool          // it has a data command
	needsLeader bool          // it has a command that must run on the leader
	hasServer   bool          // it has a server command
	needsSpace  bool          // it has a script, or a write without the trait FreesSpace
	addsData    bool          // it has a command with DenyOOM and without the trait Drains
	failed      bool          // a command was rejected, so EXEC aborts
	slot        int           // hash slot of the keys, or noSlot
	crossSlot   bool          // the keys are in several slots
	scriptRoute scriptRoute   // of the first script without declared keys that uses one; applies if slot is noSlot
	// total arguments, including one header per command
	args int
	// total size of the arguments
	bytes int
	// room for the subscribers that EXEC adds to scripts
	audienceBytes int
	db            int       // the selected database after the queued commands
	checkedUser   *acl.User // the user whose permissions the queued commands passed
	// dataAccess is a queued server command that accesses data, or nil. A write takes precedence over a read.
	dataAccess *command.Command
}

// conflicts reports whether the outcome would change if e ran before the queued server commands.
func (m *transaction) conflicts(e *Entry) bool {
	return m.dataAccess != nil && e.Own == nil && (m.dataAccess.Flags&command.Write != 0 || !e.Row.IsRead())
}

// descriptor describes the transaction as one command, for the checks that may refuse a write. It omits TouchesAll: the last
// of a full disk's reserve is kept for commands such as FLUSHALL, whose entries are tiny.
func (m *transaction) descriptor() *command.Command {
	c := &command.Command{Flags: m.flags &^ command.TouchesAll}
	if !m.needsSpace {
		c.Traits = command.FreesSpace
	}
	if !m.addsData {
		c.Traits |= command.Drains
	}
	return c
}

// execHeaderBytes is an upper bound on the logged header of a transaction, and on that of each of its commands.
const execHeaderBytes = 64

// entrySize returns an upper bound on the transaction's size in a log entry, after adding a command with the given
// number of arguments (including its header) and bytes.
func (m *transaction) entrySize(args, bytes int) int {
	return engine.WriteBound(m.args+args+2, m.bytes+m.audienceBytes+bytes+(len(m.queue)+2)*execHeaderBytes)
}

// addSlot records that the transaction accesses slot.
func (m *transaction) addSlot(slot int) {
	m.crossSlot = m.crossSlot || m.slot != noSlot && m.slot != slot
	m.slot = slot
}

// queuedCommand is a command in a transaction.
type queuedCommand struct {
	entry    *Entry
	original *Entry // the command as queued; entry differs from it while permission is denied
	args     [][]byte
	logged   [][]byte        // the logged form of a script, with its source, or nil
	program  *script.Program // the script in logged; nil for a function
}

// maxQueuedArgs limits the arguments of a transaction. It is logged as one command, with one header of its own and one
// for each queued command.
const maxQueuedArgs = engine.MaxArgs - 2

// enqueue validates a command, adds it to the open transaction and replies QUEUED. It returns false if the command must
// wait for a leader.
func (s *session) enqueue(e *Entry, args [][]byte) bool {
	row, m := e.Row, s.multi
	if row.Flags&command.NoMulti != 0 || e.Own != nil && e.Own.Alone {
		return s.reject(e, "ERR Command not allowed inside a transaction")
	}
	if m.conflicts(e) {
		return s.reject(e, "ERR this command cannot follow "+m.dataAccess.Name+" in a transaction, because it would run first")
	}
	var ls *loopShard
	if e.Own == nil && !s.runsAtLeader() {
		if row.Flags&command.RunsScript != 0 && !m.scriptRoute.found {
			if !s.locateScript(row, args, s.program(row, args)) {
				return false
			}
			m.scriptRoute = s.scriptRoute
		}
		shard, slot, why := s.checkQueueable(e, args)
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
		m.addSlot(slot)
	}
	q := queuedCommand{entry: e, original: e, args: resp.CloneArgs(args)}
	if row.Flags&command.RunsScript != 0 && ls != nil {
		q.program = s.program(row, q.args)
		_, q.logged = s.loggedScript(ls, row, s.host.Table.loggedArgs(e, q.args), q.program, 0)
		args = q.logged
		if mayUsePubSub(ls, row, q.args, q.program) {
			m.audienceBytes += command.MaxAudienceBytes
		}
	}
	size := 0
	for _, a := range args {
		size += len(a)
	}
	if m.args+len(args)+1 > maxQueuedArgs || m.entrySize(len(args)+1, size) > node.MostEntry || s.limits.QueryBuffer > 0 && int64(m.bytes+size) > s.limits.QueryBuffer {
		return s.reject(e, "ERR the transaction is too large: see client-query-buffer-limit")
	}
	m.args += len(args) + 1
	m.bytes += size
	m.flags |= row.Flags
	m.needsSpace = m.needsSpace || row.Flags&(command.Write|command.RunsScript) != 0 && !row.Has(command.FreesSpace)
	m.addsData = m.addsData || row.Flags&command.DenyOOM != 0 && !row.Has(command.Drains)
	m.hasData, m.hasServer = m.hasData || e.Own == nil, m.hasServer || e.Own != nil
	m.needsLeader = m.needsLeader || e.AtLeader()
	if e.Own != nil && e.Own.AccessesData != nil && e.Own.AccessesData(q.args) && (m.dataAccess == nil || row.Flags&command.Write != 0) {
		m.dataAccess = row
	}
	m.queue = append(m.queue, q)
	s.followSelect(&q)
	w := s.writer()
	w.Simple("QUEUED")
	s.sendReply(w)
	return true
}

// checkQueueable routes a data command for the open transaction and records its slot. It returns the shard and the
// slot, or the error that keeps the command from being queued.
func (s *session) checkQueueable(e *Entry, args [][]byte) (ls *loopShard, slot int, why error) {
	m := s.multi
	if e.fanOut != nil && s.inCluster() && len(s.host.Node.Local()) > 1 { // a transaction is confined to one shard
		return nil, noSlot, notInMulti
	}
	ls, slot, why = s.route(e.Row, args)
	if why == nil && e.differsInCluster && s.inCluster() {
		if denied := command.DeniedInCluster(e.Row, args); denied != "" {
			why = DenialText(denied)
		}
	}
	if why != nil {
		if s.watcher != nil && s.watcher.Spoilt(false) && isMoved(why) {
			return nil, slot, nil // the slot has moved, so EXEC will abort, which is clearer than MOVED
		}
		return nil, slot, why
	}
	if slot != noSlot {
		m.addSlot(slot)
	}
	if e.Row.Flags&command.Write != 0 {
		if refused := s.callRefusal(ls.shard, e.Row, args); refused != "" {
			return nil, slot, DenialText(refused)
		}
	}
	return ls, slot, nil
}

// execution is the state of a transaction from EXEC until its reply is complete.
type execution struct {
	session     *session
	entry       *Entry // the entry of EXEC
	steps       []execStep
	args        [][]byte // the data commands in their logged form
	cells       []uint16 // the watched keys' cells in raftfsm's in-flight filter
	watcher     *node.Watcher
	slot        int  // hash slot of the keys, or noSlot
	serverSteps bool // some steps are server commands
	silent      bool // the reply is suppressed by CLIENT REPLY
	resp3       bool
	usesLane    bool   // it was queued in a lane
	hasFills    bool   // it stores values under a cache lease
	monitorArgs []byte // the arguments of EXEC for MONITOR; nil without monitors

	attempts  int  // how often entries in flight have delayed it
	exclusive bool // it holds back all other writes

	out        partsWriter
	replyLost  bool       // the spool had no room for the data commands' replies
	reply      resp.Reply // the data commands' replies, while the full reply is assembled
	nextStep   int        // index of the next step for runServerSteps
	headerSent bool       // the array header of the reply has been sent
}

// execStep is one command of an execution.
type execStep struct {
	queuedCommand
	// it is a data command
	isData    bool
	db        int  // the selected database after this step
	forwarded bool // it is a server command that the leader answers
	resp3     bool // the protocol of its reply
	failed    bool
	from, to  int // offsets of the reply in execution.reply
	took      time.Duration
}

// newExecution builds an execution from the session's open transaction, and encodes the data commands for the log.
func (s *session) newExecution(e *Entry) *execution {
	m := s.multi
	x := &execution{session: s, entry: e, watcher: s.watcher, slot: m.slot, serverSteps: m.hasServer, silent: s.repliesSuppressed(), resp3: s.resp3}
	x.steps = make([]execStep, len(m.queue))
	x.out.x = x
	var g command.Guard
	if x.watcher != nil {
		g = command.Guard{Term: x.watcher.Term, Deadline: x.watcher.Deadline}
		x.cells = x.watcher.Cells
	}
	db, resp3, commands := s.db, s.resp3, 0
	var data [][]byte
	for i, q := range m.queue {
		x.steps[i] = execStep{queuedCommand: q, isData: q.entry.Own == nil, db: db, resp3: resp3}
		switch {
		case x.steps[i].isData:
			commands++
			var args [][]byte
			if q.entry.Row.Flags&command.RunsScript != 0 {
				args = s.loggedAtExec(q)
			}
			if args == nil {
				args = append([][]byte{s.host.Table.logName(q.entry)}, q.args[1:]...)
				if q.entry.namesDatabases {
					args = q.entry.Row.Logged(args)
				}
			}
			if row := q.entry.Row; row.Fills {
				leased := false
				_, args, leased = row.Leased(args)
				x.hasFills = x.hasFills || leased
			}
			data = command.AppendNested(data, db, args)
		case q.entry.Row.Has(command.SelectsDatabase):
			if n, err := s.parseDBIndex(q.args[1]); err == "" {
				db = n
			}
			x.steps[i].db = db
		case q.entry.Row.Name == "HELLO" && len(q.args) == 2 && len(q.args[1]) == 1 && (q.args[1][0] == '2' || q.args[1][0] == '3'):
			resp3 = q.args[1][0] == '3'
		}
	}
	x.args = append(command.BeginExec(g, commands), data...)
	if s.host.monitors.any() {
		s.startedExec = x
	}
	return x
}

// loggedAtExec returns the logged form of a queued script, with the subscribers as they are now.
func (s *session) loggedAtExec(q queuedCommand) [][]byte {
	switch ls, _ := s.execShard(); {
	case ls == nil:
	case q.logged == nil: // another node was the leader when it was queued
		_, q.logged = s.loggedScript(ls, q.entry.Row, s.host.Table.loggedArgs(q.entry, q.args), s.program(q.entry.Row, q.args), 0)
	default:
		s.attachAudience(ls, q.entry.Row, q.args, q.program, q.logged)
	}
	return q.logged
}

// execCommand implements EXEC. It returns false if the command must be retried later.
func execCommand(s *session, e *Entry, _ [][]byte) bool {
	m := s.multi
	switch {
	case m == nil:
		return s.answerError(e, "ERR EXEC without MULTI")
	case m.failed:
		s.discardTransaction()
		return s.answerError(e, "EXECABORT Transaction discarded because of previous errors.")
	case m.checkedUser != s.account.User():
		if s.recheckQueuedPermissions(); m.entrySize(0, 0) > node.MostEntry {
			s.discardTransaction()
			return s.answerError(e, tooLarge)
		}
		return execCommand(s, e, nil)
	case s.host.Node.Pause.Holds(&command.Command{Flags: m.flags}) && (s.host.Node.Pause.HoldsAll() || s.queuedWrites()):
		s.loop.endRead()
		return s.awaitUnpause()
	}
	if m.needsLeader && !s.execsLocally() || s.upstream.watches() {
		forward, wait := s.decideForwarding()
		if wait {
			return false
		}
		if forward && !s.watchLost {
			return s.forwardExec(e)
		}
	}
	if s.watchLost {
		return s.abortExec(e)
	}
	ls, why := s.execShard()
	if why != nil && s.watcher != nil && s.watcher.Spoilt(false) {
		return s.abortExec(e)
	}
	if why != nil {
		return s.redirect(e, s.multi.slot, why)
	}
	if m.hasData {
		if r, lacks := ls.lacksSlot(m.slot); lacks {
			return s.awaitSlot(e, ls.shard, r)
		}
	}
	if m.flags&command.Write != 0 && m.hasData {
		if why := s.writeRefusal(ls.shard, m.descriptor()); why != "" {
			return s.reject(e, why)
		}
	}
	if s.unfinished() > 0 && (m.hasServer || s.watcher != nil) {
		return false
	}
	s.loop.endRead()
	switch {
	case s.watcher != nil && s.watcher.Spoilt(!m.hasData):
		return s.abortExec(e)
	case len(m.queue) == 0: // earlier calls may still be unfinished
		return s.answerEmptyExec(e)
	case !m.hasData:
		x := s.newExecution(e)
		s.discardTransaction()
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
		ls.enqueueInLane(x)
	default:
		return s.execUnwatched(ls, e)
	}
	return true
}

// abortExec discards the transaction and sends the null reply, because a watched key was modified. It always returns
// true.
func (s *session) abortExec(e *Entry) bool {
	s.loop.stats[e.ID].Calls++
	s.discardTransaction()
	w := s.writer()
	w.NullArray()
	s.finishCommand(e, w)
	return true
}

// answerEmptyExec replies to the EXEC of an empty transaction. It always returns true.
func (s *session) answerEmptyExec(e *Entry) bool {
	s.loop.stats[e.ID].Calls++
	s.discardTransaction()
	w := s.writer()
	w.Array(0)
	s.finishCommand(e, w)
	return true
}

// execShard returns the local shard that runs the transaction, or a routing error. Both are nil if there are no data
// commands.
func (s *session) execShard() (ls *loopShard, why error) {
	m := s.multi
	r := s.host.Node.Routing.Load()
	switch {
	case m.crossSlot:
		return nil, crossSlot
	case !m.hasData:
		return nil, nil
	case r.Sole != nil:
		return s.loop.shardState(r.Sole), nil
	case m.slot == noSlot:
		ls, _, why = s.shardForScripts(r, m.scriptRoute, s.mayExecOnReplica())
	default:
		ls, why = s.localShard(r, m.slot, s.mayExecOnReplica())
	}
	if why == nil && s.watcher != nil && s.watcher.Shard != ls.shard {
		return nil, crossSlot
	}
	return ls, why
}

// answerError replies with an error that counts as a failed call rather than a rejected one. It always returns true.
func (s *session) answerError(e *Entry, msg string) bool {
	s.loop.stats[e.ID].Calls++
	w := s.writer()
	w.Error(msg)
	s.finishCommand(e, w)
	return true
}

// execUnwatched adds a transaction without watched keys to the shard's open batch, or runs it on a replica. It returns
// false if EXEC must be retried later.
func (s *session) execUnwatched(ls *loopShard, e *Entry) bool {
	m := s.multi
	if s.mayExecOnReplica() && !ls.shard.Leads() {
		return s.execAtReplica(ls, e)
	}
	reads := m.flags&(command.Write|command.LongRead) == 0
	if reads && s.unfinished() == 0 && !ls.shard.Leads() {
		return s.redirect(e, m.slot, s.notLeaderError(m.slot))
	}
	// with cold keys it would need a log entry, and Apply would wait for the disk
	if reads && s.unfinished() == 0 && s.awaitColdTransaction(ls) {
		return false
	}
	grows := m.estimateGrowth(ls, s.db)
	if !ls.admitGrowth(grows) {
		ls.seal()
		return s.awaitBatchRoom(ls)
	}
	b := ls.openBatch(m.entrySize(0, 0))
	if b == nil {
		return s.awaitBatchRoom(ls)
	}
	x := s.newExecution(e)
	s.multi = nil
	if reads {
		b.commands.Add(engine.Call{Row: command.Exec(), DB: s.db, Local: true, Importer: s.isImporter()}, x.args)
	} else {
		b.addWrite(engine.Call{Row: command.Exec(), DB: s.db, Importer: s.isImporter()}, x.args, x.hasFills)
	}
	s.loop.stats[e.ID].Calls++
	x.expectReply(b, m.slot)
	b.reserveGrowth(grows, command.Exec(), nil)
	if !reads {
		b.addRides(command.Exec(), s.db, x.args)
	}
	if x.serverSteps {
		s.block(forWork, nil)
	}
	return true
}

// expectReply registers x as the receiver of the reply to the call last added to b.
func (x *execution) expectReply(b *batch, slot int) {
	s := x.session
	b.pending = append(b.pending, pendingReply{session: s, seq: s.issued, slot: slot, entry: x.entry, resp3: x.resp3, silent: x.silent, exec: x, reads: s.scriptReads})
	s.client.skipNext = false
	s.issued++
}

// partsWriter writes the reply of a transaction and records the offsets, duration and outcome of each data command.
type partsWriter struct {
	*resp.Writer
	x *execution
	// offset in Writer at which the transaction's reply starts
	start     int
	stepIndex int           // index of the step being written, or -1
	stepStart time.Duration // when that step started
}

// beginReply returns a writer that appends the transaction's reply to w.
func (x *execution) beginReply(w *resp.Writer) *partsWriter {
	x.out.Writer, x.out.start, x.out.stepIndex, x.out.stepStart = w, w.Len(), -1, node.Monotonic()
	x.replyLost = false
	return &x.out
}

// Part implements reply.Parts.
func (p *partsWriter) Part(int) {
	p.finishStep()
	for p.stepIndex++; !p.x.steps[p.stepIndex].isData; p.stepIndex++ {
	}
	s := &p.x.steps[p.stepIndex]
	s.from = p.Len() - p.start
	p.RESP3 = s.resp3
}

// finishStep records the end of the current step's reply, if there is a current step.
func (p *partsWriter) finishStep() {
	if p.stepIndex < 0 {
		return
	}
	s := &p.x.steps[p.stepIndex]
	s.to = p.Len() - p.start
	now := node.Monotonic()
	s.took = now - p.stepStart
	p.stepStart = now
	if s.failed = p.Errors() > 0; s.failed {
		p.x.session.host.Errors.count(p.ErrorCode())
	}
	p.ResetErrors()
}

// ran reports whether the data commands were executed, that is, whether the transaction was not aborted.
func (x *execution) ran() bool { return x.out.stepIndex >= 0 }

// completeCall accepts the reply of the data commands, or the error that replaced it if failed is set. It sends the
// reply, or keeps it for runServerSteps if server commands remain to be run.
func (x *execution) completeCall(seq uint64, reply resp.Reply, failed bool) {
	s := x.session
	if x.ran() && !failed {
		for i := range x.steps {
			if step := &x.steps[i]; step.isData {
				step.recordStats(s)
			}
		}
	}
	shown := reply
	if x.silent {
		shown = resp.Reply{}
	}
	if !x.serverSteps {
		s.completeCall(seq, x.slot, shown)
		return
	}
	s.unblock()
	if failed || !x.ran() {
		s.completeCall(seq, x.slot, shown)
		return
	}
	s.completeCall(seq, x.slot, resp.Reply{})
	if s.closed {
		x.publishRemaining()
		return
	}
	x.reply = reply.Clone()
	s.runningExec = x
}

// recordStats adds a completed data command to the statistics.
func (p *execStep) recordStats(s *session) {
	stat := &s.loop.stats[p.entry.ID]
	stat.Calls++
	if p.failed {
		stat.Failed++
	}
	s.recordDuration(p.entry, p.args, p.took)
	s.countKeys(p.db, p.entry, p.args, p.took, max(p.to-p.from, 0))
}

// runServerSteps advances the running EXEC by one step: it sends a data command's stored reply, runs a server command,
// or ends the transaction.
func (s *session) runServerSteps() {
	x := s.runningExec
	if !x.headerSent {
		x.headerSent = true
		w := s.writer()
		w.Array(len(x.steps))
		s.writeReplyPart(w.Output())
	}
	if x.nextStep == len(x.steps) {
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
	step := &x.steps[x.nextStep]
	x.nextStep++
	if step.isData || step.forwarded {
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
	s.commandStart = node.Monotonic()
	step.entry.Own.Run(Client{s}, step.args, w)
	if s.waits.kind == nil {
		s.recordDuration(step.entry, step.args, node.Monotonic()-s.commandStart)
		s.finishCommand(step.entry, w)
	}
}

// writeReplyPart sends a part of the EXEC reply, unless CLIENT REPLY suppresses it.
func (s *session) writeReplyPart(part resp.Reply) {
	if !s.runningExec.silent && !s.client.replyOff {
		s.send(part)
		s.checkOutput()
	}
}

// logName returns the top-level name under which a command is logged, regardless of rename-command.
func (t *Table) logName(e *Entry) []byte {
	if e.Row.Name == restoreAsking {
		return []byte("restore")
	}
	name, _, _ := strings.Cut(e.Name, "|")
	return []byte(name)
}

// restoreAsking is an alias of RESTORE. It is logged as RESTORE, because nodes of the first release do not know it.
const restoreAsking = "RESTORE-ASKING"
