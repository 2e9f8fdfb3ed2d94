package engine

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A shard of a standby cluster applies the entries of another cluster's log. They go through the standby's own log, so that all of its replicas
// have them. An entry with such entries (followedLevel) has one command:
//
//	LARDER.FOLLOW after position [place entry]...
//
//	after     index of the last entry that the shard must have applied before; otherwise the command does nothing, as it was logged twice.
//	          0: the shard begins to follow
//	position  keyspace.Followed as of the last entry; empty: the following ends
//	place     index and term that the entry has in the source's log, as uvarints
//
// Each entry is applied as the source has applied it: its own index, term, clock and seed determine the outcome.

const followCommand = "LARDER.FOLLOW"

// Foreign is an entry of another cluster's log.
type Foreign struct {
	Index, Term uint64
	Data        []byte
}

// Follow makes a batch that applies entries which come after the one at index after. to is the position after them; nil: the shard ends the
// following, and becomes one of a normal cluster.
func Follow(after uint64, entries []Foreign, to *keyspace.Followed) *Batch {
	position := []byte{}
	if to != nil {
		position = []byte(to.String())
	}
	args := [][]byte{[]byte(followCommand), binary.AppendUvarint(nil, after), position}
	for _, x := range entries {
		args = append(args, binary.AppendUvarint(binary.AppendUvarint(nil, x.Index), x.Term), x.Data)
	}
	b := &Batch{level: followedLevel}
	b.entry = appendCommand(make([]byte, entryHeader), 0, args)
	return b
}

// isFollowed says whether an entry has another cluster's entries.
func isFollowed(entry []byte) bool { return len(entry) > 0 && entry[0]&followedLevel != 0 }

// following is an entry with another cluster's entries, taken apart.
type following struct {
	after   uint64
	to      *keyspace.Followed // nil: the following ends
	entries []Foreign
}

// openFollowed takes the commands' bytes of such an entry apart.
func openFollowed(commands []byte) (f following, err error) {
	_, args, rest, err := NextCommand(commands, nil)
	if err != nil {
		return f, err
	}
	bad := fmt.Errorf("%w: no entries of another cluster", ErrEntry)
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

// follow applies an entry with another cluster's entries. Readers may come in between two of those, unless the lock is held already.
func (e *Engine) follow(index uint64, h Header, commands []byte, locked bool) error {
	f, err := openFollowed(commands)
	if err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	lock, unlock := e.keys.Lock, e.keys.Unlock
	if locked {
		lock, unlock = func() {}, func() {}
	}
	own := func() { // for changes of the note, which have this cluster's index
		e.tx.Begin(e.keys, keyspace.Writing, 0, e.keys.Clock(), h.Seed)
		e.tx.SetIndex(index)
		e.tx.SetLevel(h.Level)
	}
	lock()
	before := e.keys.Following()
	applies := before == nil && f.after == 0 && len(f.entries) == 0 || before != nil && before.Index == f.after // otherwise it was logged twice
	if applies && before != nil {
		own()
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
			err = errors.Join(e.settleFor(rest, nil), e.warmFor(h.Clock, rest, nil))
		}
		if err == nil {
			lock()
			err = e.runEntry(logged{index, x.Index, x.Term, true}, e.keys.Advance(h.Clock), h, rest, nil)
			unlock()
		}
		e.running.end()
		if err != nil {
			return fmt.Errorf("entry %d, with entry %d of the source: %w", index, x.Index, err)
		}
	}
	lock()
	defer unlock()
	own()
	if applies && (before != nil || e.tx.MayFollow(f.to)) {
		e.tx.SetFollowed(f.to)
	}
	if err := e.tx.Err(); err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	e.done.bytes.Add(int64(len(commands)))
	e.applied.Store(index)
	return nil
}

// advance is the time that the commands of an entry of this cluster see. The clock of a shard that follows is the source's.
func (e *Engine) advance(stamp int64) (now int64) {
	if e.keys.Following() != nil {
		stamp = 0
	}
	return e.keys.Advance(stamp)
}

// ErrFollows says that a cluster followed another one itself when an entry was logged.
var ErrFollows = errors.New("the source was a standby itself at that time: this cluster has to begin with a backup from after its promotion")

// CheckForeign says whether an entry of another cluster's log can be applied. One that cannot must not be logged: it would stop all replicas.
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
		row := command.Lookup(args[0])
		if row == nil {
			return fmt.Errorf("%w: it holds the unknown command %q", ErrFeatureLevel, args[0])
		}
		if row = row.Resolve(args); db >= keyspace.Databases || !row.ArityOK(len(args)) || row.Do == nil {
			return fmt.Errorf("%w: %s with %d arguments on database %d", ErrFeatureLevel, row.Name, len(args), db)
		}
		if row == command.Exec() {
			if _, err = command.CheckExec(args); err != nil {
				err = execError(err)
			}
		}
	}
	return err
}
