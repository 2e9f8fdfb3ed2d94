package command

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/value"
)

// scriptRunner runs one script inside a transaction and executes the commands that it calls. It implements script.Host.
type scriptRunner struct {
	tx         *keyspace.Tx
	state      *script.State
	db         int
	firstDB    int // selected when the script started
	mode       keyspace.Mode
	options    ScriptOptions
	generation ScriptOptions  // the newest command generation that the script can call
	limits     *rights.Limits // the user's ACL permissions; nil means unrestricted
	readOnly   bool
	wrote      bool            // the script has called a write command
	published  bool            // the script has published a message
	oneSlot    bool            // in cluster mode, all keys must hash to the same slot
	slot       int             // the slot of the keys so far, or -1
	hasClient  bool            // the client is connected to this node, which therefore writes the output of redis.log
	messages   reply.Publisher // receives published messages; nil on followers
	denials    reply.Denials   // receives ACL denials; may be nil
	calls      reply.Calls     // is notified of each call; may be nil
	callRan    bool            // the most recent call was not rejected
	logs       []logLine
	audience   Audience      // from the log entry; nil if it has none
	budget     script.Budget // from the log entry; zero if it has none
	extraSteps int           // see scriptContext
	reclaims   bool          // see script.Limits
	written    int           // total size of the arguments of write commands, in bytes
	aborted    bool          // the script was aborted because it must run elsewhere
	chance     chance
	trial      *ScriptTrial // set if the script continues past its writes, which change nothing

	// See scripts_look_ahead.go.
	ahead      *lookAhead // nil until the script meets cold data; a fork has that of its parent
	calledArgs int        // of all calls

	// See scripts_yield.go.
	out        reply.Writer // receives the script's reply
	allowance  int
	isFunction bool
	name       string               // the script's hash, or the function's name
	progress   *keyspace.LongScript // as last published, or nil
	inCommand  bool                 // a handler is running, and may hold slices of the front
	admittedAt int                  // the script's steps when it last admitted readers

	verdict verdictState
	held    []heldMessage // see scripts_undo.go
}

// newScriptRunner returns a runner for a script with flags f, and borrows a Lua state for it. The caller must call
// finish.
func newScriptRunner(tx *keyspace.Tx, o scriptContext, f script.Flags, readOnly bool, w reply.Writer) *scriptRunner {
	if f&script.AllowOOM != 0 {
		o.ScriptOptions &^= NoRoom
	}
	r := &scriptRunner{tx: tx, db: tx.DB(), firstDB: tx.DB(), mode: tx.Mode(), limits: o.limits, budget: o.budget, slot: -1, hasClient: hasClient(w)}
	r.options, r.generation = o.split()
	r.generation = min(r.generation, newestGeneration(tx.Level()))
	r.out, r.allowance, r.audience = w, o.allowance, o.audience
	r.extraSteps = o.extraSteps
	if t, ok := w.(*trialWriter); ok {
		r.trial, r.hasClient = t.trial, false
	}
	r.messages, _ = w.(reply.Publisher)
	r.denials, _ = w.(reply.Denials)
	r.calls, _ = w.(reply.Calls)
	r.readOnly = readOnly || f&script.NoWrites != 0
	r.oneSlot = o.ScriptOptions&InCluster != 0 && f&(script.Declared|script.AllowCrossSlot) == script.Declared
	r.state = script.Borrow(r)
	tx.Effort() // reset the cost: earlier work is not charged to the script
	tx.TakeWaits()
	tx.HoldEvents()
	return r
}

