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

// runner runs scripts, one at a time, each inside the transaction of its entry. It implements script.Host.
type runner struct {
	tx        *keyspace.Tx
	state     *script.State
	db        int
	mode      keyspace.Mode
	options   ScriptOptions
	sees      ScriptOptions  // the generation of the latest commands that it knows
	limits    *rights.Limits // what its user may do; nil: everything
	readOnly  bool
	wrote     bool            // from then on nothing is refused for want of room: the script could not stop halfway
	published bool            // it has published something
	oneSlot   bool            // where slots decide, all its keys have to be of one
	slot      int             // of its keys so far; -1: there are none
	hasClient bool            // the client is at this node: the texts of redis.log are logged here
	messages  reply.Publisher // takes what is published; nil: nobody does, as on followers
	denials   reply.Denials   // takes what the user was not allowed; nil: nobody does
	calls     reply.Calls     // is told of each call; nil: nobody is
	ran       bool            // the latest call was not refused
	logs      []logged
	budget    script.Budget // from the entry; zero: it has none
	reclaims  bool          // see script.Limits
	written   int           // bytes of the arguments of write commands
	left      bool          // the script is over, since it has to run somewhere else
}

func newRunner(tx *keyspace.Tx, o scriptSetting, f script.Flags, readOnly bool, w reply.Writer) *runner {
	if f&script.AllowOOM != 0 {
		o.ScriptOptions &^= NoRoom
	}
	r := &runner{tx: tx, db: tx.DB(), mode: tx.Mode(), limits: o.limits, budget: o.budget, slot: -1, hasClient: w != reply.Discard}
	if r.options, r.sees = o.split(); tx.Level() < laterCommands {
		r.sees = min(r.sees, firstLater-1)
	} else if tx.Level() < exactModules {
		r.sees = min(r.sees, firstLater)
	}
	r.messages, _ = w.(reply.Publisher)
	r.denials, _ = w.(reply.Denials)
	r.calls, _ = w.(reply.Calls)
	r.readOnly = readOnly || f&script.NoWrites != 0
	r.oneSlot = o.ScriptOptions&InCluster != 0 && f&(script.Declared|script.AllowCrossSlot) == script.Declared
	r.state = script.Borrow(r)
	tx.Effort() // what came before is not the script's
	return r
}

