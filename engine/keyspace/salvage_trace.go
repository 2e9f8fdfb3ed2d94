package keyspace

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// The log that follows a salvaged checkpoint was written when the lost keys still existed. Its replay is therefore
// traced. A command that looks up a key in doubt may take another course than it originally did, so the doubt spreads to
// the keys that it writes, and to those that it might have written. A script counts as one command.

// doubt is how far the value of a key may differ from the one that clients last saw.
type doubt uint8

const (
	certain doubt = iota
	older         // it comes from a backup, or has been derived from such a value
	suspect       // a script may have written the key; it is lost if it exists
	lost
)

// TracedCommand describes a command to the trace of a salvage.
type TracedCommand struct {
	// Writes are the keys that the arguments name for writing.
	Writes []Key
	// Separate reports that the outcome for each key depends on no other key.
	Separate bool
	// Overwrites reports in addition that the outcome does not depend on the earlier state of the key.
	Overwrites bool
	// Draws reports that the data may determine how many random numbers or tokens the command takes.
	Draws bool
}

// UncertainEntry is a log entry with a script that has used a key in doubt. It may originally have written any key.
type UncertainEntry struct {
	Index uint64
	Key   Key // the first key in doubt; its name is nil if the script has listed or counted the keys of the database
}

// lossTrace follows the commands that a keyspace applies after a salvage.
type lossTrace struct {
	*Salvage
	now *Keyspace

	depth   int // of nested commands
	command tracedRun

	// The sequences of random numbers and tokens are in doubt for the rest of the millisecond drawnAt.
	drawDoubt doubt
	drawnAt   int64
}

// tracedRun is the trace of the running command.
type tracedRun struct {
	TracedCommand
	doubt    doubt
	cause    Key
	script   bool
	written  map[displacedKey]bool // true if the key has been replaced or deleted
	mentions []displacedKey
}

// Trace makes now, a keyspace that continues from the salvaged checkpoint, update the lost keys with each command that it
// applies. Only one goroutine may use now from here on.
func (s *Salvage) Trace(now *Keyspace) {
	if now.trace == nil || now.trace.Salvage != s {
		now.trace = &lossTrace{Salvage: s, now: now}
	}
}

// TracesLoss reports whether commands must call BeginTrace and EndTrace.
func (tx *Tx) TracesLoss() bool { return tx.ks.trace != nil && tx.mode == Writing }

// BeginTrace starts the trace of a command. One that another command calls is a part of that.
func (tx *Tx) BeginTrace(c TracedCommand) {
	t := tx.ks.trace
	if t.depth++; t.depth == 1 {
		t.command = tracedRun{TracedCommand: c, written: map[displacedKey]bool{}}
	}
	t.command.Draws = t.command.Draws || c.Draws
	for _, k := range c.Writes {
		t.write(k.DB, k.Key, false)
	}
}

// TraceScript declares the running command a script. names are the strings that it may use as keys.
func (tx *Tx) TraceScript(names [][]byte, draws bool) {
	c := &tx.ks.trace.command
	c.script, c.Draws = true, c.Draws || draws
	for _, name := range names {
		c.mentions = append(c.mentions, tx.ks.trace.keyOf(tx.db, name))
	}
}

// EndTrace ends the trace that BeginTrace has started.
func (tx *Tx) EndTrace() {
	t := tx.ks.trace
	if t.depth--; t.depth > 0 {
		return
	}
	c := &t.command
	for k, replaced := range c.written {
		if c.Overwrites && replaced {
			t.setDoubt(k, certain)
		} else if !c.Separate && c.doubt != certain {
			t.setDoubt(k, max(c.doubt, t.doubts[k]))
		}
	}
	if c.Separate || c.doubt == certain {
		return
	}
	if c.Draws {
		t.drawDoubt, t.drawnAt = max(c.doubt, t.doubtOfDraws(tx.now)), tx.now
	}
	for _, k := range c.mentions {
		if c.doubt == lost && t.doubts[k] < suspect {
			t.setDoubt(k, suspect)
		}
	}
	if n := len(t.uncertain); c.script && (n == 0 || t.uncertain[n-1].Index != tx.index) {
		t.uncertain = append(t.uncertain, UncertainEntry{tx.index, c.cause})
	}
}

func (t *lossTrace) keyOf(db int, key []byte) displacedKey {
	return displacedKey{t.now.mu.dbs[db].Number, string(key)}
}

