package commands

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/hll"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// debugDescriptors describes DEBUG and PFSELFTEST. As in Redis, DEBUG is a single command whose handler dispatches the
// subcommands.
var debugDescriptors = []session.Descriptor{
	{Name: "DEBUG", Arity: -2, Flags: adminAnyStateFlags, Group: "server", Since: "1.0.0",
		Summary: "Provides tools for testing and troubleshooting.", Run: debugCommand, Denied: debugDenied},
	{Name: "PFSELFTEST", Arity: 1, Flags: command.Admin, Group: "hyperloglog", Since: "2.8.9",
		Summary: "Runs a self-test of the HyperLogLog implementation.", Run: hyperLogLogTest},
}

// hyperLogLogTest implements PFSELFTEST.
func hyperLogLogTest(_ session.Client, _ [][]byte, w *resp.Writer) {
	if err := hll.SelfTest(); err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	w.Simple(reply.OK)
}

// debugSub is a subcommand of DEBUG. arity is as in command.Command, and counts both names.
type debugSub struct {
	name  string
	arity int
	run   func(c session.Client, args [][]byte, w *resp.Writer)
}

// debugSubs returns the subcommands of DEBUG.
func debugSubs() []debugSub {
	return []debugSub{
		{"DIGEST", 2, debugDigest},
		{"DIGEST-VALUE", -2, debugDigestValue},
		{"ERROR", 3, func(_ session.Client, args [][]byte, w *resp.Writer) { w.Error(string(args[2])) }},
		{"HELP", 2, debugHelp},
		{"LARDER-CLOCK", -3, debugClock},
		{"LARDER-DIGESTS", 2, debugShardDigests},
		{"LARDER-DISK", 3, debugDisk},
		{"LARDER-SESSION", 3, debugSession},
		{"LOADAOF", 2, debugLoadAOF},
		{"LOG", 3, debugLog},
		{"OBJECT", -3, debugObject},
		{"POPULATE", -3, debugPopulate},
		{"PROTOCOL", 3, debugProtocol},
		{"RELOAD", -2, debugReload},
		{"SET-ACTIVE-EXPIRE", 3, debugSetActiveExpire},
		{"SLEEP", 3, debugSleep},
	}
}

// debugDenied returns the error text if enable-debug-command forbids DEBUG to the client, or "".
func debugDenied(c session.Client) string {
	if c.Host().Config.Load().EnableDebugCommand.Allows(c.IsLocal()) {
		return ""
	}
	return notAllowed("DEBUG", "enable-debug-command")
}

// notAllowed returns Redis's error text for a command that a directive forbids.
func notAllowed(name, directive string) string {
	return fmt.Sprintf(`ERR %s command not allowed. If the %s option is set to "local", you can run it from a local connection, otherwise you need to set this option in the configuration file, and then restart the server.`, name, directive)
}

func debugCommand(c session.Client, args [][]byte, w *resp.Writer) {
	for _, sub := range debugSubs() {
		desc := command.Command{Arity: sub.arity}
		if resp.IsWord(args[1], sub.name) && desc.ArityOK(len(args)) {
			sub.run(c, args, w)
			return
		}
	}
	debugUnknown(args, w)
}

// debugUnknown writes the error for an unknown DEBUG subcommand or a wrong number of arguments.
func debugUnknown(args [][]byte, w *resp.Writer) {
	w.Error(fmt.Sprintf("ERR unknown subcommand or wrong number of arguments for '%s'. Try DEBUG HELP.", resp.Shortened(args[1], resp.ShownBytes)))
}

func debugHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "DEBUG",
		"DIGEST",
		"    Returns a digest of all data.",
		"DIGEST-VALUE <key> [<key> ...]",
		"    Returns a digest of each key's value.",
		"ERROR <text>",
		"    Replies with the given error.",
		"LARDER-CLOCK <shift-ms> [<skew-ppm>]",
		"    Shifts the wall clock that the data uses, and makes it run faster or slower.",
		"LARDER-DIGESTS",
		"    Returns the ID and the digest of each shard on this node.",
		"LARDER-DISK <milliseconds>",
		"    Stalls disk I/O for the log and the Raft votes for the given time; 0 ends the stall.",
		"LARDER-SESSION <ip:port>",
		"    Describes the client with that address, and what its requests are waiting for.",
		"LOADAOF",
		"    Drops the data in memory, returns to the last checkpoint and replays the log.",
		"LOG <message>",
		"    Writes the message to the server's log.",
		"OBJECT <key>",
		"    Shows how the key's value is stored.",
		"POPULATE <count> [<prefix>] [<size>]",
		"    Creates <count> string keys named <prefix>:<number> (default prefix: key).",
		"PROTOCOL (string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false)",
		"    Replies with a sample value of the given type.",
		"RELOAD [NOSAVE]",
		"    Takes a checkpoint (unless NOSAVE), drops the data in memory and reloads from disk.",
		"SET-ACTIVE-EXPIRE (0|1)",
		"    With 0, expired keys are deleted only when they are accessed.",
		"SLEEP <seconds>",
		"    Suspends this connection for the given time. Other clients are not affected.")
}

