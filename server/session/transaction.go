package session

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// A transaction passes through up to three stages:
//
//	the lane   With watched keys, it may be proposed only when no entry in flight can modify them. Until then it waits in
//	           its loop's lane, which builds its own batches.
//	the log    Its data commands become one logged command (engine/command/exec.go), in a batch like any write. If all
//	           of them are reads, they join the batch like any read, unless it publishes (pubsub_publish.go).
//	the loop   Its server commands (SELECT, CLIENT, INFO …) run one by one on the loop after the data commands, and their
//	           replies are inserted in order. The data commands already account for a preceding SELECT.

// serverSteps classifies the server commands of a transaction.
type serverSteps uint8

const (
	noServerSteps   serverSteps = iota
	publishingSteps             // they only publish messages, which leave with the commit, so the connection moves on
	blockingSteps               // they may change the session or wait, so the transaction runs alone
)

// with returns the class after a command has been added to the transaction.
func (x serverSteps) with(e *Entry) serverSteps {
	switch {
	case e.Own == nil:
		return x
	case e.Own.Publishes:
		return max(x, publishingSteps)
	}
	return blockingSteps
}

// transaction holds the commands that a client has queued since MULTI.
type transaction struct {
	queue       []queuedCommand
	storage     argStorage
	memory      queueMemory
	flags       command.Flags // the union over all commands
	hasData     bool          // it has a data command, or is logged without one
	publishes   bool          // it has a PUBLISH or SPUBLISH
	needsLeader bool          // it has a command that must run on the leader
	serverSteps serverSteps
	failed      bool        // a command was rejected, so EXEC aborts
	scriptRoute scriptRoute // of the first script without declared keys that uses one; applies if no command has keys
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

// dataCommands returns the number of queued data commands.
func (m *transaction) dataCommands() (n int) {
	for i := range m.queue {
		if m.queue[i].entry.Own == nil {
			n++
		}
	}
	return n
}

// execHeaderBytes is an upper bound on the logged header of a transaction, and on that of each of its commands.
const execHeaderBytes = 64

// entrySize returns an upper bound on the transaction's size in a log entry, after adding a command with the given
// number of arguments (including its header) and bytes.
func (m *transaction) entrySize(args, bytes int) int {
	return engine.WriteBound(m.args+args+2, m.bytes+m.audienceBytes+bytes+(len(m.queue)+2)*execHeaderBytes)
}

// queuedCommand is a command in a transaction.
type queuedCommand struct {
	entry    *Entry
	original *Entry // the command as queued; entry differs from it while permission is denied
	args     [][]byte
	program  *script.Program // the script that it runs, or nil
}

// maxQueuedArgs limits the arguments of a transaction. It is logged as one command, with one header of its own and one
// for each queued command.
const maxQueuedArgs = engine.MaxArgs - 2

// enqueue validates a command, adds it to the open transaction and replies QUEUED. EXEC passes the gate for all commands, but
// as in Redis, one that would be refused now is refused at once.
func (s *session) enqueue(r *request) step {
	e, row, args, m := r.entry, r.entry.Row, r.args, s.multi
	isScript := row.Flags&command.RunsScript != 0
	switch {
	case row.Flags&command.NoMulti != 0 || e.Own != nil && e.Own.Alone:
		return s.reject(r, notInMulti.Error())
	case m.conflicts(e):
		return s.reject(r, "ERR this command cannot follow "+m.dataAccess.Name+" in a transaction, because it would run first")
	case isScript:
		if r.scriptRoute.final = r.scriptRoute.final || m.scriptRoute.found; !s.locateScript(r) {
			return retry
		}
		if !m.scriptRoute.found {
			m.scriptRoute = r.scriptRoute
		}
	}
	ls, why := s.routeQueued(r)
	if why != nil {
		return s.redirect(r, why)
	}
	if r.db = m.db; ls != nil && row.Flags&command.Write != 0 && s.origin == nil { // a forwarded client sees only the reply of EXEC
		if v := ls.checkCall(&r.call, args); v.refusal != "" {
			return s.reject(r, v.refusal)
		}
	}
	q := queuedCommand{entry: e, original: e, args: m.storage.clone(args), program: r.program}
	if isScript && ls != nil {
		_, args = s.loggedScript(ls, m.db, row, s.host.Table.loggedArgs(e, args), q.program, 0)
		if mayUsePubSub(ls.shard, row, q.args, q.program) {
			m.audienceBytes += command.MaxAudienceBytes
		}
	}
	size := 0
	for _, a := range args {
		size += len(a)
	}
	if m.args+len(args)+1 > maxQueuedArgs || m.entrySize(len(args)+1, size) > node.MostEntry || s.limits.QueryBuffer > 0 && int64(m.bytes+size) > s.limits.QueryBuffer {
		return s.reject(r, "ERR the transaction is too large: see client-query-buffer-limit")
	}
	m.args += len(args) + 1
	m.bytes += size
	m.flags |= row.Flags
	m.hasData, m.serverSteps = m.hasData || e.Own == nil, m.serverSteps.with(e)
	m.publishes = m.publishes || e.publishes()
	m.needsLeader = m.needsLeader || e.AtLeader()
	if e.Own != nil && e.Own.AccessesData != nil && e.Own.AccessesData(q.args) && (m.dataAccess == nil || row.Flags&command.Write != 0) {
		m.dataAccess = row
	}
	m.queue = append(m.queue, q)
	s.countQueued(&q)
	m.db = s.selectedAfter(m.db, &q)
	w := s.writer()
	w.Simple("QUEUED")
	r.status = queued
	return s.respond(r, w, untimed)
}

// routeQueued returns the local shard that would run a data command of the open transaction now, or nil. EXEC decides where the
// transaction runs, but as in Redis Cluster, a command that this node does not serve is rejected at once.
func (s *session) routeQueued(r *request) (ls *loopShard, why error) {
	rt := s.host.Node.Routing.Load()
	sh := rt.Sole
	if rt != s.soleRouting {
		var p route.Plan
		s.router(rt).Command(&p, r.entry.callIn(s.multi.db, r.args))
		if p.Split && s.inCluster() && len(s.host.Node.Local()) > 1 {
			return nil, notInMulti
		}
		var x route.State
		p.Split, r.slot = false, p.Slot
		sh, x = s.survey(&p, r, rt, rt.OwnerIn(p.DB, p.FirstSlot))
		switch action := route.Decide(&p, x); {
		case !s.inCluster():
		case action == route.Refuse:
			why = DenialText(cmp.Or(p.Refusal, p.Forbidden))
		case action == route.Redirect && !(s.watcher != nil && s.watcher.Spoilt(false)): // otherwise EXEC aborts, which is clearer
			why = s.notLeaderError(p.Slot)
			s.noteRedirection(p.Slot, why)
		}
		if why != nil || !x.Leads {
			return nil, why
		}
	}
	if r.entry.Own == nil {
		ls = s.loop.shardState(sh)
		ls.countRequest(r)
	}
	return ls, nil
}

// execution is the state of a transaction from EXEC until its reply is complete.
type execution struct {
	session     *session
	entry       *Entry // the entry of EXEC
	queued      *transaction
	steps       []execStep
	logged      command.ExecEncoder // the data commands in their logged form
	watcher     *node.Watcher
	serverSteps serverSteps
	dataSteps   bool   // some steps are data commands, and this node runs them
	silent      bool   // the reply is suppressed by CLIENT REPLY
	forwarded   bool   // it has been encoded for the leader
	hasFills    bool   // it stores values under a cache lease
	monitorArgs []byte // the arguments of EXEC for MONITOR; nil without monitors

	firstMessageID, usedMessageIDs uint64 // see takeMessageIDs

	usesLane  bool // it was queued in a lane
	permit    permit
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
	from, to  int  // offsets of the reply in execution.reply
	result    result
	sent      publication
}

// newExecution builds an execution from the session's open transaction, and encodes the data commands for the log. They run only if
// the keys of watcher, which may be nil, are unmodified.
func (s *session) newExecution(r *request, watcher *node.Watcher) *execution {
	m := s.multi
	x := executionPool.Get().(*execution)
	x.session, x.entry, x.queued, x.watcher = s, r.entry, m, watcher
	x.dataSteps, x.serverSteps, x.silent = m.hasData, m.serverSteps, r.silent
	x.steps = slices.Grow(x.steps, len(m.queue))[:len(m.queue)]
	x.out.x = x
	var g command.Guard
	if x.watcher != nil {
		g = command.Guard{Term: x.watcher.Term, Deadline: x.watcher.Deadline}
	}
	x.logged.Begin(g, m.dataCommands())
	db, resp3 := s.db, s.resp3
	for i, q := range m.queue {
		x.steps[i] = execStep{queuedCommand: q, isData: q.entry.Own == nil, db: db, resp3: resp3}
		switch {
		case x.steps[i].isData:
			row, args := q.entry.Row, s.host.Table.withOriginalName(q.entry, q.args)
			switch {
			case row.Flags&command.RunsScript != 0:
				if q.program == nil { // another node may have been the leader when it was queued
					q.program = s.program(row, q.args)
				}
				if sh := s.home.shard; sh != nil {
					_, args = s.loggedScript(s.loop.shardState(sh), db, row, s.host.Table.loggedArgs(q.entry, q.args), q.program, 0)
				}
			case q.entry.namesDatabases:
				args = row.Logged(args)
			case row.Fills:
				leased := false
				_, args, leased = row.Leased(args)
				x.hasFills = x.hasFills || leased
			}
			x.logged.Add(db, args)
		case q.entry.Row.Has(command.SelectsDatabase):
			db = s.selectedAfter(db, &q)
			x.steps[i].db = db
		case q.entry.Row.Name == "HELLO" && len(q.args) == 2 && len(q.args[1]) == 1 && (q.args[1][0] == '2' || q.args[1][0] == '3'):
			resp3 = q.args[1][0] == '3'
		}
	}
	return x
}

// execCommand implements EXEC.
func execCommand(s *session, r *request) step {
	m := s.multi
	switch {
	case m == nil:
		return s.fail(r, "ERR EXEC without MULTI")
	case m.failed:
		return s.fail(r, "EXECABORT Transaction discarded because of previous errors.")
	case m.entrySize(0, 0) > node.MostEntry: // new permissions have made its scripts larger
		return s.fail(r, tooLarge)
	}
	if m.needsLeader || s.inCluster() || s.upstreams.watch() {
		if st := s.route(r); st != proceed {
			return st
		}
	}
	if s.watchLost {
		return s.abortExec(r)
	}
	if m.publishes && r.stream != nil && s.watcher != nil && !s.inCluster() {
		m.hasData = true // it cannot be sent again, so only the log can settle it
	}
	var ls *loopShard
	if m.hasData {
		ls, r.slot = s.loop.shardState(s.home.shard), s.home.slot
	}
	if m.hasData && s.inCluster() { // otherwise route has checked both
		if s.watcher != nil && s.watcher.Shard != ls.shard {
			return s.redirect(r, crossSlot)
		}
		if refusal, lacks := ls.lacksSlot(r.db, r.slot); lacks {
			return s.awaitSlot(r, ls.shard, refusal)
		}
	}
	if s.unfinished() > 0 && (m.serverSteps == blockingSteps || s.watcher != nil) {
		return retry
	}
	if m.hasData && s.messagesMayOvertake(r, ls.shard) {
		return retry
	}
	if m.publishes && s.host.Messages.IsFull() {
		return s.obey(r, verdict{wait: forSubscribers})
	}
	s.loop.endRead()
	if s.watcher != nil && !m.hasData && s.awaitReleased(s.watcher.Shard) == retry { // it passes no lane
		return retry
	}
	switch {
	case s.watcher != nil && s.watcher.Spoilt(!m.hasData):
		return s.abortExec(r)
	case !m.hasData:
		return s.execWithoutData(r)
	case m.flags&command.Write != 0:
		if st := s.tryAsRead(r, ls); st != proceed {
			return st
		}
	case ls.shard.Engine.Keys().Following() != nil, r.onFollower, s.mayExecOnReplica(ls.shard) && !ls.shard.Leads():
		return s.execOutsideLog(r, ls)
	}
	return s.execInBatch(r, ls)
}

// execWithoutData runs a transaction that has at most server commands.
func (s *session) execWithoutData(r *request) step {
	r.exec = s.newExecution(r, nil)
	s.discardTransaction()
	if s.unfinished() > 0 && r.exec.serverSteps == publishingSteps {
		return s.holdPublish(r)
	}
	w := s.writer()
	r.beginReply(w).Array(0) // the server commands replace the reply
	s.respond(r, w, untimed)
	s.deliverPublished()
	return finished
}

// execInBatch adds a transaction to the shard's lane if it has watched keys, and otherwise to the open batch.
func (s *session) execInBatch(r *request, ls *loopShard) (st step) {
	x := s.newExecution(r, s.watcher)
	r.exec = x
	switch w := x.asWrite(&r.call); {
	case x.watcher != nil:
		if x.permit, st = s.admitWrite(r, ls, &w); st != proceed {
			return st
		}
		ls.enqueueInLane(x)
	case s.multi.flags&(command.Write|command.LongRead) != 0:
		st = s.propose(r, ls, &w)
	case s.unfinished() == 0 && !ls.shard.Leads():
		return s.leaveToLeader(r)
	case s.unfinished() == 0 && s.awaitColdTransaction(r, ls): // it would need a log entry, and Apply would wait for the disk
		return retry
	case r.tooCold:
		return s.failTooCold(r)
	case s.multi.publishes && ls.logsMessages():
		st = s.propose(r, ls, &w)
	case s.unfinished() > 0 && ls.shard.Leads():
		st = s.readBehindCalls(r, ls, w.row, w.args)
	default:
		st = s.addReadToBatch(r, ls, w.row, w.args)
	}
	if !x.usesLane && r.delivery != inSequence {
		return st
	}
	s.closeQueue()
	if x.usesLane || x.serverSteps == blockingSteps {
		s.block(forWork, nil)
	}
	return inFlight
}

// hasWrites reports whether the transaction has a command that may change data.
func (x *execution) hasWrites() bool {
	for i := range x.steps {
		if q := &x.steps[i]; q.isData && q.entry.Row.Flags&command.Write != 0 {
			return true
		}
	}
	return false
}

// hasLocalSteps reports whether the client's node has commands of a forwarded transaction to run.
func (x *execution) hasLocalSteps() bool {
	return x.serverSteps == blockingSteps || slices.ContainsFunc(x.steps, func(q execStep) bool { return !q.isData && !q.forwarded })
}

// asWrite returns the transaction as the write of the call c.
func (x *execution) asWrite(c *call) write {
	return write{call: c, row: command.Exec(), args: x.logged.Args(), fills: x.hasFills}
}

// abortExec discards the transaction and sends the null reply, because a watched key was modified.
func (s *session) abortExec(r *request) step {
	s.discardTransaction()
	w := s.writer()
	w.NullArray()
	r.exec = nil
	return s.respond(r, w, untimed)
}

// partsWriter writes the reply of a transaction and records the offsets, duration and outcome of each data command.
type partsWriter struct {
	*resp.Writer
	x *execution
	// offset in Writer at which the transaction's reply starts
	start     int
	begun     bool          // the transaction has been neither refused nor aborted
	stepIndex int           // index of the step being written, or -1
	stepStart time.Duration // when that step started
}

// beginReply returns a writer that appends the transaction's reply to w.
func (x *execution) beginReply(w *resp.Writer) *partsWriter {
	x.out.Writer, x.out.start, x.out.stepIndex, x.out.stepStart = w, w.Len(), -1, node.Monotonic()
	x.replyLost, x.out.begun = false, false
	return &x.out
}

// Array implements reply.Writer. The reply to a transaction that runs begins with it.
func (p *partsWriter) Array(n int) {
	p.begun = true
	p.Writer.Array(n)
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
	s.result, p.stepStart = takeResult(p.Writer, now-p.stepStart), now
}

// recordDataSteps records the outcomes of the data commands. It returns false if the guard has aborted the transaction.
func (x *execution) recordDataSteps() (ran bool) {
	if !x.dataSteps {
		return true
	}
	if !x.out.begun {
		return false
	}
	s := x.session
	for i := range x.steps {
		if q := &x.steps[i]; q.isData {
			c, o := call{caller: caller{db: q.db}, entry: q.entry}, outcome{result: q.result, args: q.args}
			s.loop.stats[q.entry.ID].Calls++
			s.record(&c, &o, max(q.to-q.from, 0))
		}
	}
	return true
}

// complete records the data commands of a transaction, given their reply, and returns the reply to send. That is empty if
// runServerSteps assembles it.
func (x *execution) complete(reply resp.Reply) resp.Reply {
	s := x.session
	if x.serverSteps == blockingSteps {
		s.unblock()
	}
	switch {
	case !x.recordDataSteps(), x.serverSteps == noServerSteps:
		return reply
	case s.closed:
		x.publishRemaining()
	default:
		x.reply, s.runningExec = reply.Clone(), x
	}
	return resp.Reply{}
}

// completeWithMessages is complete for a transaction with publishingSteps. It assembles the reply in w.
func (x *execution) completeWithMessages(w *resp.Writer, reply resp.Reply) resp.Reply {
	if !x.recordDataSteps() {
		return reply
	}
	x.answerPublishingSteps(w, reply)
	return w.Output()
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
	if step.publishesHere() {
		w := s.writer()
		x.answerPublishingStep(step, w)
		s.writeReplyPart(w.Output())
		s.deliverPublished()
		return
	}
	s.client.lastCommand = step.entry
	r := s.nextRequest()
	*r = request{args: step.args, started: true, announced: true} // it has passed the gate as a part of EXEC
	r.call = call{caller: s.caller(), session: s, entry: step.entry, silent: x.silent || s.client.replyOff}
	if s.origin != nil && repeatsLocalCommand(step.entry) {
		r.tally = talliedElsewhere
	}
	s.countCall(r)
	s.runHandler(r)
}

// writeReplyPart sends a part of the EXEC reply, unless CLIENT REPLY suppresses it.
func (s *session) writeReplyPart(part resp.Reply) {
	if !s.runningExec.silent && !s.client.replyOff {
		s.replies.Send(part)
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