// finish returns the Lua state, restores the transaction's mode, and reports whether the caller must reply with err. A
// trial run that ends at a limit never reaches finish, and leaves its Lua state to the garbage collector.
func (r *scriptRunner) finish(err error) (mustReply bool) {
	r.awaitVerdict()
	r.tx.Work(r.state.Steps() / stepsPerCommand)
	r.state.GiveBack()
	if r.wrote && r.isUndone(err) {
		r.tx.DropEvents()
	} else {
		r.tx.ReleaseEvents()
	}
	if r.aborted {
		return false // the transaction records the reason
	}
	r.tx.Again(r.mode, r.tx.DB())
	if r.ahead != nil {
		r.ahead.End(r.tx)
	}
	r.releaseMessages(err)
	switch {
	case r.endInApply(err):
		return false
	case err != nil && r.mode == keyspace.Reading:
		r.tx.GiveUp()
		return false
	case errors.Is(err, script.ErrElsewhere):
		return false
	}
	for _, l := range r.logs {
		r.tx.Log(l.level, l.message)
	}
	return err != nil
}

// abortToRerun stops the script so that it can run again on a worker or through the log.
func (r *scriptRunner) abortToRerun() {
	r.aborted = true
	r.state.Stop(script.ErrElsewhere)
}

// A call costs stepsPerCall steps, plus one step for every bytesPerStep bytes of its arguments and of the values that
// it reads or writes.
const (
	stepsPerCall = 30
	bytesPerStep = 64
)

// retainedOverhead is the memory in bytes, besides its text, of a message or log line that is held until the script
// ends.
const retainedOverhead = 128

// Call implements script.Host.
func (r *scriptRunner) Call(args [][]byte, to reply.Writer) {
	if r.calls == nil {
		r.call(args, to)
		return
	}
	r.callRan = false
	r.calls.Calling(r.db)
	if r.state.Catches() {
		r.calls.Catching()
	}
	r.call(args, to)
	if original, ok := r.resolveRenamed(args); ok {
		args = original
	}
	r.calls.Called(r.db, args, r.callRan, r.state.Failure())
}

// argumentBytes returns the total size of a command's arguments.
func argumentBytes(args [][]byte) (size int) {
	for _, a := range args {
		size += len(a)
	}
	return size
}

// spendSteps charges the script's budget.
func (r *scriptRunner) spendSteps(steps int) { r.state.Spend(steps, 0) }

// call checks and runs one command for the script, writes its reply to to, and charges the script's budget.
func (r *scriptRunner) call(args [][]byte, to reply.Writer) {
	size := argumentBytes(args)
	r.state.Spend(stepsPerCall+size/bytesPerStep, 0)
	if !r.reclaims {
		r.state.Spend(0, size)
	}
	args, ok := r.resolveRenamed(args)
	if !ok {
		to.Error(errUnknownInScript)
		return
	}
	cmd := r.findCommand(args)
	if cmd == nil {
		r.callBuiltin(args, to)
		return
	}
	if errMsg := r.checkCall(cmd, args); errMsg != "" {
		to.Error(errMsg)
		return
	}
	if r.trial != nil {
		r.beforeTrialCall(cmd, args)
	}
	r.tx.Again(r.mode, r.db)
	if r.trial == nil {
		r.maybeLookAhead(cmd, args)
	}
	r.tx.SetCalled()
	if cmd.Flags&Write == 0 {
		r.tx.SetOnlyReads()
	}
	if r.trial == nil && r.mode == keyspace.Trying && cmd.Flags&Write != 0 {
		r.probeCall(cmd, args)
		r.abortToRerun() // unlike the panic of the write itself, this returns the Lua state to its pool
	}
	if r.trial != nil && cmd.Flags&(Write|LongRead) != 0 {
		r.wrote = r.wrote || cmd.Flags&Write != 0
		r.inCommand = true
		r.tryCall(cmd, args, to)
		r.inCommand = false
		return
	}
	if cmd.Flags&Write != 0 {
		r.beginWrite(size)
	}
	if r.mode == keyspace.Reading && cmd.Flags&LongRead != 0 {
		r.tx.GiveUp()
		r.abortToRerun()
	}
	if r.tx.ReportsDue() && cmd.mayHideExpiredKeys() {
		r.tx.SetWouldChange()
		r.abortToRerun()
	}
	// past this cost, Spend stops the script, so it never sees a truncated reply
	r.tx.SetPatience((r.state.Left().Steps + 1) * bytesPerStep)
	if r.trial != nil {
		to = r.beginTrialRead(to)
	}
	r.callRan, r.inCommand = true, true
	cmd.runNested(r.tx, args, to, r.options&MayDrain != 0)
	r.inCommand = false
	if r.tx.TriesWrites() {
		r.state.Release()
	}
	cmd.reportLookups(r.tx, r.out)
	if r.mode == keyspace.Reading && (r.tx.Cold() || r.tx.Due() || r.tx.WouldChange()) {
		r.abortToRerun()
	}
	if r.tx.Due() && r.tx.ReportsDue() {
		r.abortToRerun()
	}
	r.state.Spend(r.tx.Effort()/bytesPerStep, 0)
	if r.progress != nil {
		r.afterLongCall()
	}
}