// debugSleep implements DEBUG SLEEP. Unlike in Redis, it suspends only the calling client.
func debugSleep(c session.Client, args [][]byte, w *resp.Writer) {
	sec, err := strconv.ParseFloat(string(args[2]), 64)
	if err != nil || !(sec > 0) {
		w.Simple(reply.OK)
		return
	}
	const longest = math.MaxInt64 / int64(time.Second) / 2
	pause := time.Duration(min(sec, float64(longest)) * float64(time.Second))
	c.Sleep(args, pause)
}

func debugLog(c session.Client, args [][]byte, w *resp.Writer) {
	c.Host().Log.Info("DEBUG LOG", "message", string(args[2]))
	w.Simple(reply.OK)
}

func debugSetActiveExpire(c session.Client, args [][]byte, w *resp.Writer) {
	n, err := strconv.Atoi(string(args[2]))
	c.Host().Node.ExpireOff.Store(err != nil || n == 0)
	w.Simple(reply.OK)
}

// inspectKeys runs do on a worker as a read of the keys args[2:], and replies with its output. do also sees keys that
// have expired but are not deleted yet. Unreadable data is fatal.
func inspectKeys(c session.Client, args [][]byte, w *resp.Writer, do command.Handler) {
	db := c.DB()
	desc := &command.Command{Name: "DEBUG", Arity: -2, Flags: command.ReadOnly, Do: do,
		Keys: []command.KeySpec{{First: 2, Last: -1, Step: 1, Use: command.RO}}}
	sh, why := c.Route(desc, args)
	if why != nil {
		w.Error(why.Error())
		return
	}
	c.Slowly(args, func(args [][]byte, w *resp.Writer) {
		// An importer also sees the keys that have expired but are not deleted yet.
		_, err := sh.Read(engine.Call{Descriptor: desc, DB: db, Args: args, Importer: true}, engine.ReadOptions{}, w)
		w.TakeLookups() // an inspection is no hit or miss
		var refusal engine.Refusal
		switch {
		case err == node.ErrShardGone:
			w.Error(session.NoLeader.Error())
		case errors.As(err, &refusal):
			w.Error(session.TryAgain.Error())
		case err != nil:
			sh.Node.FailUnlessDamaged(fmt.Errorf("the data cannot be read: %w", err))
			w.Error("ERR the data cannot be read")
		}
	})
}

func debugObject(c session.Client, args [][]byte, w *resp.Writer) {
	inspectKeys(c, args[:3], w, func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		command.DebugObject(tx, args[2], session.Thresholds(c.Host().Config.Load()), w)
	})
}

func debugDigestValue(c session.Client, args [][]byte, w *resp.Writer) {
	inspectKeys(c, args, w, func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		w.Array(len(args) - 2)
		for _, key := range args[2:] {
			var d command.Digest
			if e, ok := tx.Peek(tx.DB(), key); ok {
				d = command.DigestValue(tx, tx.DB(), key, e)
			}
			w.Simple(d.String())
		}
	})
}

// addDigest adds all keys of a shard to d.
func addDigest(sh *node.Shard, d *command.DataDigest) error {
	return sh.Engine.Keys().Each(func(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry) error {
		d.Add(tx, db, key, e)
		return nil
	})
}

// debugSession implements DEBUG LARDER-SESSION ip:port. On a leader, it also finds the sessions of forwarded clients.
func debugSession(c session.Client, args [][]byte, _ *resp.Writer) {
	addr := string(args[2])
	describe := func(l *session.Loop) (lines []byte) {
		for other := range l.Clients() {
			if other.Addr() == addr {
				lines = other.Describe(other.DescribeWaits(lines))
			}
		}
		return lines
	}
	session.Gather(c, describe, func(parts [][]byte, w *resp.Writer) { w.Verbatim("txt", string(slices.Concat(parts...))) })
}

