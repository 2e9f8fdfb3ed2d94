// Package command implements the commands that operate on the keyspace. Each command has a descriptor (Command) in the
// command table. A file holds one family of commands: the descriptors first, then the handlers.
//
// # Handlers
//
// A handler parses all arguments before it mutates anything, so a rejected command has no effect. The same handler runs
// on the leader, on followers and during log replay, so it must be a pure function of the transaction and the
// arguments. It takes the time from Tx.Now and random numbers from Tx.Rand, and depends neither on map iteration order
// nor on configuration. A change in behavior needs a new feature level (levels.go), because older log entries must
// replay with their original results.
//
// A helper that takes a reply.Writer and returns ok has written the error reply when ok is false. A result named errMsg
// is the text of an error reply that the caller must write, or "" on success.
//
// # Script cost
//
// A script has a deterministic budget, and the commands that it calls count against it. The keyspace charges for the
// bytes that a command reads and writes. Handlers charge for other work with Tx.Strive and its variants, in the same
// unit: the time it takes to read one byte.
//
// # Keyspace notifications
//
// A command that changes keys emits events with Redis's names. A command on a single key names its event in
// Command.Event. Run emits that event if the handler changed the key, followed by del if the key no longer exists.
// Other commands leave Event empty, and their handlers call Tx.Tell or Tx.TellChange after each change, with the events
// in events.go. A handler that removes a key in order to store it again must use Tx.Clear, or the key is reported as
// new.
//
// Key misses are reported automatically if a key specification has RO or the descriptor sets Gets. Otherwise the
// handler calls Tx.TellMisses. TestEveryWriteHasEvents finds commands without events, and every test that compares
// replies with redis-server also compares events.
//
// # Change feeds
//
// Feeds record a command's changes automatically (feeds_run.go). A handler that changes an unbounded number of keys
// calls Tx.Recycle or Tx.RecordChanges between them. A command that changes only the fields or members that it names
// sets Command.elements, or else its records have the whole collection.
package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
)

// Handler runs one command inside a transaction. args[0] is the command name as the client sent it, and args[1] is the
// subcommand name, if there is one. The caller has checked the arity. args alias the caller's buffer and are valid only
// until the handler returns.
type Handler func(tx *keyspace.Tx, args [][]byte, w reply.Writer)

// Flags are the properties of a command. Only Write determines whether a command goes through the log or runs as a
// local read.
type Flags uint32

// Command flags. COMMAND shows those that Redis has, under Redis's names.
const (
	Write           Flags = 1 << iota // may change the keyspace, so it goes through the log
	ReadOnly                          // never changes the keyspace
	DenyOOM                           // rejected when the memory or disk limit is reached
	Fast                              // does bounded work, so it may run on an event loop
	Admin                             // administrative
	PubSub                            // related to Pub/Sub
	NoScript                          // not callable from scripts
	Blocking                          // may block the client
	Loading                           // allowed while the dataset is loading
	Stale                             // allowed on a replica that lost its leader
	SkipMonitor                       // not shown by MONITOR
	SkipSlowlog                       // not shown in the slow log
	Asking                            // allowed on an importing slot
	NoAuth                            // allowed before authentication
	MayReplicate                      // replicated although it is not a write
	NoAsyncLoading                    // rejected during asynchronous loading
	NoMulti                           // rejected inside MULTI
	MovableKeys                       // key positions depend on the arguments
	AllowBusy                         // allowed while a script is running too long
	LongRead                          // a potentially slow read; runs on a worker over a view, unless it has GivesUpIfLong
	TouchesAll                        // may change keys that it does not name: FLUSHALL, SWAPDB
	RunsScript                        // runs a script, which may use undeclared keys; COMMAND hides Write and DenyOOM
	NoMandatoryKeys                   // accepts keys, but may be called without any
	Libraries                         // operates on the shard's function libraries, not on keys; COMMAND hides ReadOnly
	Tells                             // only reports server state
)

// KeyUse describes how a command uses the keys of one KeySpec. The values correspond to the flags of Redis's key
// specifications.
type KeyUse uint16