// afterLongCall admits readers after a call of a long script inside Apply, and checks its verdict. The polls of a loop may all
// fall within its commands, where neither is possible.
func (r *scriptRunner) afterLongCall() {
	if r.state.Steps()-r.admittedAt >= admitSteps {
		r.admitReaders()
	}
	if err := r.checkVerdict(); err != nil {
		r.state.Stop(err)
	}
}

// mayHideExpiredKeys reports whether a read omits keys that have expired by the local clock, without reporting them as due.
func (c *Command) mayHideExpiredKeys() bool { return len(c.Keys) == 0 && c.Flags&ReadOnly != 0 }

// beginWrite is called before a write command, whose arguments have the given size. Outside the log, it aborts the script unless
// the transaction tries writes.
func (r *scriptRunner) beginWrite(size int) {
	isLogged := r.mode != keyspace.Reading && r.mode != keyspace.Detached
	if !isLogged && !r.tx.TriesWrites() {
		r.tx.SetWouldChange()
		r.abortToRerun()
	}
	r.chargeWrite(size)
	if isLogged && !r.wrote {
		r.state.AddSteps(r.extraSteps)
	}
	r.wrote = true
	r.state.Hold() // a tried write runs within Tx.Guard, which would take an abort for a bug
}

const (
	errWriteInReadOnlyScript = "ERR Write commands are not allowed from read-only scripts."
	errNonLocalKey           = "ERR Script attempted to access a non local key in a cluster node"
	errNotFromScript         = "ERR This Redis command is not allowed from script"
	errUnknownInScript       = "ERR Unknown Redis command called from script"
	errArityInScript         = "ERR Wrong number of args calling Redis command from script"
	errFrozenInScript        = "TRYAGAIN A slot is being handed over: no script may change a whole database until then"
)

// checkCall returns the error that prevents the script from running a command, or "". It checks the arity, whether
// scripts may call the command, the user's permissions, and then checkState, checkClaims and checkCoverage.
func (r *scriptRunner) checkCall(cmd *Command, args [][]byte) string {
	switch {
	case !cmd.ArityOK(len(args)) || cmd.Do == nil:
		return errArityInScript
	case cmd.Flags&NoScript != 0 && !(cmd.blockSpec != nil && r.tx.Level() >= 2) || cmd.Has(dependsOnNode):
		return errNotFromScript
	}
	if r.limits != nil {
		if errMsg := r.checkPermissions(cmd, args); errMsg != "" {
			return errMsg
		}
	}
	if errMsg := r.checkState(cmd, args); errMsg != "" {
		return errMsg
	}
	if errMsg := r.checkClaims(cmd, args); errMsg != "" {
		return errMsg
	}
	return r.checkCoverage(cmd, args)
}