// debugShardDigests implements DEBUG LARDER-DIGESTS. It replies with the ID and the digest of each open shard,
// alternating.
func debugShardDigests(c session.Client, args [][]byte, _ *resp.Writer) {
	n := c.Host().Node
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		var numbers []uint32
		var digests []string
		var err error
		n.Each(func(sh *node.Shard) {
			var d command.DataDigest
			err = errors.Join(err, addDigest(sh, &d))
			numbers, digests = append(numbers, sh.ID), append(digests, d.Sum().String())
		})
		if err != nil {
			w.Error("ERR the data cannot be read: " + err.Error())
			return
		}
		w.Array(2 * len(numbers))
		for i, number := range numbers {
			w.Int(int64(number))
			w.Simple(digests[i])
		}
	})
}

func debugDigest(c session.Client, args [][]byte, _ *resp.Writer) {
	n := c.Host().Node
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		var d command.DataDigest
		var err error
		n.Each(func(sh *node.Shard) { err = errors.Join(err, addDigest(sh, &d)) })
		if err != nil {
			w.Error("ERR the data cannot be read: " + err.Error())
			return
		}
		w.Simple(d.Sum().String())
	})
}

// debugReload implements DEBUG RELOAD. It rejects MERGE and NOFLUSH, because memory and disk hold the same data and
// there is nothing to merge.
func debugReload(c session.Client, args [][]byte, w *resp.Writer) {
	save := true
	for _, a := range args[2:] {
		switch {
		case resp.IsWord(a, "NOSAVE"):
			save = false
		case resp.IsWord(a, "MERGE"), resp.IsWord(a, "NOFLUSH"):
			w.Error("ERR DEBUG RELOAD cannot keep the data in memory: only NOSAVE is supported")
			return
		default:
			w.Error("ERR DEBUG RELOAD only supports the MERGE, NOFLUSH and NOSAVE options.")
			return
		}
	}
	reload(c, args, save)
}

func debugLoadAOF(c session.Client, args [][]byte, _ *resp.Writer) { reload(c, args, false) }

// reload rebuilds the shards from the store and the log on a worker, after taking a checkpoint if save is set. A
// failure after the reload has begun is fatal.
func reload(c session.Client, args [][]byte, save bool) {
	n := c.Host().Node
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		if save {
			if err := n.Checkpoint(); err != nil {
				w.Error("ERR Error trying to load the RDB dump: the checkpoint failed: " + err.Error())
				return
			}
		}
		if err := n.Reload(); err != nil {
			if !errors.Is(err, node.ErrNotReloaded) {
				n.Fatal(fmt.Errorf("reloading the store and the log: %w", err))
			}
			w.Error("ERR Error trying to load the RDB dump: " + err.Error())
			return
		}
		w.Simple(reply.OK)
	})
}

// Limits on one chunk of DEBUG POPULATE. All clients of the shard wait while a chunk is applied.
const (
	maxPopulateKeys  = 1000
	maxPopulateBytes = 1 << 20
)

func debugPopulate(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args) > 5 {
		debugUnknown(args, w)
		return
	}
	numbers := [2]int64{}
	for i, at := range []int{2, 4} {
		if at >= len(args) {
			continue
		}
		n, ok := value.ParseInt(args[at])
		if !ok || n < 0 {
			w.Error("ERR value is out of range, must be positive")
			return
		}
		numbers[i] = n
	}
	prefix := []byte("key")
	if len(args) > 3 {
		prefix = args[3]
	}
	p := populate{host: c.Host(), db: c.DB(), importer: c.IsImporter(), prefix: append([]byte(nil), prefix...), count: numbers[0], size: numbers[1]}
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) { p.run(w) })
}

// populate is one execution of DEBUG POPULATE, which writes keys through the log in chunks.
type populate struct {
	host        *session.Host
	db          int
	importer    bool
	prefix      []byte
	count, size int64
}

const shuttingDown = session.DenialText("ERR the server is shutting down")

// run proposes one chunk after the other, and writes OK or the first error.
func (p *populate) run(w *resp.Writer) {
	desc := command.Lookup([]byte("LARDER.POPULATE"))
	each := max(1, min(maxPopulateKeys, maxPopulateBytes/(p.size+int64(len(p.prefix))+1)))
	for start := int64(0); start < p.count; start += each {
		if p.host.Workers.Ending() { // checked here too, since a chunk may have no keys for this node
			w.Error(shuttingDown.Error())
			return
		}
		r := p.host.Node.Routing.Load()
		if r.Sharded() && slices.ContainsFunc(r.OwnersOf(keyspace.DatabasesOf(p.db)), func(o *node.Owner) bool { return o.Local == nil || !o.Local.Leads() }) {
			w.Error("ERR DEBUG POPULATE must run on a node that leads all shards of the database")
			return
		}
		for sh, calls := range p.buildChunk(r, desc, start, min(each, p.count-start)) {
			why := p.propose(desc, sh, calls)
			if why == session.NoLeader && p.host.Node.Clustered { // this node no longer serves those keys
				continue
			}
			if why != nil {
				w.Error(why.Error())
				return
			}
		}
	}
	w.Simple(reply.OK)
}

