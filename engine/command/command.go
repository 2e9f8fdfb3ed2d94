// Package command holds the table of commands that act on the key space: one row per command, in the file of its
// family, rows first, handlers below.
//
// A handler parses everything first and then mutates, so that a refused command has changed nothing. Handlers are
// pure functions of the transaction and the arguments: no clock (tx.Now), no random source (tx.Rand), no map
// iteration order, no configuration. The same handler runs on the leader, on followers and when the log is replayed.
//
// A command that changes keys causes events with Redis's names. One on a single key has its event in the column Event: it is
// told if the handler has changed the key, and del after it if the key is gone. Where that does not do, the column stays
// empty, and the handler calls Tx.Tell after each change, or Tx.TellChange; events.go has these events. A handler that
// removes a key to store it anew calls Tx.Clear, or else the key counts as new. Keys that are missed are told by themselves where
// the row's key specifications say RO or the row has Gets, and where the handler calls Tx.TellMisses. TestEveryWriteHasEvents
// finds a command without events, and every test that compares with redis-server compares them too.
package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Handler runs one command inside a transaction. args[0] is the command's name as the client wrote it (for a
// subcommand, args[1] is the subcommand's); the arity has been checked. args alias a buffer of the caller's and are
// valid until the handler returns.
type Handler func(tx *keyspace.Tx, args [][]byte, w reply.Writer)

// Flags are a command's properties. Write alone decides between the log and a local read.
type Flags uint32

// The flags, with the names that COMMAND shows where Redis has them.
const (
	Write           Flags = 1 << iota // may change the key space: goes through the log
	ReadOnly                          // never changes the key space
	DenyOOM                           // refused when memory or disk is used up
	Fast                              // bounded work: may run on an event loop
	Admin                             // administrative
	PubSub                            // about channels
	NoScript                          // not callable from scripts
	Blocking                          // may block the client
	Loading                           // allowed while the data set is loading
	Stale                             // allowed on a replica that lost its leader
	SkipMonitor                       // not shown by MONITOR
	SkipSlowlog                       // not shown in the slow log
	Asking                            // allowed on an importing slot
	NoAuth                            // allowed before authentication
	MayReplicate                      // replicated though not a write
	NoAsyncLoading                    // refused during asynchronous loading
	NoMulti                           // refused inside MULTI
	MovableKeys                       // keys are not given by positions alone
	AllowBusy                         // allowed while a script is running too long
	LongRead                          // a read that may take long: runs on a worker over a view, never on a loop
	TouchesAll                        // may change keys that it does not name: FLUSHALL, SWAPDB
	RunsScript                        // runs a script, which may use keys that it does not name; COMMAND does not show Write and DenyOOM
	NoMandatoryKeys                   // may be called without a key, though it has a place for them
	Libraries                         // about the shard's libraries of functions, not its keys; COMMAND does not show ReadOnly
	Tells                             // about the server, and changes nothing of it
)

// KeyUse says what a command does with the keys of one KeySpec, in the words of COMMAND's key specifications.
type KeyUse uint16

// The uses of a key.
const (
	RO KeyUse = 1 << iota
	RW
	OW
	RM
	Access
	Update
	Insert
	Delete
	NotKey
	Incomplete
	VariableFlags
)

// KeySpec says where keys stand among the arguments, as data: positions First, First+Step … up to Last, where a
// negative Last counts from the end (-1 is the last argument). With Numkeys > 0 the argument at that position holds
// the number of keys, which begin after it. With Keyword set, First counts from the argument that follows the
// keyword, searched from position From (negative: backwards). With Over, the search passes over the arguments of those
// words, the last place of the keyword counts (the first one if keys go on to the end), and an argument must follow it. A
// specification with none of First, Numkeys and Keyword stands for keys that the arguments do not tell.
type KeySpec struct {
	First, Last, Step int
	Numkeys           int
	Keyword           string
	From              int
	Over              []Operands
	Shown             bool // COMMAND shows the keyword, though Over finds other places than a client that searches for it
	Begin             int  // where the search begins that passes over Over; 0: at From, as COMMAND shows it
	Limit             int
	Use               KeyUse
	Notes             string
}