// end leaves the transaction as it was, and says whether err is to be told. A trial that ends at its first change does not come here, and
// leaves its State to the garbage collector.
func (r *runner) end(err error) (tell bool) {
	r.tx.Work(r.state.Steps() / stepsPerCommand)
	r.state.GiveBack()
	if r.left {
		return false // the transaction says why
	}
	r.tx.Again(r.mode, r.tx.DB())
	switch {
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

func (r *runner) leave() {
	r.left = true
	r.state.Stop(script.ErrElsewhere)
}

// The cost of a call for a script, in steps. Bytes are those of arguments, and of values that were looked at or written.
const (
	stepsPerCall = 30
	bytesPerStep = 64
)

// retainedOverhead is the memory of a message or log line that waits for the end of its script, besides its text, in bytes.
const retainedOverhead = 128

// Call implements script.Host.
func (r *runner) Call(args [][]byte, to reply.Writer) {
	if r.calls == nil {
		r.call(args, to)
		return
	}
	r.ran = false
	r.calls.Calling()
	r.call(args, to)
	if original, ok := r.originally(args); ok {
		args = original
	}
	r.calls.Called(r.db, args, r.ran, r.state.Failure())
}

func (r *runner) call(args [][]byte, to reply.Writer) {
	size := 0
	for _, a := range args {
		size += len(a)
	}
	r.state.Spend(stepsPerCall+size/bytesPerStep, 0)
	if !r.reclaims {
		r.state.Spend(0, size)
	}
	args, ok := r.originally(args)
	if !ok {
		to.Error(unknownInScript)
		return
	}
	row := r.find(args)
	if row == nil {
		r.callOwn(args, to)
		return
	}
	if why := r.refusesAll(row, args); why != "" {
		to.Error(why)
		return
	}
	r.tx.Again(r.mode, r.db)
	r.tx.SetCalled()
	if row.Flags&Write != 0 {
		if r.mode == keyspace.Reading || r.mode == keyspace.Detached {
			r.tx.SetWouldChange()
			r.leave()
		}
		r.chargeWrite(size)
		r.wrote = true
		r.state.Hold()
	}
	if r.mode == keyspace.Reading && row.Flags&LongRead != 0 {
		r.tx.GiveUp()
		r.leave()
	}
	r.tx.SetPatience((r.state.Left().Steps + 1) * bytesPerStep) // beyond that, Spend ends the script: it never sees a reply that is cut off
	r.ran = true
	row.Run(r.tx, args, to)
	if r.mode == keyspace.Reading && (r.tx.Cold() || r.tx.Due()) {
		r.leave()
	}
	r.state.Spend(r.tx.Effort()/bytesPerStep, 0)
}

const (
	writesReadOnly      = "ERR Write commands are not allowed from read-only scripts."
	notLocal            = "ERR Script attempted to access a non local key in a cluster node"
	notFromScript       = "ERR This Redis command is not allowed from script"
	unknownInScript     = "ERR Unknown Redis command called from script"
	wrongNumberInScript = "ERR Wrong number of args calling Redis command from script"
	frozenInScript      = "TRYAGAIN A slot is being handed over: no script may change a whole database until then"
)

// refusesAll says why no script of the user may run a command, or why this one may not now, or "".
func (r *runner) refusesAll(row *Command, args [][]byte) string {
	switch {
	case !row.ArityOK(len(args)) || row.Do == nil:
		return wrongNumberInScript
	case row.Flags&NoScript != 0 && !(row.blocks != nil && r.tx.Level() >= 2) || dependsOnNode(row):
		return notFromScript
	}
	if r.limits != nil {
		if why := r.denied(row, args); why != "" {
			return why
		}
	}
	return r.refuses(row, args)
}

// refuses says why the script may not run a command now, or "".
func (r *runner) refuses(row *Command, args [][]byte) string {
	switch {
	case r.readOnly && row.Flags&Write != 0:
		return writesReadOnly
	case row.Flags&TouchesAll != 0 && r.tx.Freezes():
		return frozenInScript
	case row.Flags&DenyOOM != 0 && r.tx.NumbersUsedUp():
		return NumbersUsedUp
	case r.options == 0 && r.tx.OwnsAll():
		return ""
	case !r.wrote && row.Flags&Write != 0 && r.options&NoSaving != 0:
		return Misconf
	case !r.wrote && row.Flags&DenyOOM != 0 && r.options&NoRoom != 0:
		if r.options&NoDisk != 0 && r.tx.Level() >= namedDiskLimit {
			return OutOfDisk
		}
		return OutOfMemory
	}
	if r.options&InCluster != 0 {
		if why := DeniedInCluster(row, args); why != "" {
			return why
		}
	}
	return r.wrongSlot(row, args)
}

// dependsOnNode says that replicas may answer differently: what they have in memory, and when, is their own.
func dependsOnNode(row *Command) bool { return row.Name == "FREQ" || row.Name == "IDLETIME" }

// wrongSlot says why the script may not use the keys of a command, declared or not.
func (r *runner) wrongSlot(row *Command, args [][]byte) string {
	at, err := row.KeyPositions(args, nil)
	if err != nil {
		return "" // the handler says what is wrong
	}
	for _, i := range at {
		if !r.tx.Owns(args[i]) {
			return notLocal
		}
		slot := int(keyspace.Slot(args[i]))
		if r.oneSlot && r.slot >= 0 && r.slot != slot {
			return "ERR Script attempted to access keys that do not hash to the same slot"
		}
		r.slot = slot
	}
	return ""
}

// ownCommands are those that are not about keys and that scripts may call, with their arities. Others of the server's are refused.
var ownCommands = map[string]int{"PING": -1, "ECHO": 2, "SELECT": 2, "TIME": 1, "PUBLISH": 3, "SPUBLISH": 3, "WAIT": 3, "WAITAOF": 4}

// callOwn runs a command that is not about keys.
func (r *runner) callOwn(args [][]byte, to reply.Writer) {
	for name, arity := range ownCommands {
		if !isWord(args[0], name) || strings.HasPrefix(name, "WAIT") && r.tx.Level() < scriptsMayWait {
			continue
		}
		row := Command{Name: name, Arity: arity}
		if !row.ArityOK(len(args)) {
			to.Error(wrongNumberInScript)
			return
		}
		if r.limits != nil {
			if why := r.denied(&row, args); why != "" {
				to.Error(why)
				return
			}
		}
		r.ran = true
		r.answerOwn(name, args, to)
		return
	}
	if isServerCommand(args[0]) {
		to.Error(notFromScript)
		return
	}
	to.Error(unknownInScript)
}

// originally is a command under the name that it has where nobody renamed it; ok is false if rename-command has left none. Entries of level 1
// have the original names.
func (r *runner) originally(args [][]byte) (_ [][]byte, ok bool) {
	if r.limits == nil || r.tx.Level() < 2 {
		return args, true
	}
	name, ok := r.limits.Original(args[0])
	if ok && len(name) > 0 && &name[0] != &args[0][0] {
		args = append([][]byte{name}, args[1:]...)
	}
	return args, ok
}

func (r *runner) answerOwn(name string, args [][]byte, to reply.Writer) {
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
		now := r.tx.Now()
		to.Array(2)
		to.BulkString(strconv.FormatInt(now/1000, 10))
		to.BulkString(strconv.FormatInt(now%1000*1000, 10))
	case "PUBLISH", "SPUBLISH":
		r.publish(name == "SPUBLISH", args, to)
	case "WAIT", "WAITAOF":
		answerWait(args, r.tx.Now(), to)
	case "SELECT":
		if r.options&InCluster != 0 {
			to.Error("ERR SELECT is not allowed in cluster mode")
			return
		}
		if db, ok := dbArg(args, 1, to); ok {
			r.db = db
			to.Simple(reply.OK)
		}
	}
}

// answerWait runs WAIT and WAITAOF. A script cannot block, and all replicas must see the same reply, so every count is 0.
func answerWait(args [][]byte, now int64, to reply.Writer) {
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

// publish runs PUBLISH and SPUBLISH. The node that answers the script's client sends the message when the entry is done. How many get it is
// that node's to know, and the script is told 0 everywhere: replicas must not differ. A script that publishes goes by way of the log, as
// one that writes, so that it runs once.
func (r *runner) publish(shard bool, args [][]byte, to reply.Writer) {
	switch {
	case r.readOnly:
		to.Error(writesReadOnly)
		return
	case shard && r.options&InCluster != 0 && !r.tx.Owns(args[1]):
		to.Error(notLocal)
		return
	case r.mode == keyspace.Reading || r.mode == keyspace.Detached:
		r.tx.SetWouldChange()
		r.leave()
	}
	if r.reclaims {
		r.state.Retain(retainedOverhead + len(args[1]) + len(args[2]))
	}
	r.published = true
	if r.messages != nil {
		r.messages.Publish(shard, args[1], args[2])
	}
	to.Int(0)
}

// logged is what a script has given to redis.log. It is logged at its end: a script that leaves begins anew.
type logged struct {
	level   int
	message string
}

// Log implements script.Host.
func (r *runner) Log(level int, message string) {
	r.state.Spend(stepsPerCall+len(message)/bytesPerStep, 0)
	if r.state.Retain(len(message)); r.reclaims {
		r.state.Retain(retainedOverhead)
	}
	if r.hasClient {
		r.logs = append(r.logs, logged{level, message})
	}
}

// Allows implements script.Host.
func (r *runner) Allows(args [][]byte) (allowed, exists bool) {
	args, ok := r.originally(args)
	if !ok {
		return false, false
	}
	row := Lookup(args[0])
	exists = r.knows(row) || isServerCommand(args[0])
	if !exists || r.limits == nil {
		return exists, exists
	}
	switch {
	case !r.knows(row):
		row = &Command{Name: strings.ToUpper(string(args[0]))}
	case len(row.Sub) > 0 && len(args) > 1 && r.knows(row.Subcommand(args[1])):
		row = row.Subcommand(args[1])
	}
	denied, _ := r.judge(row, args)
	return denied == rights.Allowed, true
}

// serverCommands are names that the engine does not know but its users do. Which ones a server has does not matter here: that a name is
// refused and not unknown only says why.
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
