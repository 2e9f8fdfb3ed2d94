package session

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/acl"
	"github.com/larder-db/larder/server/resp"
)

// Row is a row for a command that is not about the key space: connections, configuration, figures.
type Row struct {
	command.Command
	// Run answers the command. It is called on the session's loop and does not block: what takes long goes through
	// Client.Slowly and the like. args[0] is the command's name.
	Run func(c Client, args [][]byte, w *resp.Writer)
	// Anytime says that the command may be answered while earlier ones of the same connection are unfinished; its
	// reply waits for its place. Without it, the command waits for them.
	Anytime bool
	// KeysOf, where it is set, returns the keys that the command looks at from outside the log. It runs when the commands before it
	// are done, where this node may tell what those keys hold.
	KeysOf func(args [][]byte) [][]byte
	// Publishes says that the command sends a message. It runs after the commands before it, and keeps those after it waiting for
	// nothing.
	Publishes bool
	// Channels, where it is set, returns the shard channels that the command names. Where slots decide, theirs says which node runs it.
	Channels func(args [][]byte) [][]byte
	// take, where it is set, is called instead of Run, answers by itself, and returns false if the command has to wait and
	// be given again.
	take func(s *session, e *Entry, args [][]byte) bool
	// Secret, where it is set, says which arguments SLOWLOG and MONITOR do not show.
	Secret func(args [][]byte) func(i int) bool
	// Denied, where it is set, says why the configuration keeps the command from the client, or returns "". MULTI does not queue such
	// a command either.
	Denied func(c Client) string
	// Changes, where it is set, says that a command that otherwise Tells changes something with these arguments.
	Changes func(args [][]byte) bool
	// Alone says that the command is refused inside a MULTI, where Redis allows it.
	Alone bool
	// InMulti says that inside a MULTI the command runs at once.
	InMulti bool
	// AtLeader says that the command is the leader's to answer, wherever its client is connected.
	AtLeader bool
	// Subscribed allows the command to subscribed clients in RESP2.
	Subscribed bool
	// Confirms says that the reply is a message about subscriptions, which CLIENT REPLY does not suppress.
	Confirms bool
	Sub      []Row
}

// Entry is what a command's name leads to: a row of the engine's table or of the server's.
type Entry struct {
	Row     *command.Command
	Own     *Row
	subs    []*Entry // a container's subcommands; MEMORY has some in either table
	ID      int      // place in the statistics
	Name    string   // there: "set", "client|list"
	renamed bool     // clients call it by another name than the log
	// fanOut runs the command on all shards that this node leads, where slots decide; nil: its keys say which.
	fanOut func(f *fanned, args [][]byte, w *resp.Writer)
	// special: the command is another one where slots decide.
	special bool
	// databases: the command names databases.
	databases bool
	// quick: a read that the loop answers at once where it can.
	quick bool
	// pairs, where it is set, is the command as which this one is run: see fieldsets.go.
	pairs *Entry
	// right is the command as the rules of users name it.
	right *rights.Command
	// oneKey says that the command always names one key, at position 1, and nothing else to be judged; access is what it does with it.
	oneKey bool
	access rights.Access
	// channels says which arguments are channels, for the rules of users.
	channels channelArgs
}

// Table finds commands by name, under their renamed names.
type Table struct {
	byName map[string]*Entry // lower case
	byOld  map[string]*Entry // under the names that nobody changed
	byRow  map[*command.Command]*Entry
	Names  []string // of the statistics, by id: "set", "client|list"

	renames string // what scripts have to know of new names, as rights.WithRenames takes it
}

// WriteCalls returns the number of calls of write commands in statistics that are indexed by Entry.ID.
func (t *Table) WriteCalls(stats []CommandStat) (calls uint64) {
	for row, e := range t.byRow {
		if row.Flags&command.Write != 0 {
			calls += stats[e.ID].Calls
		}
	}
	return calls
}

