package engine

import (
	"bytes"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// Footprint is the set of keys that a batch may change, hashed to the cells of a filter. A key has the same cell in every
// database, because some commands access a second database. Keys may share a cell, so a footprint has false positives, but no
// false negatives.
type Footprint struct {
	Cells []uint16 // may contain duplicates
	All   bool     // the batch may change any key
}

// FootprintCells is the number of distinct cells.
const FootprintCells = 1 << 16

// maxCells limits the length of Footprint.Cells. A footprint with more keys covers all keys.
const maxCells = 1 << 16

// CellOf returns a key's cell.
func CellOf(key []byte) uint16 { return uint16(xxh3.Hash(key)) }

// Footprint returns the footprint of the batch's writes.
func (b *Batch) Footprint() (f Footprint) {
	if b.writes == 0 {
		return f
	}
	rest := b.entry[entryHeader:]
	var args [][]byte
	for i := range b.calls {
		if b.calls[i].Local {
			continue
		}
		var err error
		if _, args, rest, err = NextCommand(rest, args[:0]); err != nil {
			return Footprint{All: true}
		}
		f.Add(b.calls[i].Descriptor, args)
	}
	return f
}

// Add adds the keys that a command may change.
func (f *Footprint) Add(cmd *command.Command, args [][]byte) {
	if f.All {
		return
	}
	if cmd = cmd.Resolve(args); cmd == command.Exec() {
		if command.EachNested(args, func(c command.Nested) error {
			if c.Descriptor == nil || c.Descriptor == cmd {
				return command.ErrExec
			}
			if c.Descriptor.Flags&command.Write != 0 {
				f.Add(c.Descriptor, c.Args)
			}
			return nil
		}) != nil {
			f.all()
		}
		return
	}
	var d keyFinder
	keys, known := d.completeKeys(cmd, args)
	if !known || len(f.Cells)+len(keys) > maxCells {
		f.all()
		return
	}
	for _, k := range keys {
		f.Cells = append(f.Cells, CellOf(k.Key))
	}
}

func (f *Footprint) all() { f.Cells, f.All = nil, true }

// completeKeys returns the keys that a command names. known is false if the command may also change other keys.
func (d *keyFinder) completeKeys(cmd *command.Command, args [][]byte) (keys []keyspace.Key, known bool) {
	if cmd.Flags&(command.TouchesAll|command.RunsScript) != 0 || cmd.Flags&command.MovableKeys != 0 && len(cmd.Keys) == 0 {
		return nil, false
	}
	for i := range cmd.Keys {
		if cmd.Keys[i].Use&command.Incomplete != 0 {
			return nil, false
		}
	}
	if _, err := cmd.KeyPositions(args, nil); err != nil {
		return nil, false
	}
	return d.add(nil, cmd, 0, args), true
}

// EntryFootprint returns the keys whose reads may have other replies after an entry, apart from the streams of feeds. Unlike
// in Batch.Footprint, a command without keys covers all keys: it may change the slots, the clock or the functions.
func EntryFootprint(entry []byte) (f Footprint) {
	h, rest, err := DecodeHeader(entry)
	f.All = err != nil || h.followed || h.Correction != 0
	var d keyFinder
	for len(rest) > 0 && !f.All {
		if _, d.args, rest, err = NextCommand(rest, d.args[:0]); err != nil {
			return Footprint{All: true}
		}
		cmd := command.Lookup(d.args[0])
		if cmd == nil || !usesOnlyNamedKeys(cmd.Resolve(d.args), d.args) || len(f.Cells) > maxCells {
			return Footprint{All: true}
		}
		d.keys = d.add(d.keys[:0], cmd, 0, d.args)
		for _, k := range d.keys {
			f.Cells = append(f.Cells, CellOf(k.Key))
		}
		f.All = len(d.keys) == 0
	}
	return f
}

// usesOnlyNamedKeys is Command.NamesAll, but also accepts a SORT without patterns.
func usesOnlyNamedKeys(cmd *command.Command, args [][]byte) bool {
	isPattern := func(arg []byte) bool { return bytes.IndexByte(arg, '*') >= 0 }
	return cmd.NamesAll(args) || cmd.HasKeyPatterns() && !slices.ContainsFunc(args, isPattern)
}