// Key specification flags.
const (
	RO            KeyUse = 1 << iota // reads the value or its metadata
	RW                               // reads and modifies the value
	OW                               // overwrites the value without reading it
	RM                               // removes the key
	Access                           // returns, copies or otherwise exposes the stored data
	Update                           // changes existing data
	Insert                           // adds data without changing existing data
	Delete                           // deletes data
	NotKey                           // not a key, but hashed to a slot like one
	Incomplete                       // the specification may miss some keys
	VariableFlags                    // the other flags depend on the arguments
)

// KeySpec describes the positions of keys among a command's arguments. It has one of four forms:
//
//   - Range: the keys are at First, First+Step and so on, up to Last. A negative Last counts from the end; -1 is the
//     last argument.
//   - Counted (Numkeys > 0): the argument at position Numkeys is the number of keys, which follow it.
//   - Keyword: like a range, but positions are relative to the argument after Keyword. The search for Keyword starts at
//     position From, and runs backwards from the end if From is negative.
//   - Unknown (First, Numkeys and Keyword are all unset): the arguments do not determine the keys.
type KeySpec struct {
	First, Last, Step int
	Numkeys           int
	Keyword           string
	From              int
	// Over lists options whose arguments the keyword search skips. If it is set, the keyword must be followed by an
	// argument, and its last occurrence counts, or its first if the keys extend to the last argument.
	Over  []Operands
	Shown bool // COMMAND shows Keyword, although a plain search may disagree with one that uses Over
	Begin int  // start of a search with Over; 0 means From, which COMMAND shows
	Limit int  // if above 1, only the first 1/Limit of the remaining arguments are keys
	Use   KeyUse
	Notes string
}

// Operands gives the number of arguments that follow an option keyword.
type Operands struct {
	Word  string
	Count int
}

// Unknown reports whether COMMAND shows the specification with the type "unknown".
func (s *KeySpec) Unknown() bool { return s.hasNoPositions() || len(s.Over) > 0 && !s.Shown }

// hasNoPositions reports whether the arguments do not determine the keys.
func (s *KeySpec) hasNoPositions() bool { return s.First == 0 && s.Numkeys == 0 && s.Keyword == "" }

// Command is the descriptor of a command: one entry in the command table.
type Command struct {
	Name   string // upper case
	Arity  int    // number of arguments, including the name; -n means at least n
	Flags  Flags
	Traits Traits
	Keys   []KeySpec
	Do     Handler
	Gets   bool // a write whose key lookups count as hits and misses, like those of a read
	Tried  bool // a write that often turns its client away without a change; it can run as a plain read, and calls deferToLog

	Builds bool // a read that may grant its client a lease to compute a value (cache.go)
	Fills  bool // a write that may use such a lease

	Grows  Growth                    // what determines the size of a write's result
	offset func(args [][]byte) int64 // implements Offset; set for GrowsToOffset

	// These properties depend on the arguments, whose arity the caller has checked. Each may be nil.
	blind        func(args [][]byte) bool   // implements Blind
	overwrites   func(args [][]byte) bool   // implements Overwrites
	variableUse  func(args [][]byte) KeyUse // narrows a key specification with VariableFlags, or returns 0
	databaseArgs func(args [][]byte) []int  // returns the positions of database numbers, which the caller must not modify
	clusterError func(args [][]byte) string // implements DeniedInCluster
	elements     elementsFunc               // for feeds; nil if the command may change any part of a collection

	record recordMode // how a Recording captures the command's effects; subcommands use that of their container

	Event         string         // keyspace event for the key at position 1; if empty, the handler emits the events
	event         keyspace.Event // Event with its class
	reportsMisses bool           // whether key misses emit events

	probe func(tx *keyspace.Tx, args [][]byte) // replaces Do in trial runs (probes.go); may be nil

	blockSpec *blockingSpec // nil unless the command blocks
	feed      feedTraits

	extended        *extendedForm // arguments that early releases rejected (logged_names.go); nil if there are none, or only databaseArgs
	legacyAccess    rights.Access // permissions that entries below levelExactModules require in addition
	legacyRejection *Command      // used by Resolve to replay a call that older releases rejected; nil if the handler rejects it

	generation ScriptOptions // first generation of scripts that can call the command (scripts_generations.go)

	Group      string    // Redis's documentation group: "string", "bitmap", "generic", …
	Since      string    // the Redis version that introduced it
	Summary    string    // one sentence for COMMAND DOCS
	Syntax     string    // the arguments, in the notation of ParseSyntax
	Complexity string    // time complexity; N is the size of the input, and M the number of elements returned or changed
	Extra      string    // ACL categories besides those that Group and Flags imply, separated by spaces; -name removes one
	Tips       []string  // command tips, such as "nondeterministic_output"
	Sub        []Command // subcommands; a command that has any is called a container
}