// checkState returns the error that prevents a command in the current state, or "": a write in a read-only script, a
// frozen slot, an exhausted resource, or a cluster restriction.
func (r *scriptRunner) checkState(cmd *Command, args [][]byte) string {
	switch {
	case r.readOnly && cmd.Flags&Write != 0:
		return errWriteInReadOnlyScript
	case cmd.Flags&TouchesAll != 0 && r.tx.Freezes() && (!cmd.StaysInDatabase() || r.tx.Ownership().Of(r.db).Any(keyspace.Frozen)):
		return errFrozenInScript
	case cmd.Flags&DenyOOM != 0 && r.tx.NumbersUsedUp():
		return NumbersUsedUp
	case r.options == 0 && r.tx.OwnsAll():
		return ""
	case !r.wrote && cmd.Flags&Write != 0 && r.options&NoSaving != 0:
		return Misconf
	}
	if errMsg := r.spaceRefusal(cmd, args); errMsg != "" {
		return errMsg
	}
	if r.options&InCluster != 0 {
		if errMsg := DeniedInCluster(cmd, args); errMsg != "" {
			return errMsg
		}
	}
	return r.checkSlots(cmd, args)
}

// checkSlots returns an error if a key of the command is not in this shard, or is in a second slot when the script is
// restricted to one. Otherwise it returns "". The keys need not have been declared.
func (r *scriptRunner) checkSlots(cmd *Command, args [][]byte) string {
	at, err := cmd.KeyPositions(args, nil)
	if err != nil {
		return "" // the handler reports the error
	}
	o := r.tx.Ownership()
	isPlaced := r.options&InCluster == 0 && (o.ByDatabase() || r.options&SeveralShards != 0)
	isWhole := o.Of(r.db) == nil && o.Of(r.firstDB) == nil
	for _, i := range at {
		slot := int(keyspace.Slot(args[i]))
		switch owned := r.tx.OwnsIn(r.db, args[i]); {
		case !isPlaced:
			if !owned {
				return errNonLocalKey
			}
		case isWhole:
		case r.db != r.firstDB:
			return CrossShard(r.firstDB, r.db)
		case !owned || slot != r.slot: // also if the shard has the key, so that a later migration breaks nothing new
			return SpreadError("a script can use only keys in the slot of its declared keys", r.db)
		case cmd.Has(readsPatterns) && DeniedInCluster(cmd, args) != "":
			return SpreadError("a command can use only the keys that it names", r.db)
		}
		if r.oneSlot && r.slot >= 0 && r.slot != slot {
			return "ERR Script attempted to access keys that do not hash to the same slot"
		}
		r.slot = slot
	}
	return ""
}

// builtinCommands maps the server commands that scripts may call to their arities. The runner implements them itself,
// and rejects all other server commands.
var builtinCommands = map[string]int{"PING": -1, "ECHO": 2, "SELECT": 2, "TIME": 1, "PUBLISH": 3, "SPUBLISH": 3, "PUBSUB": -2, "WAIT": 3, "WAITAOF": 4}

// serverDescriptor returns a descriptor of a server command that suffices for permission checks.
func serverDescriptor(name string, arity int) Command {
	cmd := Command{Name: name, Arity: arity}
	if name == "SELECT" {
		cmd.Traits = SelectsDatabase
	}
	return cmd
}

// builtinDescriptor returns the descriptor of one of builtinCommands.
func builtinDescriptor(name []byte) (_ Command, ok bool) {
	for known, arity := range builtinCommands {
		if isWord(name, known) {
			return serverDescriptor(known, arity), true
		}
	}
	return Command{}, false
}

// callBuiltin handles a call of a command that is not in the command table. It checks and runs one of builtinCommands,
// or writes an error.
func (r *scriptRunner) callBuiltin(args [][]byte, to reply.Writer) {
	cmd, ok := builtinDescriptor(args[0])
	if strings.HasPrefix(cmd.Name, "WAIT") && r.tx.Level() < levelScriptsMayWait || cmd.Name == "PUBSUB" && r.audience == nil {
		ok = false
	}
	errMsg := ""
	switch {
	case !ok && isServerCommand(args[0]):
		errMsg = errNotFromScript
	case !ok:
		errMsg = errUnknownInScript
	case !cmd.ArityOK(len(args)):
		errMsg = errArityInScript
	case r.limits != nil:
		errMsg = r.checkPermissions(&cmd, args)
	}
	if errMsg != "" {
		to.Error(errMsg)
		return
	}
	r.callRan = true
	r.runBuiltin(cmd.Name, args, to)
}

