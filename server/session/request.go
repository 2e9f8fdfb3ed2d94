package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/tracking"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
	"github.com/larder-db/larder/server/session/internal/tickets"
)

// caller is the state of a client on which the result of a command depends. Every executor gets it, on any node.
type caller struct {
	db   int
	user *acl.User
	callerFlags
}

// callerFlags is a struct of its own, because the compiler keeps only those of up to four fields in registers.
type callerFlags struct {
	resp3, noTouch, importer bool
	worker                   bool // see database_draining.go
}

// callerIn returns the caller of a write that the server proposes in a database.
func callerIn(db int, importer bool) caller {
	return caller{db: db, callerFlags: callerFlags{importer: importer}}
}

// caller returns the client's current state.
func (s *session) caller() caller {
	flags := callerFlags{s.resp3, s.client.NoTouch, s.client.isImporter(!s.duties.Admits, s.host.Config), s.identity.IsWorker()}
	return caller{s.db, s.identity.User(), flags}
}

// engineCall returns the engine's description of a command of the caller.
func (c *caller) engineCall(desc *command.Command, args [][]byte) (described engine.Call) {
	c.setEngineCall(&described, desc, args)
	return described
}

func (c *caller) setEngineCall(to *engine.Call, desc *command.Command, args [][]byte) {
	to.Descriptor, to.DB, to.Args = desc, c.db, args
	to.Importer, to.NoTouch = c.importer, c.noTouch && !desc.Has(command.AlwaysTouches)
}

// call is the part of a request that finish needs. A batch or the link to the leader holds a copy, so that the session can
// continue with its next request.
type call struct {
	caller
	session   *session
	entry     *Entry                // the command or subcommand; nil if the name is unknown
	exec      *execution            // the transaction that it executes, or nil
	reads     *tracking.ScriptReads // tracks the keys that its scripts read in a batch, or nil
	probe     *traffic.Probe        // examines the calls of its scripts, or nil
	stale     *tracking.Stale       // the cached keys that it may change, or nil
	ticket    *tickets.Ticket       // see redelivery.go; may be nil
	stream    *origin.Stream        // the stream of a forwarded call that a ledger traces, or nil
	streamSeq uint64                // position in stream
	messageID uint64                // of the first message that it publishes, or 0; see forward_tags.go
	seq       uint64                // position among the session's calls, if delivery is inSequence
	seed      uint64                // see engine.Call.Seed
	slot      int                   // hash slot of its keys, or noSlot
	delivery  delivery
	status    auditStatus
	silent    bool // the reply is suppressed by CLIENT REPLY
	finished  bool
	witnessed bool // the witness of stream can run it; see forward_receipts.go
	readOnly  bool // it is a transaction without writes
	wasCold   bool // it has waited for the disk
	tally     stats.Tally
}

// engineCall is caller.engineCall with the request's seed.
func (c *call) engineCall(desc *command.Command, args [][]byte) (seeded engine.Call) {
	c.setEngineCall(&seeded, desc, args)
	return seeded
}

// setEngineCall is engineCall without a copy of the result; see "Copies of structs" in DESIGN.md.
func (c *call) setEngineCall(to *engine.Call, desc *command.Command, args [][]byte) {
	c.caller.setEngineCall(to, desc, args)
	to.Seed = c.seed
}

// delivery determines the position of a reply in the client's output.
type delivery uint8

const (
	afterCalls delivery = iota // after the replies to all unfinished calls
	inSequence                 // at call.seq
	atOnce                     // it has already waited for its position
)

// auditStatus is the outcome of a request as the audit log reports it.
type auditStatus uint8

const (
	underWay auditStatus = iota
	succeeded
	failed
	refused // it was rejected before it ran
	queued
)

var statusNames = [...]string{underWay: "under way", succeeded: "done", failed: "failed", refused: "refused", queued: "queued"}

// request is a command from its arrival until it has finished or become a call. It survives retries.
type request struct {
	call
	args    [][]byte        // in the parser's buffer, unless ownsArgs is set
	sent    *parsedCommand  // the command as the client sent it, if start has rewritten it
	program *script.Program // the script that it runs, once that is known
	part    *partHeader     // set if another node has split it off a command
	begun   time.Duration   // when its execution began, if it ends with wait.reply

	started, announced bool // see start.go
	ownsArgs           bool
	caching            bool          // CLIENT CACHING applies to it
	onFollower         bool          // the attempt is a linearizable read on a follower
	unconfirmed        bool          // see expectsElement
	verdict            reads.Verdict // by which the attempt has passed admitRead
	retries
}

