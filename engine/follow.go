package engine

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A shard of a standby cluster applies the entries of another cluster's log. They are wrapped in entries of the standby's own
// log, so that all its replicas receive them. A wrapper entry has followedFlag and one command:
//
//	LARDER.FOLLOW after position [id entry]...
//
//	after     index of the last source entry that the shard must have applied; on a mismatch the command is a duplicate and is ignored.
//	          0: the shard starts following
//	position  keyspace.Followed as of the last entry; empty: the shard stops following
//	id        index and term of the entry in the source's log, as uvarints
//
// Each entry is applied exactly as on the source: its original index, term, clock and seed determine the outcome.

const followCommand = "LARDER.FOLLOW"

// levelResetAtPromotion is the feature level from which the end of following appends a reset record to each feed.
const levelResetAtPromotion = 6

// Foreign is an entry of another cluster's log.
type Foreign struct {
	Index, Term uint64
	Data        []byte
}

// Follow returns a batch that applies the source's entries that follow index after. to is the position after those entries. If to
// is nil, the shard stops following and becomes a shard of a normal cluster.
func Follow(after uint64, entries []Foreign, to *keyspace.Followed) *Batch {
	position := []byte{}
	if to != nil {
		position = []byte(to.String())
	}
	args := [][]byte{[]byte(followCommand), binary.AppendUvarint(nil, after), position}
	for _, x := range entries {
		args = append(args, binary.AppendUvarint(binary.AppendUvarint(nil, x.Index), x.Term), x.Data)
	}
	b := &Batch{flags: followedFlag}
	b.entry = appendCommand(make([]byte, entryHeader), 0, args)
	return b
}

// isFollowed reports whether an entry wraps another cluster's entries.
func isFollowed(entry []byte) bool { return len(entry) > 0 && entry[0]&followedFlag != 0 }

// followEntry is a decoded wrapper entry.
type followEntry struct {
	after   uint64
	to      *keyspace.Followed // nil if the shard stops following
	entries []Foreign
}

// decodeFollowEntry decodes the LARDER.FOLLOW command of a wrapper entry.
func decodeFollowEntry(commands []byte) (f followEntry, err error) {
	_, args, rest, err := NextCommand(commands, nil)
	if err != nil {
		return f, err
	}
	bad := fmt.Errorf("%w: invalid LARDER.FOLLOW command", ErrEntry)
	if len(args) < 3 || len(args)%2 == 0 || len(rest) > 0 || string(args[0]) != followCommand {
		return f, bad
	}
	after, n := binary.Uvarint(args[1])
	if f.after = after; n <= 0 {
		return f, bad
	}
	if len(args[2]) > 0 {
		if f.to, err = keyspace.ParseFollowed(args[2]); err != nil {
			return f, errors.Join(ErrEntry, err)
		}
	}
	for args = args[3:]; len(args) > 0; args = args[2:] {
		index, n := binary.Uvarint(args[0])
		if n <= 0 {
			return f, bad
		}
		term, m := binary.Uvarint(args[0][n:])
		if m <= 0 || isFollowed(args[1]) {
			return f, bad
		}
		f.entries = append(f.entries, Foreign{index, term, args[1]})
	}
	return f, nil
}