// buildChunk returns, by shard, the commands that create count keys numbered from start. In cluster mode, it omits keys
// that this node does not serve.
func (p *populate) buildChunk(r *node.Routing, desc *command.Command, start, count int64) map[*node.Shard][][][]byte {
	number := func(n int64) []byte { return strconv.AppendInt(nil, n, 10) }
	batches := map[*node.Shard][][][]byte{}
	add := func(sh *node.Shard, start, count int64) {
		batches[sh] = append(batches[sh], [][]byte{[]byte(desc.Name), number(count), p.prefix, number(p.size), number(start)})
	}
	if sole := r.Sole; sole != nil {
		add(sole, start, count)
		return batches
	}
	for i := start; i < start+count; i++ {
		slot := keyspace.Slot(fmt.Appendf(nil, "%s:%d", p.prefix, i))
		if sh := r.OwnerIn(p.db, int(slot)).Local; sh != nil && (sh.Leads() || r.Sharded()) {
			add(sh, i, 1)
		}
	}
	return batches
}

// propose waits until the shard accepts writes, proposes calls and waits for the result. The error's text is the reply for
// the client.
func (p *populate) propose(desc *command.Command, sh *node.Shard, calls [][][]byte) error {
	if !sh.Use() {
		return session.NoLeader
	}
	defer sh.Unuse()
	answer := session.SingleReply{Writer: &resp.Writer{}}
	for ; !p.host.Workers.Ending(); time.Sleep(node.MemoryLook) {
		if sh.Ctx.Err() != nil {
			return session.NoLeader
		}
		if sh.HoldWrites() {
			continue
		}
		switch err := p.host.ProposeWrites(sh, p.db, p.importer, desc, answer, calls...).(type) {
		case nil, engine.Refusal:
			if answer.Writer.Errors() == 0 {
				return nil
			}
			head, _, _ := strings.Cut(string(answer.Writer.Buf[1:]), "\r\n")
			return session.DenialText(head)
		case session.DenialText:
			return err
		default:
			if err != session.ErrMustWait {
				return session.DenialText(strings.TrimSuffix(string(session.ErrorReply(err)[1:]), "\r\n"))
			}
		}
	}
	return shuttingDown
}

// debugProtocol implements DEBUG PROTOCOL. It replies with Redis's sample value of a RESP type, for testing client
// libraries.
func debugProtocol(_ session.Client, args [][]byte, w *resp.Writer) {
	switch strings.ToLower(string(args[2])) {
	case "string":
		w.BulkString("Hello World")
	case "integer":
		w.Int(12345)
	case "double":
		w.Double(3.141)
	case "bignum":
		w.BigNumber("1234567999999999999999999999999999999")
	case "null":
		w.Null()
	case "array":
		w.Array(3)
		writeNumbers(w)
	case "set":
		w.Set(3)
		writeNumbers(w)
	case "map":
		w.Map(3)
		for i := range 3 {
			w.Int(int64(i))
			w.Bool(i == 1)
		}
	case "attrib":
		if w.RESP3 {
			w.Buf = append(w.Buf, "|1\r\n"...)
			w.BulkString("key-popularity")
			w.Array(2)
			w.BulkString("key:123")
			w.Int(90)
		}
		w.BulkString("Some real reply following the attribute")
	case "push":
		if !w.RESP3 {
			w.Error("ERR RESP2 is not supported by this command")
			return
		}
		w.Push(2)
		w.BulkString("server-cpu-usage")
		w.Int(42)
		w.BulkString("Some real reply following the push reply")
	case "verbatim":
		w.Verbatim("txt", "This is a verbatim\nstring")
	case "true":
		w.Bool(true)
	case "false":
		w.Bool(false)
	default:
		w.Error("ERR Wrong protocol type name. Please use one of the following: string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false")
	}
}

// writeNumbers writes 0, 1 and 2, the elements of DEBUG PROTOCOL's sample array and set.
func writeNumbers(w *resp.Writer) {
	for i := range 3 {
		w.Int(int64(i))
	}
}