// resolveRenamed undoes rename-command: it returns args with the command's original name. ok is false if no command has
// the given name any more. Scripts in entries of level 1 use the original names.
func (r *scriptRunner) resolveRenamed(args [][]byte) (_ [][]byte, ok bool) {
	if r.tx.Level() < 2 {
		return args, true
	}
	return originalCall(r.limits, args)
}

// originalCall is resolveRenamed for the given limits, which may be nil.
func originalCall(limits *rights.Limits, args [][]byte) (_ [][]byte, ok bool) {
	if limits == nil {
		return args, true
	}
	name, ok := limits.Original(args[0])
	if ok && len(name) > 0 && &name[0] != &args[0][0] {
		args = append([][]byte{name}, args[1:]...)
	}
	return args, ok
}

// runBuiltin runs one of builtinCommands, whose arity and permissions have been checked.
func (r *scriptRunner) runBuiltin(name string, args [][]byte, to reply.Writer) {
	switch name {
	case "PUBLISH", "SPUBLISH":
		r.publish(name == "SPUBLISH", args, to)
	case "PUBSUB":
		r.audience.replyPubSub(args, r.limits != nil && r.limits.Bound(), r.spendSteps, to)
	case "SELECT":
		if r.options&InCluster != 0 {
			to.Error("ERR SELECT is not allowed in cluster mode")
			return
		}
		if db, ok := dbArg(args, 1, to); ok {
			r.db = db
			to.Simple(reply.OK)
		}
	default:
		r.chance.readClock = r.chance.readClock || name == "TIME"
		replyStateless(name, args, r.tx.Date(r.tx.Now()), to)
	}
}

// replyStateless runs one of those builtinCommands that depend only on their arguments and the time.
func replyStateless(name string, args [][]byte, now int64, to reply.Writer) {
	switch name {
	case "PING":
		switch len(args) {
		case 1:
			to.Simple("PONG")
		case 2:
			to.Bulk(args[1])
		default:
			to.Error("ERR wrong number of arguments for 'ping' command")
		}
	case "ECHO":
		to.Bulk(args[1])
	case "TIME":
		to.Array(2)
		to.BulkString(strconv.FormatInt(now/1000, 10))
		to.BulkString(strconv.FormatInt(now%1000*1000, 10))
	case "WAIT", "WAITAOF":
		replyWait(args, now, to)
	}
}

// replyWait implements WAIT and WAITAOF. A script cannot block, and all replicas must see the same reply, so every
// count is 0.
func replyWait(args [][]byte, now int64, to reply.Writer) {
	counts := args[1 : len(args)-1]
	for i, arg := range counts {
		n, ok := value.ParseInt(arg)
		switch {
		case len(counts) == 2 && i == 1 && (!ok || n < 0):
			to.Error("ERR value is out of range, must be positive")
			return
		case !ok:
			to.Error(reply.NotInteger)
			return
		case len(counts) == 2 && i == 0 && n != 0 && n != 1:
			to.Error("ERR value is out of range, value must between 0 and 1")
			return
		}
	}
	switch timeout, ok := value.ParseInt(args[len(args)-1]); {
	case !ok:
		to.Error("ERR timeout is not an integer or out of range")
	case timeout < 0:
		to.Error("ERR timeout is negative")
	case timeout > math.MaxInt64-now:
		to.Error("ERR timeout is out of range")
	case len(counts) == 1:
		to.Int(0)
	default:
		to.Array(2)
		to.Int(0)
		to.Int(0)
	}
}