// dependOn records that the running command has seen something in doubt.
func (t *lossTrace) dependOn(d doubt, cause Key) {
	if d == suspect {
		d = lost
	}
	if c := &t.command; d > c.doubt {
		c.doubt, c.cause = d, Key{cause.DB % Databases, bytes.Clone(cause.Key)}
	}
}

// traceRead records the lookup of a key or a note.
func (tx *Tx) traceRead(db int, key []byte) {
	if t := tx.ks.trace; t != nil {
		t.read(db, key)
	}
}

func (t *lossTrace) read(db int, key []byte) {
	if t.depth > 0 {
		t.dependOn(t.doubtOf(t.now, Key{db, key}), Key{db, key})
	}
}

// traceWrite records the change of a key. replaced reports that nothing of its earlier state remains.
func (tx *Tx) traceWrite(db int, key []byte, replaced bool) {
	if t := tx.ks.trace; t != nil {
		t.write(db, key, replaced)
	}
}

func (t *lossTrace) write(db int, key []byte, replaced bool) {
	if t.depth > 0 {
		k := t.keyOf(db, key)
		t.command.written[k] = t.command.written[k] || replaced
	}
}

// traceListing records that the keys of a database are listed or counted. Only a script can act on the result.
func (tx *Tx) traceListing(db int) {
	t := tx.ks.trace
	if t == nil || t.depth == 0 || !t.command.script {
		return
	}
	space := t.now.mu.dbs[db].Number
	t.dependOn(t.spaceDoubts[space], Key{DB: db})
	if slices.ContainsFunc(t.runs, func(l store.Loss) bool { return l.Overlaps(store.InNamespace(space)) }) {
		t.dependOn(lost, Key{DB: db})
	}
}

// traceDraw records that a random number or a token is taken.
func (tx *Tx) traceDraw() {
	if t := tx.ks.trace; t != nil && t.depth > 0 {
		t.dependOn(t.doubtOfDraws(tx.now), Key{DB: tx.db})
	}
}

func (t *lossTrace) doubtOfDraws(now int64) doubt {
	if now != t.drawnAt {
		return certain
	}
	return t.drawDoubt
}

// doubtOf returns the doubt about a key of now.
func (s *Salvage) doubtOf(now *Keyspace, k Key) doubt {
	sp := now.mu.dbs[k.DB]
	d, known := s.doubts[displacedKey{sp.Number, string(k.Key)}]
	if known || len(s.runs) == 0 {
		return d
	}
	p := now.position(sp, k.Key)
	if s.sieve.MayHaveLost(p, k.Key) && slices.ContainsFunc(s.runs, func(l store.Loss) bool { return l.Contains(p, k.Key) }) {
		return lost
	}
	return certain
}

func (s *Salvage) setDoubt(k displacedKey, d doubt) {
	if _, known := s.doubts[k]; known || d != certain || len(s.runs) > 0 {
		s.doubts[k], s.spaceDoubts[k.space] = d, max(d, s.spaceDoubts[k.space])
	}
}

// LostIn returns the keys of now that are lost by name, in order.
func (s *Salvage) LostIn(now *Keyspace) []Key {
	return s.keysIn(now, func(d doubt, exists func() bool) bool { return d == lost || d == suspect && exists() })
}

// OlderIn returns the keys of now that have a value from TakeOlder, or one that has been derived from such a value.
func (s *Salvage) OlderIn(now *Keyspace) []Key {
	return s.keysIn(now, func(d doubt, exists func() bool) bool { return d == older && exists() })
}

// Uncertain returns the traced entries that may originally have written other keys than those in doubt.
func (s *Salvage) Uncertain() []UncertainEntry { return s.uncertain }

func (s *Salvage) keysIn(now *Keyspace, selected func(d doubt, exists func() bool) bool) (keys []Key) {
	now.Lock()
	defer now.Unlock()
	var tx Tx
	for k, d := range s.doubts {
		db := slices.IndexFunc(now.mu.dbs[:Databases], func(sp *front.Space) bool { return sp.Number == k.space })
		key := Key{DB: db, Key: []byte(k.key)}
		if db >= 0 && selected(d, func() bool {
			tx.Begin(now, Riding, db, 0, 0) // at time 0 nothing has expired
			_, exists := tx.PeekHead(db, key.Key)
			return exists || tx.err != nil
		}) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b Key) int { return cmp.Or(cmp.Compare(a.DB, b.DB), bytes.Compare(a.Key, b.Key)) })
	return keys
}
