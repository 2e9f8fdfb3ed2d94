package session

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/access/accounts"
	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/responses"
)

// Descriptor describes and handles a server command: one that concerns connections, configuration or statistics
// rather than the keyspace.
type Descriptor struct {
	command.Command
	// Run executes the command and writes the reply. It runs on the session's loop and must not block; see Client.
	// args[0] is the command name.
	Run func(c Client, args [][]byte, w *resp.Writer)
	// Anytime allows the command to run while earlier calls of the connection are unfinished. Its reply is still sent
	// in order. Without it, the command waits for those calls.
	Anytime bool
	// KeysOf, if set, returns the keys that the command inspects outside the log. The command then runs after all
	// earlier calls, and only on the leader of the keys' shard.
	KeysOf func(args [][]byte) [][]byte
	// Publishes marks a command that publishes a message. It runs after all earlier calls, but does not delay later
	// commands.
	Publishes bool
	// Channels, if set, returns the command's shard channels. In cluster mode their slot determines which node runs it.
	Channels func(args [][]byte) [][]byte
	// handle, if set, is called instead of Run. It chooses the executor itself.
	handle func(s *session, r *request) step
	// Secret, if set, returns a predicate for the argument indexes that SLOWLOG and MONITOR redact.
	Secret func(args [][]byte) func(i int) bool
	// Denied, if set, returns an error text if the configuration forbids the command to the client, or "". MULTI does
	// not queue a denied command either.
	Denied func(c Client) string
	// Changes, if set, reports whether a command with the flag command.Tells nevertheless modifies state with these
	// arguments.
	Changes func(args [][]byte) bool
	// Alone rejects the command inside MULTI, although Redis allows it there.
	Alone bool
	// AccessesData, if set, reports whether the command reads documents with these arguments, or changes them if it has
	// the flag command.Write. EXEC runs it after all data commands, so MULTI rejects later ones that conflict with it.
	AccessesData func(args [][]byte) bool
	// InMulti runs the command immediately inside MULTI instead of queueing it.
	InMulti bool
	// NoResend marks a read that changes state on the leader, such as the position of a cursor. A follower treats it like
	// a write, and does not forward it again if its outcome is unknown.
	NoResend bool
	// Subscribed allows the command for RESP2 clients with subscriptions.
	Subscribed bool
	// Confirms marks the reply as a subscription confirmation, which CLIENT REPLY does not suppress.
	Confirms bool
	Sub      []Descriptor
}

// Entry is a command or subcommand in a Table: a data command of the engine, or a server command.
type Entry struct {
	Descriptor *command.Command
	// nil for a data command
	Own     *Descriptor
	subs    []*Entry // subcommands; MEMORY has both data and server subcommands
	ID      int      // index into the command statistics
	Name    string   // name in the statistics: "set", "client|list"
	renamed bool     // clients use a different name than the log
	route   route.Command
	// namesDatabases is set if the arguments can contain database indexes.
	namesDatabases bool
	// rewritable is set if session.rewrite may change the command.
	rewritable bool
	// quickRead marks a read that the loop normally answers immediately.
	quickRead bool
	// class is the class of its responses.
	class waits.Class
	// takesTicket marks a pop whose elements can be redelivered.
	takesTicket bool
	// takesJobs marks a command with which workers wait for jobs.
	takesJobs bool
	// pairsEntry is set for HIMPORT SET, and is the command that replaces it; see package fieldsets.
	pairsEntry *Entry
	// permissions is set by newAccounts, except for internal commands.
	permissions accounts.Command
}

// Table looks up commands by name, taking rename-command into account.
type Table struct {
	byName         map[string]*Entry // by the name that clients use, in lower case
	byOriginalName map[string]*Entry // by the name before rename-command, in lower case
	byRow          map[*command.Command]*Entry
	Names          []string                  // names in the statistics, indexed by Entry.ID
	flags          []command.Flags           // likewise
	callable       []*Entry                  // see All
	encoded        [2]atomic.Pointer[[]byte] // see EncodedCommands

	renames string // renamed commands for scripts, in the format of rights.WithRenames
}