// publish implements PUBLISH and, if shard is set, SPUBLISH. The node that replies to the script's client delivers the
// message after the entry is applied. The number of receivers comes from the entry's Audience, and is 0 without
// one. Like a write, publishing sends the script through the log, so that it runs only once.
func (r *scriptRunner) publish(shard bool, args [][]byte, to reply.Writer) {
	switch {
	case r.readOnly:
		to.Error(errWriteInReadOnlyScript)
		return
	case shard && r.options&InCluster != 0 && !r.tx.Owns(args[1]):
		to.Error(errNonLocalKey)
		return
	case r.mode == keyspace.Reading || r.mode == keyspace.Detached:
		r.tx.SetWouldChange()
		r.abortToRerun()
	}
	if r.reclaims {
		r.state.Retain(retainedOverhead + len(args[1]) + len(args[2]))
	}
	var receivers int64
	if len(r.audience) > 0 {
		receivers = r.audience.receivers(shard, args[1], r.spendSteps)
	}
	r.published = true
	r.sendMessage(shard, args[1], args[2])
	to.Int(receivers)
}

// logLine is a message passed to redis.log. Messages are held until the script ends, because an aborted script runs
// again from the start.
type logLine struct {
	level   int
	message string
}

// hasClient reports whether w writes the reply on the node that runs the client's command. Other replicas discard the reply, or
// keep it in a writer with the method Shadows.
func hasClient(w reply.Writer) bool {
	_, shadows := w.(interface{ Shadows() })
	return w != reply.Discard && !shadows
}

// Log implements script.Host.
func (r *scriptRunner) Log(level int, message string) {
	r.state.Spend(stepsPerCall+len(message)/bytesPerStep, 0)
	if r.state.Retain(len(message)); r.reclaims {
		r.state.Retain(retainedOverhead)
	}
	if r.hasClient {
		r.logs = append(r.logs, logLine{level, message})
	}
}

// Allows implements script.Host.
func (r *scriptRunner) Allows(args [][]byte) (allowed, exists bool) {
	args, ok := r.resolveRenamed(args)
	if !ok {
		return false, false
	}
	cmd := Lookup(args[0])
	exists = r.canSee(cmd) || isServerCommand(args[0])
	if !exists || r.limits == nil {
		return exists, exists
	}
	switch {
	case !r.canSee(cmd):
		cmd = new(serverDescriptor(strings.ToUpper(string(args[0])), 0))
	case len(cmd.Sub) > 0 && len(args) > 1 && r.canSee(cmd.Subcommand(args[1])):
		cmd = cmd.Subcommand(args[1])
	}
	denied, _ := r.evaluateACL(cmd, args)
	return denied == rights.Allowed, true
}

// serverCommands lists the commands that the server implements outside the engine. The list need not be exact: it only
// selects between the errors "not allowed from script" and "unknown command".
var serverCommands = []string{
	"ACL", "ASKING", "AUTH", "BGREWRITEAOF", "BGSAVE", "CLIENT", "CLUSTER", "COMMAND", "CONFIG", "DEBUG", "DISCARD", "ECHO", "EXEC",
	"FAILOVER", "FCALL", "FCALL_RO", "FUNCTION", "HELLO", "INFO", "LASTSAVE", "LATENCY", "LOLWUT", "MIGRATE", "MODULE", "MONITOR", "MULTI",
	"PING", "PSUBSCRIBE", "PSYNC", "PUBLISH", "PUBSUB", "PUNSUBSCRIBE", "QUIT", "READONLY", "READWRITE", "REPLCONF", "REPLICAOF", "RESET", "ROLE",
	"SAVE", "SCRIPT", "SELECT", "SHUTDOWN", "SLAVEOF", "SLOWLOG", "SPUBLISH", "SSUBSCRIBE", "SUBSCRIBE", "SUNSUBSCRIBE", "SYNC", "TIME",
	"UNSUBSCRIBE", "UNWATCH", "WAIT", "WAITAOF", "WATCH",
}

func isServerCommand(name []byte) bool {
	for _, known := range serverCommands {
		if isWord(name, known) {
			return true
		}
	}
	return false
}