// Operands says how many arguments of its own a word has.
type Operands struct {
	Word  string
	Count int
}

// Unknown says whether COMMAND's key specifications have no words for where the keys are.
func (s *KeySpec) Unknown() bool { return s.nowhere() || len(s.Over) > 0 && !s.Shown }

// nowhere says whether the arguments do not tell the keys.
func (s *KeySpec) nowhere() bool { return s.First == 0 && s.Numkeys == 0 && s.Keyword == "" }

// Command is one row of the table.
type Command struct {
	Name  string // upper case
	Arity int    // number of arguments with the name; negative: at least
	Flags Flags
	Keys  []KeySpec
	Do    Handler
	Gets  bool // a write that looks its key up for its client, as a read does
	Tried bool // a write that often changes nothing: it is run as a read first, and the log has it only if holdsBack says so

	Builds bool // a read that may give its client the right to build a value (cache.go)
	Fills  bool // a write that may use such a right

	Grows Growth // what the result of a write is as large as

	Event  string         // what Redis calls the change of the key at position 1; "": the handler tells the events
	event  keyspace.Event // likewise, with its class
	misses bool           // keys that it does not find are told

	blocks *blocking // what a blocking command waits for; nil: it is none

	refusing *Command // the row for what the log has under this name though it was refused (Resolve); nil: handlers see to that

	generation ScriptOptions // since when scripts know it (scripts_seen.go)

	Group      string   // Redis's documentation group: "string", "bitmap", "generic", …
	Since      string   // the Redis version that introduced it
	Summary    string   // one sentence of our own, for COMMAND DOCS
	Syntax     string   // what follows the name, as ParseSyntax reads it
	Complexity string   // how the work grows: N with the arguments or with what they name, M with what is returned or changed
	Extra      string   // further ACL categories beyond those that group and flags imply, separated by spaces; -word takes one away
	Tips       []string // COMMAND's tips ("nondeterministic_output", "request_policy:all_shards" …)
	Sub        []Command
}

// Run runs the command, tells the event of its row, and tells a writer that is a reply.Lookups what a read has looked up.
func (c *Command) Run(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if c.misses {
		tx.TellMisses(true)
	}
	if tx.WantsOverwrites() {
		c.noteOverwrites(tx, args)
	}
	if r := recordingOf(tx); r != nil {
		r.run(c, tx, args, w)
	} else {
		c.Do(tx, args, w)
	}
	tx.EndCommand()
	if c.event.Class != 0 {
		tx.TellChange(args[1], c.event)
	}
	if c.Flags&Write != 0 && !c.Gets {
		return
	}
	if l, ok := w.(reply.Lookups); ok {
		l.Looked(tx.Lookups())
		for _, k := range tx.Missed() {
			l.Missed(k.DB, k.Key)
		}
	}
}

// Answer runs a read that is no part of an entry.
func (c *Command) Answer(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if c.misses {
		tx.TellMisses(true)
	}
	c.Do(tx, args, w)
	tx.EndCommand()
}

// holdsBack says whether the handler of a row that is Tried has come to a change that it may not make yet.
func holdsBack(tx *keyspace.Tx) bool {
	if mode := tx.Mode(); mode != keyspace.Reading && mode != keyspace.Detached {
		return false
	}
	tx.SetWouldChange()
	return true
}

// oneKey is a single key at position 1 that is used as use says.
func oneKey(use KeyUse) []KeySpec {
	return []KeySpec{{First: 1, Last: 1, Step: 1, Use: use}}
}

// allKeys is every argument from position 1 on.
func allKeys(use KeyUse) []KeySpec {
	return []KeySpec{{First: 1, Last: -1, Step: 1, Use: use}}
}

// IsRead says whether the command is answered without the log, and so by a replica that is asked for the past.
func (c *Command) IsRead() bool { return c.Flags&(ReadOnly|Write) == ReadOnly }

// ArityOK says whether a command with n arguments, its name included, has the right number of them.
func (c *Command) ArityOK(n int) bool { return n == c.Arity || c.Arity < 0 && n >= -c.Arity }