// NewTable makes the table of the engine's commands, the sessions' own, and those of families. thresholds is what OBJECT ENCODING goes by.
func NewTable(renames func(name string) (string, bool), thresholds func() command.Thresholds, families ...[]Row) *Table {
	t := &Table{byName: map[string]*Entry{}, byOld: map[string]*Entry{}, byRow: map[*command.Command]*Entry{}}
	add := func(name string, e *Entry) {
		e.ID, e.Name = len(t.Names), name
		t.Names = append(t.Names, name)
		t.byRow[e.Row] = e
		e.databases = e.Row.NamesDatabases()
		e.channels = channelsOf[e.Row.Name]
		e.access, e.oneKey = e.Row.OneKey()
		if e.Own == nil {
			e.fanOut = fanOuts[strings.ToUpper(name)]
			e.special = e.fanOut != nil || slices.Contains(command.OtherInCluster, e.Row.Name)
		}
		e.quick = e.Own == nil && !e.Container() && e.Row.Flags&(command.Write|command.LongRead|command.RunsScript) == 0
	}
	var entered []*Entry
	enter := func(name string, e *Entry) {
		name = strings.ToLower(name)
		add(name, e)
		entered = append(entered, e)
		t.byOld[name] = e
		if to, ok := renames(name); ok {
			t.renames = strings.TrimSpace(t.renames + " " + rights.Renamed(name, to))
			name, e.renamed = strings.ToLower(to), true
		}
		e.renamed = e.renamed || e.Row.Name == restoreAsking
		if name != "" {
			t.byName[name] = e
		}
	}
	rows := command.Table()
	encoding := encodingRow(thresholds)
	for i := range rows {
		e := &Entry{Row: &rows[i]}
		if e.Row.Internal() {
			add(strings.ToLower(e.Row.Name), e)
			continue
		}
		enter(e.Row.Name, e)
		for j := range e.Row.Sub {
			sub := &Entry{Row: &e.Row.Sub[j]}
			if e.Row.Name == "OBJECT" && sub.Row.Name == encoding.Name {
				sub.Row = encoding
			}
			e.subs = append(e.subs, sub)
		}
	}
	for _, family := range append([][]Row{transactionRows}, families...) {
		for i := range family {
			c := &family[i]
			e := t.byRow[command.Lookup([]byte(c.Name))]
			if e == nil {
				e = &Entry{Row: &c.Command, Own: c}
				enter(c.Name, e)
			}
			for j := range c.Sub {
				e.subs = append(e.subs, &Entry{Row: &c.Sub[j].Command, Own: &c.Sub[j]})
			}
		}
	}
	for _, e := range entered {
		for _, sub := range e.subs {
			sub.renamed = e.renamed // the log has the container's own name
			add(strings.ToLower(e.Row.Name+"|"+sub.Row.Name), sub)
		}
	}
	himport := t.byOld["himport"]
	t.Sub(himport, []byte("SET")).pairs = t.Sub(himport, []byte("PAIRS"))
	return t
}

// encodingRow is the row of OBJECT ENCODING that goes by the configuration.
func encodingRow(thresholds func() command.Thresholds) *command.Command {
	row := *command.Lookup([]byte("OBJECT")).Subcommand([]byte("ENCODING"))
	row.Do = command.ObjectEncoding(thresholds)
	return &row
}

// Find looks a command up, whatever its case.
func (t *Table) Find(name []byte) *Entry { return lookUp(t.byName, name) }

// FindOld finds a command by its original name, whatever rename-command says.
func (t *Table) FindOld(name []byte) *Entry { return lookUp(t.byOld, name) }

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

// Sub is the entry of a container's subcommand, or nil.
func (t *Table) Sub(e *Entry, name []byte) *Entry {
	for _, sub := range e.subs {
		if resp.IsWord(name, sub.Row.Name) {
			return sub
		}
	}
	return nil
}

// All lists the commands that clients can call, containers but not their subcommands.
func (t *Table) All() []*Entry {
	list := slices.Collect(maps.Values(t.byName))
	slices.SortFunc(list, func(a, b *Entry) int { return a.ID - b.ID })
	return list
}

// Subs lists the subcommands of a container.
func (t *Table) Subs(e *Entry) []*Entry { return e.subs }

// ByFullName finds a command, or with "container|name" a subcommand.
func (t *Table) ByFullName(name []byte) *Entry {
	name, sub, ok := bytes.Cut(name, []byte("|"))
	e := t.Find(name)
	if e != nil && ok {
		return t.Sub(e, sub)
	}
	return e
}

// ScriptLimits is what a user's scripts are held to, with the names that commands have here; empty: nothing.
func (t *Table) ScriptLimits(u *acl.User) string { return rights.WithRenames(u.Limits(), t.renames) }

// Original is a command of a client as other nodes know it, whatever names it has here.
func (t *Table) Original(args [][]byte) [][]byte {
	if e := t.Find(args[0]); e != nil {
		return t.original(e, args)
	}
	return args
}

// original is a command under the name that it has where nobody renamed it.
func (t *Table) original(e *Entry, args [][]byte) [][]byte {
	if !e.renamed {
		return args
	}
	return append([][]byte{t.logName(e)}, args[1:]...)
}

// Called finds the row that a command leads to, which may be a subcommand's; nil: there is none.
func (t *Table) Called(args [][]byte) *Entry {
	e := t.Find(args[0])
	if e != nil && e.Container() && len(args) > 1 {
		return t.Sub(e, args[1])
	}
	return e
}

// logged is a command as the log has it.
func (t *Table) logged(e *Entry, args [][]byte) [][]byte {
	args = t.original(e, args)
	if e.databases {
		return e.Row.Logged(args)
	}
	return args
}

// AtLeader says whether the command is the leader's business.
func (e *Entry) AtLeader() bool { return e.Own == nil || e.Own.AtLeader }

// OnlyTells says whether the command changes nothing with these arguments: neither keys nor the server, nor what others may do.
func (e *Entry) OnlyTells(args [][]byte) bool {
	switch {
	case e.Row.Name == "HELP":
		return true
	case e.Own == nil:
		return e.Row.IsRead() && !e.Row.Builds
	case e.Own.Changes != nil && e.Own.Changes(args):
		return false
	}
	return e.Row.IsRead() || e.Row.Flags&command.Tells != 0
}

// Container says whether the command has subcommands.
func (e *Entry) Container() bool { return len(e.subs) > 0 }