// EncodedCommands returns the reply of COMMAND, which cluster clients request for every connection. It keeps what write has produced.
func (t *Table) EncodedCommands(resp3 bool, write func(w *resp.Writer)) []byte {
	kept := &t.encoded[0]
	if resp3 {
		kept = &t.encoded[1]
	}
	if kept.Load() == nil {
		w := resp.Writer{RESP3: resp3}
		write(&w)
		kept.Store(&w.Buf)
	}
	return *kept.Load()
}

// addSums adds the statistics of a loop's commands to s.
func (t *Table) addSums(s *stats.CommandSums, counters *stats.Counters) {
	for _, id := range counters.Called() {
		c := &counters.Commands[id]
		s.Calls, s.Spent = s.Calls+c.Calls, s.Spent+c.Spent
		if t.flags[id]&command.Write != 0 {
			s.WriteCalls += c.Calls
		}
		if t.flags[id]&command.ReadOnly != 0 {
			s.ReadCalls += c.Calls
		}
	}
	s.Restores += counters.Commands[t.byOriginalName["restore"].ID].Calls
}

// NewTable builds a table of the engine's commands, the transaction commands and the server commands in families.
// renames returns the new name of a renamed command, which is "" if it is disabled. thresholds supplies the limits for
// OBJECT ENCODING.
func NewTable(renames func(name string) (string, bool), thresholds func() command.Thresholds, families ...[]Descriptor) *Table {
	t := &Table{byName: map[string]*Entry{}, byOriginalName: map[string]*Entry{}, byRow: map[*command.Command]*Entry{}}
	add := func(name string, e *Entry) {
		e.ID, e.Name = len(t.Names), name
		t.Names, t.flags = append(t.Names, name), append(t.flags, e.Descriptor.Flags)
		t.byRow[e.Descriptor] = e
		e.namesDatabases = e.Descriptor.NamesDatabases()
		e.rewritable = e.namesDatabases || e.Descriptor.Builds || name == "himport|set"
		e.class = responses.ClassOf(e.Descriptor.Flags)
		e.takesTicket, e.takesJobs = e.Descriptor.TakesTicket(), e.Descriptor.TakesJobs()
		e.route = describeRoute(e)
		e.quickRead = e.Own == nil && !e.Container() && e.Descriptor.Flags&(command.Write|command.LongRead|command.RunsScript) == 0
	}
	var entered []*Entry
	enter := func(name string, e *Entry) {
		name = strings.ToLower(name)
		add(name, e)
		entered = append(entered, e)
		t.byOriginalName[name] = e
		if to, ok := renames(name); ok {
			t.renames = strings.TrimSpace(t.renames + " " + rights.Renamed(name, to))
			name, e.renamed = strings.ToLower(to), true
		}
		e.renamed = e.renamed || e.Descriptor.Name == restoreAsking
		if name != "" {
			t.byName[name] = e
		}
	}
	descs := command.Table()
	encoding := encodingDescriptor(thresholds)
	for i := range descs {
		e := &Entry{Descriptor: &descs[i]}
		if e.Descriptor.Internal() {
			add(strings.ToLower(e.Descriptor.Name), e)
			continue
		}
		enter(e.Descriptor.Name, e)
		for j := range e.Descriptor.Sub {
			sub := &Entry{Descriptor: &e.Descriptor.Sub[j]}
			if e.Descriptor.Name == "OBJECT" && sub.Descriptor.Name == encoding.Name {
				sub.Descriptor = encoding
			}
			e.subs = append(e.subs, sub)
		}
	}
	for _, family := range append([][]Descriptor{transactionDescriptors}, families...) {
		for i := range family {
			c := &family[i]
			e := t.byRow[command.Lookup([]byte(c.Name))]
			if e == nil {
				e = &Entry{Descriptor: &c.Command, Own: c}
				enter(c.Name, e)
			}
			for j := range c.Sub {
				e.subs = append(e.subs, &Entry{Descriptor: &c.Sub[j].Command, Own: &c.Sub[j]})
			}
		}
	}
	for _, e := range entered {
		for _, sub := range e.subs {
			sub.renamed = e.renamed // the log uses the container's original name
			add(strings.ToLower(e.Descriptor.Name+"|"+sub.Descriptor.Name), sub)
		}
	}
	t.callable = slices.SortedFunc(maps.Values(t.byName), func(a, b *Entry) int { return a.ID - b.ID })
	himport := t.byOriginalName["himport"]
	t.Sub(himport, []byte("SET")).pairsEntry = t.Sub(himport, []byte("PAIRS"))
	return t
}

