package session

import (
	"slices"
	"strconv"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Without cluster mode, a call that concerns several shards is split into parts. Each part is a forwarded call, even if this node
// leads its shard, so it waits for leaders, is resent and follows its keys like any other. A part whose keys have parted is split
// again. The replies are merged when the last one has arrived (command_split_merge.go).

// splitReach specifies the parts of a command.
type splitReach uint8

const (
	byKeys          splitReach = iota // in a spread database, one for each shard that has some of the keys
	toDatabase                        // in a spread database, one for each of its shards
	toCursor                          // in a spread database, one for the shard at the cursor
	toAllShards                       // one for each shard; this and the following apply to whole databases too
	toAllSlots                        // one for each shard that has slots
	toUsedDatabases                   // one for each shard of the selected database, and of those that the client has written to
)

// splitRule describes how a command is split and merged.
type splitRule struct {
	reach splitReach
	// stride is the number of arguments for each key, or the index of the cursor.
	stride int
	// merge writes the reply, given the successful replies of the parts.
	merge func(x *split, replies []resp.Reply, w *resp.Writer)
	// ignored has the beginnings of error replies that do not count if another part has a different reply.
	ignored []string
}

// splitRules has the rules by Entry.Name.
var splitRules = map[string]*splitRule{
	"mget":   {reach: byKeys, stride: 1, merge: mergeValues},
	"mset":   {reach: byKeys, stride: 2, merge: mergeFirst},
	"del":    {reach: byKeys, stride: 1, merge: mergeSum},
	"unlink": {reach: byKeys, stride: 1, merge: mergeSum},
	"exists": {reach: byKeys, stride: 1, merge: mergeSum},
	"touch":  {reach: byKeys, stride: 1, merge: mergeSum},

	"dbsize":     {reach: toDatabase, merge: mergeSum},
	"keys":       {reach: toDatabase, merge: mergeLists},
	"randomkey":  {reach: toDatabase, merge: mergeRandom},
	"flushdb":    {reach: toDatabase, merge: mergeFirst},
	"scan":       {reach: toCursor, stride: 1, merge: mergeScan},
	"bless|scan": {reach: toCursor, stride: 2, merge: mergeScan},
	"flushall":   {reach: toAllSlots, merge: mergeFirst},

	"function|delete":  {reach: toAllShards, merge: mergeFirst, ignored: []string{"-ERR Library not found"}},
	"function|flush":   {reach: toAllShards, merge: mergeFirst},
	"function|kill":    {reach: toAllShards, merge: mergeFirst, ignored: []string{"-NOTBUSY"}},
	"function|load":    {reach: toAllShards, merge: mergeFirst},
	"function|restore": {reach: toAllShards, merge: mergeFirst},
	"script|flush":     {reach: toAllShards, merge: mergeFirst},
	"script|kill":      {reach: toAllShards, merge: mergeFirst, ignored: []string{"-NOTBUSY"}},
	"script|load":      {reach: toAllShards, merge: mergeFirst, ignored: []string{"-CLUSTERDOWN", "-TRYAGAIN"}}, // a new leader lacks scripts in any case
	"script|show":      {reach: toAllShards, merge: mergeFirst, ignored: []string{"-NOSCRIPT"}},

	"script|exists": {reach: toUsedDatabases, merge: mergeMinima},
	"wait":          {reach: toUsedDatabases, merge: mergeMinimum},
	"waitaof":       {reach: toUsedDatabases, merge: mergeMinima},
}

// simpleCommands are those of which a transaction may be split. Each changes its keys independently of any other key.
var simpleCommands = []string{"set", "setex", "psetex", "mset", "expire", "pexpire", "del", "unlink"}

// hasCompleteKeys reports whether each key of a command that is split by keys has all its arguments.
func (rule *splitRule) hasCompleteKeys(args [][]byte) bool { return (len(args)-1)%rule.stride == 0 }

// databases returns the databases that a command concerns, unless it is split by keys.
func (rule *splitRule) databases(selected int) keyspace.DatabaseSet {
	if rule.reach == toAllShards || rule.reach == toAllSlots {
		return keyspace.AllDatabases()
	}
	return keyspace.DatabasesOf(selected)
}

// split is a call whose parts are in flight.
type split struct {
	call     *forwardedCall
	commands []queuedCommand // the command, or those of the transaction
	parts    []*part
	keyParts []*part // the part of each key, in the order of the arguments
	lastSlot int     // of the range that a scan covers
	waiting  int     // parts without a reply
	outdated bool    // the parts no longer cover what they should, so the call must be split again
}

// part is a part of a split.
type part struct {
	partHeader
	split    *split
	shard    uint32
	commands []int      // indexes into split.commands
	args     [][][]byte // of those commands, until the part is sent
	reply    resp.Reply // empty if the part was dropped
	late     bool       // see sendLateParts
}

// split sends the parts of a call. commands are the parsed request, without MULTI and EXEC.
func (s *session) split(c *forwardedCall, rt *node.Routing, commands []queuedCommand) {
	x := &split{call: c, commands: commands}
	if rule := commands[0].entry.splitRule; c.isExec() || rule.reach == byKeys {
		x.divideKeys(rt)
	} else {
		x.addressShards(rt, rule)
	}
	x.send(x.parts)
}

func (x *split) send(parts []*part) {
	x.waiting = len(parts)
	for _, p := range parts {
		x.call.session.upstreamTo(p.shard).enqueue(x.newCall(p))
	}
}

// sendLateParts sends a command for all shards to those that had no slots, once it has succeeded elsewhere, and reports whether
// there are any. Such a shard gets the older libraries with its first slots, so it cannot tell whether the command must fail.
func (x *split) sendLateParts() bool {
	q, known := x.commands[0], len(x.parts)
	if x.call.isExec() || q.entry.splitRule.reach != toAllShards || x.outdated ||
		!slices.ContainsFunc(x.parts, func(p *part) bool { return p.reply.Len() > 0 && !isError(p.reply) }) {
		return false
	}
	rt := x.call.session.host.Node.Routing.Load()
	for _, o := range rt.Owners[node.Nobody+1:] {
		if rt.View.Shard(o.Shard).Born {
			x.partFor(o.Shard)
		}
	}
	late := x.parts[known:]
	for _, p := range late {
		p.commands, p.args, p.forShard, p.late = []int{0}, [][][]byte{q.args}, true, true
	}
	x.send(late)
	return len(late) > 0
}

// divideKeys creates one part for each shard that has keys of the commands.
func (x *split) divideKeys(rt *node.Routing) {
	for i, q := range x.commands {
		stride := len(q.args) - 1
		if rule := q.entry.splitRule; rule != nil {
			stride = rule.stride
		}
		for args := range slices.Chunk(q.args[1:], stride) {
			p := x.partFor(rt.OwnerIn(x.call.db, int(keyspace.Slot(args[0]))).Shard)
			if len(p.commands) == 0 || p.commands[len(p.commands)-1] != i {
				p.commands, p.args = append(p.commands, i), append(p.args, [][]byte{q.args[0]})
			}
			p.args[len(p.args)-1] = append(p.args[len(p.args)-1], args...)
			x.keyParts = append(x.keyParts, p)
		}
	}
}

func (x *split) partFor(shard uint32) *part {
	for _, p := range x.parts {
		if p.shard == shard {
			return p
		}
	}
	x.parts = append(x.parts, &part{split: x, shard: shard})
	return x.parts[len(x.parts)-1]
}

// addressShards creates the parts of a command without keys, each of which is the whole command.
func (x *split) addressShards(rt *node.Routing, rule *splitRule) {
	c, args := x.call, x.commands[0].args
	databases := rule.databases(c.db)
	var owners []*node.Owner
	switch placed := c.session.placed; {
	case rule.reach == toCursor:
		owners = append(owners, x.locateCursor(rt, args[rule.stride]))
	case rule.reach == toUsedDatabases && placed != nil:
		databases = databases.Union(placed.wroteIn)
	}
	if owners == nil {
		owners = rt.OwnersOf(databases)
	}
	for _, o := range owners {
		p := x.partFor(o.Shard)
		p.commands, p.args, p.forShard = []int{0}, [][][]byte{args}, true
		if p.covers = rule.reach != toAllShards && rule.reach != toUsedDatabases; p.covers {
			p.digest = rt.SlotsDigest(o.Shard, databases)
		}
	}
}

// locateCursor returns the shard at which a scan continues, and sets lastSlot. A cursor is a position in the order of slots,
// so it stays valid if slots move.
func (x *split) locateCursor(rt *node.Routing, arg []byte) *node.Owner {
	cursor, err := strconv.ParseUint(string(arg), 10, 64)
	if err == nil { // otherwise any shard reports the error
		x.lastSlot = min(cursorSlot(cursor), cluster.Slots-1)
	}
	o := rt.OwnerIn(x.call.db, x.lastSlot)
	for x.lastSlot+1 < cluster.Slots && rt.OwnerIn(x.call.db, x.lastSlot+1) == o {
		x.lastSlot++
	}
	return o
}

// newCall returns the call for a part. It has the sequence number of the whole.
func (x *split) newCall(p *part) *forwardedCall {
	whole := x.call
	c := whole.session.loop.newForwardedCall()
	c.call, c.part, c.write, c.generation, c.refusedSince = whole.call, p, whole.write, whole.generation, whole.refusedSince
	if c.isExec() {
		c.request, c.parts = appendCommand(c.request, [][]byte{[]byte("MULTI")}), p.commands
		p.args = append(p.args, [][]byte{[]byte(execName)})
	}
	for _, args := range p.args {
		c.request = appendCommand(c.request, args)
	}
	c.skippedReplies, p.args = c.repliesBeforeOwn(), nil
	return c
}

// resend dispatches the call of a part for a shard under another routing.
func (x *split) resend(c *forwardedCall, rt *node.Routing) {
	s, p := c.session, c.part
	switch gone := rt.OwnerByID(p.shard) == nil; {
	case gone && c.write && !p.covers: // its functions no longer matter, and the other shards must not repeat the write
	case gone || p.covers && (!rt.Sharded() || rt.SlotsDigest(p.shard, coveredDatabases(c.entry.Row, c.db)) != p.digest):
		x.outdated, x.call.maybeApplied = true, x.call.maybeApplied || c.maybeApplied
	default:
		s.upstreamTo(p.shard).enqueue(c)
		return
	}
	s.finishForwarded(c, outcome{})
}

// collect stores the reply of a part. After the last one, it answers the call or splits it again.
func (x *split) collect(p *part, reply resp.Reply) {
	c, s := x.call, x.call.session
	if hasPrefix(reply, "-"+unblockedByRoleChange) { // the next leader continues a WAIT
		x.outdated = true
	}
	if !p.late || !hasPrefix(reply, "-ERR Library") { // the shard's import may have brought the change
		p.reply = reply.Clone()
		s.heldBytes += reply.Len()
	}
	if x.waiting--; x.waiting > 0 || x.sendLateParts() {
		return
	}
	defer x.releaseReplies()
	var replies []resp.Reply
	for _, p := range x.parts {
		if s.heldBytes -= p.reply.Len(); p.reply.Len() > 0 {
			replies = append(replies, p.reply)
		}
	}
	if x.outdated || replies == nil {
		c.maybeApplied = c.maybeApplied || c.write && slices.ContainsFunc(replies, mayHaveApplied)
		if c.seq+1 == s.issued {
			s.dispatch(c, s.host.Node.Routing.Load())
		} else { // it would follow later calls
			s.finishForwarded(c, outcomeOf(encoded(encodeError(TryAgain.Error()))))
		}
		return
	}
	w := s.host.newWriter(c.resp3)
	defer w.Reset()
	x.merge(replies, w)
	s.host.endReply(w)
	s.finishForwarded(c, outcomeOf(w.Output()))
}

// releaseReplies frees the replies of the parts.
func (x *split) releaseReplies() {
	for _, p := range x.parts {
		p.reply.Release()
	}
}
