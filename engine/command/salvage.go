package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// runTraced calls the handler while a salvage traces which keys depend on lost ones. Each command of a transaction is
// traced by itself.
func (c *Command) runTraced(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if c != execCommand {
		overwrites := c.Overwrites(args)
		tx.BeginTrace(keyspace.TracedCommand{
			Writes: c.writtenKeys(tx.DB(), args), Overwrites: overwrites, Draws: c.mayDraw(),
			Separate: overwrites || c.Internal() && c.Blind(args), // expiry and eviction
		})
		defer tx.EndTrace() // a script's abort may unwind the command
	}
	c.Do(tx, args, w)
}

// writtenKeys returns the keys that args name, except those that the command only reads.
func (c *Command) writtenKeys(db int, args [][]byte) (keys []keyspace.Key) {
	if c.IsRead() {
		return nil
	}
	for i := range c.Keys {
		s := &c.Keys[i]
		if s.hasNoPositions() || c.UseOf(s, args)&(RO|NotKey) != 0 || i > 0 && c.Has(CrossesDatabases) {
			continue
		}
		first, last, err := s.bounds(args)
		for at := first; err == nil && at <= last; at += max(1, s.Step) {
			keys = append(keys, keyspace.Key{DB: db, Key: args[at]})
		}
	}
	if c.Has(CrossesDatabases) {
		to, key := c.destination(db, args)
		keys = append(keys, keyspace.Key{DB: to, Key: key})
	}
	return keys
}

// mayDraw reports whether the data may determine how many random numbers or fencing tokens the command takes.
func (c *Command) mayDraw() bool {
	return c.Group == "cache" || c.blind == nil && slices.Contains(c.Tips, "nondeterministic_output")
}

// traceScript tells the trace of a salvage which keys a script may write besides the declared ones: those that its other
// arguments and its string constants name.
func traceScript(tx *keyspace.Tx, p *script.Proto, argv [][]byte) {
	if !tx.TracesLoss() {
		return
	}
	names := p.AppendStrings(slices.Clone(argv))
	tx.TraceScript(names, slices.ContainsFunc(names, func(name []byte) bool {
		c := Lookup(name)
		return c != nil && c.mayDraw()
	}))
}