// encodingDescriptor returns a descriptor for OBJECT ENCODING that uses the configured thresholds.
func encodingDescriptor(thresholds func() command.Thresholds) *command.Command {
	desc := *command.Lookup([]byte("OBJECT")).Subcommand([]byte("ENCODING"))
	desc.Do = command.ObjectEncoding(thresholds)
	return &desc
}

// Find returns the command with the given name, ignoring case, or nil.
func (t *Table) Find(name []byte) *Entry { return lookUp(t.byName, name) }

// FindOld is like Find, but uses the names from before rename-command.
func (t *Table) FindOld(name []byte) *Entry { return lookUp(t.byOriginalName, name) }

// lookUp returns the entry for name, ignoring case, or nil. The keys of names must be in lower case.
func lookUp(names map[string]*Entry, name []byte) *Entry {
	var lower [32]byte
	if len(name) > len(lower) {
		return nil
	}
	for i, c := range name {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	return names[string(lower[:len(name)])]
}

// Sub returns the subcommand of e with the given name, ignoring case, or nil.
func (t *Table) Sub(e *Entry, name []byte) *Entry {
	for _, sub := range e.subs {
		if resp.IsWord(name, sub.Descriptor.Name) {
			return sub
		}
	}
	return nil
}

// All returns the top-level commands that clients can call, ordered by ID. The caller must not modify the list.
func (t *Table) All() []*Entry { return t.callable }

// Subs returns the subcommands of e.
func (t *Table) Subs(e *Entry) []*Entry { return e.subs }

// ByFullName returns the command with the given name, or the subcommand for "container|name". It returns nil if there
// is none.
func (t *Table) ByFullName(name []byte) *Entry {
	name, sub, ok := bytes.Cut(name, []byte("|"))
	e := t.Find(name)
	if e != nil && ok {
		return t.Sub(e, sub)
	}
	return e
}

// ScriptLimits returns the encoded restrictions on the scripts of u, including this node's renamed commands. It returns
// "" if there are none.
func (t *Table) ScriptLimits(u *acl.User) string { return rights.WithRenames(u.Limits(), t.renames) }

// Original returns args with the command's name from before rename-command, which other nodes understand.
func (t *Table) Original(args [][]byte) [][]byte {
	if e := t.Find(args[0]); e != nil {
		return t.withOriginalName(e, args)
	}
	return args
}

// withOriginalName is Original for a command whose entry is known.
func (t *Table) withOriginalName(e *Entry, args [][]byte) [][]byte {
	if !e.renamed {
		return args
	}
	return append([][]byte{t.logName(e)}, args[1:]...)
}

// Called returns the command or subcommand that args invoke, or nil.
func (t *Table) Called(args [][]byte) *Entry {
	e := t.Find(args[0])
	if e != nil && e.Container() && len(args) > 1 {
		return t.Sub(e, args[1])
	}
	return e
}

// loggedArgs returns a command's arguments in the form in which they are logged.
func (t *Table) loggedArgs(e *Entry, args [][]byte) [][]byte {
	args = t.withOriginalName(e, args)
	if e.namesDatabases {
		return e.Descriptor.Logged(args)
	}
	return args
}

// AtLeader reports whether the command must run on the leader.
func (e *Entry) AtLeader() bool { return e.Own == nil || e.route.Scope.OnShards() }

// OnlyTells reports whether the command is free of side effects with these arguments: it changes neither keys, nor
// server state, nor what other clients may do.
func (e *Entry) OnlyTells(args [][]byte) bool {
	switch {
	case e.Descriptor.Name == "HELP":
		return true
	case e.Own == nil:
		return e.Descriptor.IsRead() && !e.Descriptor.Builds
	case e.Own.Changes != nil && e.Own.Changes(args):
		return false
	}
	return e.Descriptor.IsRead() || e.Descriptor.Flags&command.Tells != 0
}

// Container reports whether the command has subcommands.
func (e *Entry) Container() bool { return len(e.subs) > 0 }
