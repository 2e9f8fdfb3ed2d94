package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Effects receives the effects of applied commands, as commands for a Redis replica that held the same data before.
// Apply calls its methods with the keyspace lock held, so they must not block.
type Effects interface {
	// Effect receives the next command, for database db. args are valid only during the call.
	Effect(db int, args ...[]byte)
	// Applied marks the end of a logged command. The effects since the previous call form one atomic unit.
	Applied()
	// Lost reports that the sequence of effects is broken, so that later effects are unusable.
	Lost(err error)
}

// Recording translates the effects of the log into commands for a Redis replica. Replaying the original command there
// could give a different result: a key may have expired, a member may have been chosen at random, or Redis may not
// support an option. A command is therefore recorded in one of three ways:
//
//   - verbatim, if it has the same effect on Redis
//   - as the resulting state of the part that it names, such as a field, a TTL or a stream entry
//   - otherwise, as the new values of the keys that it changed
//
// A command that changes a small part of a large value needs one of the first two. The removal of an expired key is
// recorded before the command that found it, because a Redis replica does not expire keys itself. Scripts and
// transactions are recorded as the effects of their commands.
//
// Recording implements keyspace.Recorder.
type Recording struct {
	keys *keyspace.Keyspace
	to   Effects

	depth         int          // nesting depth of running commands; scripts and transactions contain others
	hasEffects    bool         // effects were sent since the last call of Applied
	reapingFields bool         // the next call of Reaped is for expired fields or members, not for the key
	changed       []changedKey // keys that the running command changed and that are not recorded yet
	names         []byte       // the concatenated names of the changed keys
	popped        [][]byte     // members that SPOP removed
	incrementOK   []bool       // for each item of CMS.INCRBY, whether its increment succeeded
	reader        keyspace.Tx  // reads the state that the command left
	payload       []byte       // reusable buffer for DUMP payloads
}

// changedKey is a key whose name is Recording.names[from:to].
type changedKey struct{ db, from, to int }

// drainChanged calls record for each changed key and then clears the list.
func (r *Recording) drainChanged(record func(db int, key []byte)) {
	for _, k := range r.changed {
		record(k.db, r.names[k.from:k.to])
	}
	r.changed, r.names = r.changed[:0], r.names[:0]
}

// NewRecording returns a Recording of keys that sends its effects to to. Recording starts when the result is registered
// as an observer of the keyspace.
func NewRecording(keys *keyspace.Keyspace, to Effects) *Recording {
	return &Recording{keys: keys, to: to}
}

// recordingOf returns the Recording that observes tx, or nil.
func recordingOf(tx *keyspace.Tx) *Recording {
	r, _ := tx.Recorder().(*Recording)
	return r
}

// recordMode selects how the effect of a command is recorded.
type recordMode uint8

const (
	byValue             recordMode = iota // the new values of the changed keys
	verbatim                              // the command itself, which Redis 7.0 must support with the same effects
	byDeadline                            // the TTLs of the changed keys
	byField                               // the state of the field in args[2]
	byFields                              // the state of the fields in the FIELDS clause
	byPoppedMembers                       // the members that SPOP removed
	byNamedMembers                        // the state of the members in the MEMBERS clause
	verbatimOrUnlink                      // the command itself, or UNLINK if it deleted the key
	verbatimThenUnlink                    // the command itself, followed by UNLINK if it deleted its first key
	byEntry                               // the entry that XADD appended
	byLength                              // the stream's new length
	verbatimIfLarge                       // the command itself if the key held a large filter or sketch, otherwise byValue
	byCounts                              // the increments of CMS.INCRBY that succeeded
	byHandler                             // the handler records its own effects
	byCountsIfLarge                       // byCounts if the key held a large sketch, otherwise byValue
	byHandlerAcrossKeys                   // byHandler, or byValue if the source and the destination are the same key
)

// initRecordModes passes a container's mode on to its subcommands.
func (c *Command) initRecordModes() {
	for i := range c.Sub {
		c.Sub[i].record = c.record
	}
}

// recordMode returns how a call of c is recorded.
func (c *Command) recordMode(args [][]byte) recordMode {
	switch {
	case c.record != byHandlerAcrossKeys:
		return c.record
	case bytes.Equal(args[1], args[2]):
		return byValue
	}
	return byHandler
}

// run calls the handler of c and records its effects.
func (r *Recording) run(c *Command, tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	r.recordValues() // flush the changes that the enclosing command has made so far
	db, libraries, mode := tx.DB(), tx.Libraries(), c.recordMode(args)
	if mode == byPoppedMembers {
		w = popCapture{w, r}
	}
	if mode == verbatimIfLarge || mode == byCountsIfLarge {
		mode = r.filterRecordMode(db, args[1], tx.Now())
	}
	if mode == verbatim && c.record == byCountsIfLarge {
		mode, r.incrementOK = byCounts, r.incrementOK[:0]
		w = incrementCapture{w, r}
	}
	defer r.restoreDepth(r.depth)
	r.depth++
	c.Do(tx, args, w)
	if now := tx.Libraries(); now != libraries {
		r.recordLibraries(now)
	}
	if len(r.changed) > 0 {
		r.record(mode, db, args)
	}
	r.changed, r.names, r.popped = r.changed[:0], r.names[:0], r.popped[:0]
	r.endCommand()
}