// writeTries records the waits after which a write has restarted. Each happens at most once.
type writeTries struct {
	checkedStore bool // its keys were read from a damaged store
	preloaded    bool
}

// retries holds the findings of a request's earlier attempts, and limits the further ones.
type retries struct {
	plan          readplan.Read // of a read
	write         writeTries
	slotDeadline  time.Time // for all slot waits together
	scriptRoute   scriptRoute
	guess         guess                   // see write_unchanged.go
	presumed      *readplan.ChangeHistory // set if no dry run has confirmed the guess
	stepsToWrite  int64                   // steps that the script took on a worker before it attempted a write
	awaitedGrowth bool                    // the write has had its share, and then waited for memory
	countedIn     *loopShard              // whose request rate includes the request, or nil
	awaitedRelay  bool                    // CLIENT TRACKING has waited for the relay of changes
	needsWorker   bool                    // it will run on a worker, and so on a later state than it is admitted for
	needsLeader   bool                    // a replica could not answer it
	fetchedScript bool                    // see fetchScript
	foundNothing  bool                    // the blocking command has found nothing in a batch, and now waits
	yielded       bool                    // the script has yielded in a batch, and continues on a worker
}

// step is the result of a stage for one attempt at a request.
type step uint8

const (
	proceed  step = iota // the next stage continues the attempt
	retry                // the request is attempted again once the session's wait or its unfinished calls have ended
	inFlight             // a worker, a batch, the leader or a wait will finish or requeue the request
	finished
)

// attempt takes the session's request through the stages, as far as it gets now.
func (s *session) attempt() step {
	r, st := &s.req, proceed
	s.loop.keyIndexes.Invalidate()
	s.flow.UseTurn(s.loop.iteration)
	r.caller, r.exec, r.onFollower, r.verdict = s.caller(), nil, false, reads.Refused
	if !r.started {
		st = s.start(r)
	}
	e, args := r.entry, r.args
	if r.sent != nil {
		e, args = r.sent.entry, r.sent.args
	}
	if st == proceed {
		st = s.admit(r, e, args)
	}
	if st == proceed {
		st = s.run(r)
		s.home.shard = nil
	}
	invariants.Check(st != proceed && (st == finished) == r.finished, "the result of an attempt contradicts its request")
	if st == retry {
		s.requeue()
	} else if !r.announced {
		s.announce(r, e, args)
	}
	if r.exec != nil && (r.finished || r.exec.forwarded) {
		r.recycleExecution()
	}
	return st
}

// nextRequest returns the memory for the session's next request, which the caller overwrites.
func (s *session) nextRequest() *request {
	invariants.Check(!s.req.started || s.req.finished || s.req.delivery != afterCalls, "a request has not finished")
	return &s.req
}

// requeue makes the session attempt its request again before any other.
func (s *session) requeue() {
	s.req.keepArgs()
	s.pendingCommands = slices.Insert(s.pendingCommands, 0, &s.req)
}

// keepArgs makes the arguments outlive the attempt.
func (r *request) keepArgs() {
	if !r.ownsArgs {
		r.args, r.ownsArgs = resp.CloneArgs(r.args), true
	}
}

// dropArgs keeps an idle session from holding the memory of its last request, which has finished.
func (r *request) dropArgs() { r.args, r.sent, r.program, r.exec = nil, nil, nil, nil }

// issue turns a request into the session's next unfinished call. The caller stores a copy of the result.
func (s *session) issue(r *request) *call {
	r.delivery, r.seq, r.reads = inSequence, s.replies.Issue(), s.tracking.ScriptReads()
	s.needsNewProof, s.onlyReads = true, false
	return &r.call
}

// isExec reports whether the call is an EXEC.
func (c *call) isExec() bool { return c.entry != nil && c.entry.Descriptor.Name == execName }

// trace calls Host.Trace.
func (h *Host) trace(event string) {
	if lock.Checked && h.Trace != nil {
		h.Trace(event)
	}
}