// follow applies a wrapper entry. If locked is set, the caller holds the exclusive lock. Otherwise follow takes the lock for each
// wrapped entry, so reads may run between them.
func (e *Engine) follow(index uint64, h Header, commands []byte, locked bool) error {
	f, err := decodeFollowEntry(commands)
	if err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	lock, unlock := e.keys.Lock, e.keys.Unlock
	if locked {
		lock, unlock = func() {}, func() {}
	}
	beginLocal := func() { // changes of the stored position use this cluster's index
		e.tx.Begin(e.keys, keyspace.Writing, 0, e.keys.Clock(), h.Seed)
		e.tx.SetIndex(index)
		e.tx.SetLevel(h.Level)
	}
	lock()
	before := e.keys.Following()
	applies := before == nil && f.after == 0 && len(f.entries) == 0 || before != nil && before.Index == f.after // otherwise it is a duplicate
	if applies && before != nil {
		beginLocal()
		e.tx.LiftFollowed()
	}
	unlock()
	for _, x := range f.entries {
		if !applies {
			break
		}
		h, rest, err := DecodeHeader(x.Data)
		e.running.begin(index, rest, nil)
		if err == nil && !locked {
			err = e.prepare(e.stampOf(h), rest, nil)
		}
		if err == nil {
			lock()
			e.keys.LongScripts().Verdicts.BeginDecided(ExtensionOf(x.Data))
			err = e.runEntry(entryID{index, x.Index, x.Term, true}, e.applyClock(h), h, rest, nil)
			unlock()
		}
		e.running.end()
		if err != nil {
			return fmt.Errorf("entry %d, with entry %d of the source: %w", index, x.Index, err)
		}
	}
	lock()
	defer unlock()
	beginLocal()
	if applies && (before != nil || e.tx.MayFollow(f.to)) {
		e.tx.SetFollowed(f.to)
	}
	if applies && before != nil && f.to == nil && h.Level >= levelResetAtPromotion && e.keys.Feeds() != nil && e.tx.Err() == nil {
		e.keys.Advance(e.stampOf(h)) // the record's ID must exceed those that consumers have seen on the source
		beginLocal()
		e.tx.ResetFeeds(keyspace.ResetByPromotion)
	}
	if err := e.tx.Err(); err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	e.finishEntry(index, len(commands))
	return nil
}

// advance moves the shard's clock forward to a local entry's timestamp, and returns the time that the entry's commands see. On a
// standby it ignores the timestamp, because only the source's entries move the clock.
func (e *Engine) advance(h Header) (now int64) {
	if e.keys.Following() != nil {
		return e.keys.Advance(0)
	}
	return e.applyClock(h)
}

// applyClock applies an entry's timestamp and correction, and returns the steady time that its commands see.
func (e *Engine) applyClock(h Header) (now int64) {
	if h.Correction != 0 {
		e.keys.SetClockOffset(h.Offset)
	}
	return e.keys.Advance(e.stampOf(h))
}

// stampOf returns an entry's steady time, or 0 if the clock has been reset since the entry was stamped.
func (e *Engine) stampOf(h Header) int64 {
	if h.OddResets != (e.keys.ClockResets()%2 == 1) {
		return 0
	}
	// If the proposer did not know the current offset, either its date or its steady time is wrong. The earlier reading
	// expires no key prematurely.
	return h.Clock - max(h.Offset, e.keys.ClockOffset())
}

// ErrFollows reports that the source cluster was itself a standby when it logged an entry.
var ErrFollows = errors.New("the source was itself a standby at that time: start this cluster from a backup taken after the source's promotion")

// CheckForeign returns an error if an entry of another cluster's log cannot be applied. Such an entry must not be logged, because
// it would stop all replicas.
func CheckForeign(entry []byte) error {
	h, rest, err := DecodeHeader(entry)
	if err == nil && h.followed {
		err = ErrFollows
	}
	var args [][]byte
	for err == nil && len(rest) > 0 {
		var db int
		if db, args, rest, err = NextCommand(rest, args[:0]); err != nil {
			break
		}
		cmd := command.Lookup(args[0])
		if cmd == nil {
			return fmt.Errorf("%w: it holds the unknown command %q", ErrFeatureLevel, args[0])
		}
		if cmd = cmd.Resolve(args); db >= keyspace.Databases || !cmd.ArityOK(len(args)) || cmd.Do == nil {
			return fmt.Errorf("%w: %s with %d arguments on database %d", ErrFeatureLevel, cmd.Name, len(args), db)
		}
		if cmd == command.Exec() {
			if _, err = command.CheckExec(args); err != nil {
				err = execError(err)
			}
		}
	}
	return err
}
