package engine

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/command"
)

// A write to a small collection depends on its key alone, unless it makes the collection large: large ones are numbered in log order.
// A replay cannot tell without reading the key. But Apply is deterministic, so the process that applied the entry before can leave a
// hint. An entry without one is applied at once.
//
// Encoded hints are little-endian 8-byte numbers: hintsVersion, the shard's hash seed, after, upTo, term, the number of exceptions,
// the exceptions, and the XXH3 of all that. Any further bytes are ignored.

const (
	hintsVersion      = 1
	hintsHeaderFields = 6
	maxHintExceptions = 400 // the hints fit into a page
)

var errBadHints = errors.New("the hints are damaged, or belong to another shard or release")

// ReplayHints states which entries have neither created nor changed a large collection. The zero value covers no entry.
type ReplayHints struct {
	after, upTo uint64   // it covers the entries in (after, upTo]
	term        uint64   // of the entry at upTo
	exceptions  []uint64 // ascending indexes
}

// LastEntry returns the last entry that the hints cover. They are true of any log that has this entry.
func (h *ReplayHints) LastEntry() (index, term uint64) { return h.upTo, h.term }

// keepsSmall reports whether the entry at index is known to change only small collections.
func (h *ReplayHints) keepsSmall(index uint64) bool {
	_, isException := slices.BinarySearch(h.exceptions, index)
	return h.after < index && index <= h.upTo && !isException
}

// add extends the hints by an entry, unless that is being applied again.
func (h *ReplayHints) add(index, term uint64, keepsSmall bool) {
	if index <= h.upTo {
		return
	}
	h.upTo, h.term = index, term
	if keepsSmall {
		return
	}
	if len(h.exceptions) == maxHintExceptions {
		const dropped = maxHintExceptions / 2
		h.after = h.exceptions[dropped-1]
		h.exceptions = slices.Delete(h.exceptions, 0, dropped)
	}
	h.exceptions = append(h.exceptions, index)
}

// hintRecorder has the hints for the next process.
type hintRecorder struct {
	ReplayHints             // guarded by the keyspace's lock
	isUnsaved   atomic.Bool // they cover an entry that needs them, and have not been encoded since
}

// restartAt forgets all entries, because the state is now that of the checkpoint at index.
func (r *hintRecorder) restartAt(index uint64) {
	r.ReplayHints = ReplayHints{after: index, upTo: index}
}

// deferrability is what a replay needs in order to defer a command, or all commands of an entry. A higher value needs more.
type deferrability uint8

const (
	deferrable deferrability = iota
	deferrableWithHint
	notDeferrable
)

// deferrabilityOf returns the deferrability of a valid command, regardless of the size of its arguments.
func deferrabilityOf(cmd *command.Command, args [][]byte) deferrability {
	switch {
	case cmd.Has(command.DeferrableIfSmall):
		return deferrableWithHint
	case !cmd.Has(command.Deferrable), cmd.Keys[0].Last < 0 && len(args) > 2: // the latter has several keys
		return notDeferrable
	}
	return deferrable
}

// noteForReplay records what a replay may do with the entry that has just been applied. It has run the given number of commands. Hints
// are worth saving only if the data exceeds the memory. Otherwise a replay loads whole slots, which costs little for each key.
func (e *Engine) noteForReplay(index, term uint64, commands int64, keepsSmall bool) {
	e.hints.add(index, term, keepsSmall)
	switch {
	case e.deferrability == deferrable:
	case e.deferrability == deferrableWithHint && keepsSmall && e.keys.ExceedsBudget():
		e.done.hinted.Add(commands)
		e.hints.isUnsaved.Store(true)
	default:
		e.done.eager.Add(commands)
	}
}

// HasUnsavedHints reports whether a restart would gain from a new result of AppendReplayHints. It needs no lock.
func (e *Engine) HasUnsavedHints() bool { return e.hints.isUnsaved.Load() }

// AppendReplayHints appends the encoded hints for the entries that have been applied. They need not be stored durably.
func (e *Engine) AppendReplayHints(b []byte) []byte {
	start, seed := len(b), e.keys.Seed()
	e.keys.RLock()
	defer e.keys.RUnlock()
	h := &e.hints
	h.isUnsaved.Store(false)
	header := [hintsHeaderFields]uint64{hintsVersion, seed, h.after, h.upTo, h.term, uint64(len(h.exceptions))}
	for _, n := range append(header[:], h.exceptions...) {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	return binary.LittleEndian.AppendUint64(b, xxh3.Hash(b[start:]))
}

// DecodeReplayHints decodes the result of AppendReplayHints in an earlier process.
func (e *Engine) DecodeReplayHints(b []byte) (h ReplayHints, err error) {
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	fields := len(b) / 8
	if fields <= hintsHeaderFields || field(0) != hintsVersion || field(1) != e.keys.Seed() || field(5) > maxHintExceptions {
		return h, errBadHints
	}
	end := hintsHeaderFields + int(field(5))
	if end >= fields || field(end) != xxh3.Hash(b[:8*end]) {
		return h, errBadHints
	}
	h = ReplayHints{after: field(2), upTo: field(3), term: field(4)}
	for i := hintsHeaderFields; i < end; i++ {
		h.exceptions = append(h.exceptions, field(i))
	}
	return h, nil
}

// UseReplayHints lets PutOff apply to further entries. The caller has checked that its log has h.LastEntry. It must precede Apply.
func (e *Engine) UseReplayHints(h ReplayHints) { e.backlog.hints = h }