// restoreDepth is deferred by each level of nesting, because a command that is unwound never reaches endCommand.
func (r *Recording) restoreDepth(depth int) { r.depth = depth }

// endCommand leaves one level of nesting. The effects of the outermost command are complete then.
func (r *Recording) endCommand() {
	if r.depth--; r.depth == 0 && r.hasEffects {
		r.hasEffects = false
		r.to.Applied()
	}
}

// record records the effects of a command that changed keys, in the given mode.
func (r *Recording) record(mode recordMode, db int, args [][]byte) {
	switch mode {
	case verbatim:
		r.effect(db, Unlogged(args)...)
	case verbatimOrUnlink:
		r.recordVerbatimOrUnlink(db, args)
	case verbatimThenUnlink:
		r.effect(db, Unlogged(args)...)
		r.recordIfDeleted(db, args[1])
	case byDeadline:
		r.recordKeyTTLs()
	case byField:
		r.recordFields(db, args[1], args[2:3])
	case byFields:
		r.recordFields(db, args[1], elementsAfterKeyword(args, "FIELDS"))
	case byNamedMembers:
		r.recordMembers(db, args[1], elementsAfterKeyword(args, "MEMBERS"))
	case byPoppedMembers:
		r.recordPopped(db, args[1])
	case byEntry:
		r.recordXAdd(db, args)
	case byLength:
		r.recordXTrim(db, args)
	case byCounts:
		r.recordIncrements(db, args)
	case byHandler:
	default:
		r.recordValues()
	}
}

// effect sends one command to the receiver.
func (r *Recording) effect(db int, args ...[]byte) {
	r.hasEffects = true
	r.to.Effect(db, args...)
}

// Touched implements keyspace.Observer.
func (r *Recording) Touched(db int, key []byte) {
	if r.depth == 0 || db >= keyspace.Databases { // a key's note changed; Redis has no notes
		return
	}
	for _, k := range r.changed[max(len(r.changed)-changedKeyLookback, 0):] {
		if k.db == db && bytes.Equal(r.names[k.from:k.to], key) {
			return
		}
	}
	from := len(r.names)
	r.names = append(r.names, key...)
	r.changed = append(r.changed, changedKey{db, from, len(r.names)})
}

// changedKeyLookback is the number of most recently changed keys that Touched checks for a duplicate. An undetected
// duplicate is harmless.
const changedKeyLookback = 8

// Regrouped implements keyspace.GroupObserver.
func (r *Recording) Regrouped(db int, key []byte, _ bool) { r.Touched(db, key) }

// Reaped implements keyspace.Observer.
func (r *Recording) Reaped(db int, key []byte) {
	if r.depth > 0 && !r.reapingFields && db < keyspace.Databases {
		r.effect(db, unlinkName, key)
	}
	r.reapingFields = false
}

// FieldEnded implements keyspace.Recorder.
func (r *Recording) FieldEnded(db int, key, field []byte) {
	r.reapingFields = true
	r.effect(db, hDelName, key, field)
}

// MemberEnded implements keyspace.Recorder.
func (r *Recording) MemberEnded(db int, key, member []byte) {
	r.reapingFields = true
	r.effect(db, sRemName, key, member)
}

// Flushing implements keyspace.Observer.
func (r *Recording) Flushing(db int, _ keyspace.Look) {
	if r.depth > 0 && db < keyspace.Databases {
		r.effect(db, []byte("FLUSHDB"))
	}
}

// Swapping implements keyspace.Observer.
func (r *Recording) Swapping(a, b int, _ keyspace.Look) {
	if r.depth > 0 {
		r.effect(a, []byte("SWAPDB"), decimal(a), decimal(b))
	}
}

// Replaced implements keyspace.ReplacementObserver.
func (r *Recording) Replaced() { r.to.Lost(errReplaced) }

// Leaving implements keyspace.SlotObserver. The keys still exist, so their departure must not be recorded as a flush.
func (r *Recording) Leaving(func(slot uint16) bool) { r.to.Lost(errSlotsLeave) }

// popCapture wraps the reply writer of SPOP to capture the members that it removes.
type popCapture struct {
	reply.Writer
	recording *Recording
}

// Bulk captures a popped member and passes it on.
func (w popCapture) Bulk(b []byte) {
	w.recording.popped = append(w.recording.popped, bytes.Clone(b))
	w.Writer.Bulk(b)
}