// Run calls the handler and emits the descriptor's event. If the command is a read or sets Gets, and w implements
// reply.Lookups, Run also reports the key hits and misses to w.
func (c *Command) Run(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if tx.TracksChanges() {
		c.runWithFeeds(tx, args, w)
		return
	}
	c.run(tx, args, w)
}

// run is Run without the records of feeds.
func (c *Command) run(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if c.reportsMisses {
		tx.TellMisses(true)
	}
	if tx.WantsOverwrites() {
		c.noteOverwrites(tx, args)
	}
	if c.mayPause() {
		tx.AllowPauses()
	}
	tx.ReuseBuffers(c.Has(copiesElements))
	if r := recordingOf(tx); r != nil {
		r.run(c, tx, args, w)
	} else if tx.TracesLoss() {
		c.runTraced(tx, args, w)
	} else {
		c.Do(tx, args, w)
	}
	tx.EndCommand()
	if c.event.Class != 0 {
		tx.TellChange(args[1], c.event)
	}
	c.reportLookups(tx, w)
}

// mayPause reports whether the command reaches its data only by looking up or scanning keys; see keyspace.Tx.AllowPauses.
func (c *Command) mayPause() bool {
	return (len(c.Keys) > 0 || c.Flags&ReadOnly != 0) && c.Flags&(RunsScript|TouchesAll) == 0
}

// reportLookups passes the key hits and misses of a read that has just run to w. A write that has run outside the log passes only the
// misses that have events.
func (c *Command) reportLookups(tx *keyspace.Tx, w reply.Writer) {
	counts := c.Flags&Write == 0 || c.Gets
	if !counts && (len(tx.Missed()) == 0 || c == execCommand) {
		return
	}
	if l, ok := w.(reply.Lookups); ok {
		if counts {
			l.Looked(tx.Lookups())
		}
		for _, k := range tx.Missed() {
			l.Missed(k.DB, k.Key)
		}
	}
}

// Answer runs a read outside of a log entry. Unlike Run, it records no effects.
func (c *Command) Answer(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if c.reportsMisses {
		tx.TellMisses(true)
	}
	tx.ReuseBuffers(c.Has(copiesElements))
	if c.isTriedIn(tx) {
		c.runUntilChange(tx, args, func() { c.Do(tx, args, w) })
	} else {
		c.Do(tx, args, w)
	}
	tx.EndCommand()
	c.reportLookups(tx, w)
}

// deferToLog is called by the handler of a Tried command before its first change. If the command is running as a read,
// deferToLog marks it to run again through the log and returns true, and the handler must return.
func deferToLog(tx *keyspace.Tx) bool {
	if mode := tx.Mode(); mode != keyspace.Reading && mode != keyspace.Detached {
		return false
	}
	tx.SetWouldChange()
	return true
}

// oneKey returns the specification of a single key at position 1.
func oneKey(use KeyUse) []KeySpec {
	return []KeySpec{{First: 1, Last: 1, Step: 1, Use: use}}
}

// allKeys returns the specification of a command whose arguments are all keys.
func allKeys(use KeyUse) []KeySpec {
	return []KeySpec{{First: 1, Last: -1, Step: 1, Use: use}}
}

// IsRead reports whether the command runs without the log, so that a replica can serve it to a client that accepts
// stale data.
func (c *Command) IsRead() bool { return c.Flags&(ReadOnly|Write) == ReadOnly }

// ArityOK reports whether n arguments, including the command name, satisfy the arity.
func (c *Command) ArityOK(n int) bool { return n == c.Arity || c.Arity < 0 && n >= -c.Arity }
