package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A patch is a Replacement that changes only some records, and keeps the value files. It needs another copy of the
// store, the source, only for what this store cannot read or does not have.
//
// A damaged table leaves the store by an excise of its key range, the span. Pebble removes all levels of the span, so the
// patch has every record in it: the inline value or the pointer, not the value behind a pointer. Outside the span it has
// only the records that change. A large span is excised in pieces from its start, each of which frees the tables that it
// has passed.
//
// A damaged value file leaves by garbage collection (collector_damaged.go), once a patch has given new values to the keys
// whose records in it are unreadable.

// ErrNotPatchable means that the store's damage is such that only a whole Replacement removes it.
var ErrNotPatchable = errors.New("store: the damage cannot be patched")

// maxPieces is the number of pieces of a span that is as large as the store.
const maxPieces = 64

// recordsPerYield is the number of records that a repair visits between two calls of Options.Yield.
const recordsPerYield = 256

// PatchPlan is the work for the next patch. Damage in several places may take several patches.
type PatchPlan struct {
	store  *Store
	tables bool
	lost   [][]byte // stored keys whose values are unreadable, in order
}

// Empty reports whether no known damage is left.
func (p *PatchPlan) Empty() bool { return !p.tables && len(p.lost) == 0 }

// Unfinished reports whether the plan is good for another patch, after one has been committed.
func (p *PatchPlan) Unfinished() bool {
	d, _ := p.store.damagedFiles() // the next PlanPatch returns the error
	return p.tables && len(d.tables) > 0
}

// PlanPatch examines the files that are known to be damaged. It replaces the value files that need no patch.
func (s *Store) PlanPatch(ctx context.Context) (*PatchPlan, error) {
	d, err := s.damagedFiles()
	plan := &PatchPlan{store: s, tables: len(d.tables) > 0}
	if err != nil || plan.tables { // the live records of a value file are found through the tables
		return plan, err
	}
	var buffers readBuffers
	var lostBytes uint64
	for _, f := range d.values {
		before := len(plan.lost)
		err := s.eachLiveRecord(ctx, f, func(stored []byte, at location) error {
			_, err := s.readValue(at, stored, &buffers)
			if errors.Is(err, ErrCorrupt) || IsMediaError(err) {
				plan.lost, lostBytes, err = append(plan.lost, bytes.Clone(stored)), lostBytes+at.recordSize, nil
			}
			return err
		})
		if err == nil && len(plan.lost) == before {
			err = s.collectDamaged(ctx, f)
		}
		if err != nil {
			return nil, err
		}
		if lostBytes >= uint64(s.valueFileSize(s.values.current.Load().bytes))/2 { // the old files take space until then
			break
		}
	}
	slices.SortFunc(plan.lost, bytes.Compare)
	plan.lost = slices.CompactFunc(plan.lost, bytes.Equal)
	return plan, nil
}

// PatchSource supplies the records of a patch.
type PatchSource interface {
	// Fetch completes a batch from the source.
	Fetch(*PatchBatch) error
	// CheckSpace is called after about each MiB of records. An error ends the patch.
	CheckSpace() error
}

// spaceCheckBytes is the interval of PatchSource.CheckSpace.
const spaceCheckBytes = 1 << 20

// patch is the state of NewPatch.
type patch struct {
	*Replacement
	ctx       context.Context
	source    PatchSource
	salt      uint64
	buffers   readBuffers
	visited   int
	unchecked int   // bytes since the last CheckSpace
	pieceSize int64 // of the tables after which the span may end
}

// NewPatch returns a replacement that lacks only the call of Finish. With a plan, it repairs the planned damage, and the
// source must be at the store's index. With a nil plan it compares all records, and makes the store equal to a source at
// any index. salt varies the hashes by which records are compared, and must be unknown to clients.
//
// Garbage collection pauses until the replacement is closed. Its Commit fails if a checkpoint has been committed since.
func (s *Store) NewPatch(ctx context.Context, plan *PatchPlan, source PatchSource, salt uint64) (*Replacement, error) {
	r, err := s.NewReplacement()
	if err != nil {
		return nil, err
	}
	p := &patch{Replacement: r, ctx: ctx, source: source, salt: salt}
	if err = p.begin(); err == nil {
		err = p.build(plan)
	}
	if err != nil {
		return nil, errors.Join(err, r.Abort())
	}
	return r, nil
}

// begin stops garbage collection, which would move the values that the patch points to.
func (p *patch) begin() error {
	s := p.store
	_ = s.withHandles(func(h *openHandles) error { h.patch = true; return nil })
	s.InterruptCollection()
	if err := s.lockCommits(p.ctx, true); err != nil {
		return err
	}
	defer s.unlockCommits()
	p.base, p.span = s.values.acquire(), Range{}
	p.values.base, p.tables.limitOf = p.base.bytes, s.space.tableLimit
	return nil
}

func (p *patch) build(plan *PatchPlan) error {
	d, err := p.store.damagedFiles()
	if err != nil {
		return err
	}
	levels, err := p.store.tablesByLevel()
	if err != nil {
		return err
	}
	switch bottom := levels[len(levels)-1]; {
	case plan == nil:
		p.span = spanOf(d.tables, bottom, true)
		first := []byte{kindKeys}
		from, to := maxKey(p.span.from, first), maxKey(p.span.to, first)
		for i, part := range []Range{{first, from}, {from, to}, {to, metaKey}} {
			if err := p.walk(part, i == 1, true); err != nil {
				return err
			}
		}
		return nil
	case plan.tables:
		p.span = spanOf(d.tables, bottom, false)
		p.pieceSize = max(p.store.Metrics().LiveBytes/maxPieces, p.store.options.TableSize*3/2)
		if err := p.walk(p.span, true, false); !errors.Is(err, errStop) {
			return err
		}
	}
	for keys := range slices.Chunk(plan.lost, maxBatchedRecords) {
		b := &PatchBatch{patch: p}
		for _, stored := range keys {
			b.ranges = append(b.ranges, Range{stored, successor(stored)})
		}
		if err := b.complete(); err != nil {
			return err
		}
	}
	return p.endTable()
}

func maxKey(a, b []byte) []byte { return slices.MaxFunc([][]byte{a, b}, bytes.Compare) }
func minKey(a, b []byte) []byte { return slices.MinFunc([][]byte{a, b}, bytes.Compare) }

// successor returns the lowest key above stored.
func successor(stored []byte) []byte { return append(stored[:len(stored):len(stored)], 0) }

// excisableBounds returns the smallest range that contains a table, and that Pebble can excise.
func excisableBounds(t *pebble.SSTableInfo) Range {
	first, last := t.Smallest.UserKey, t.Largest.UserKey
	if !t.Largest.IsExclusiveSentinel() || split(last) < len(last) {
		last = upperBound(last[:split(last)])
	}
	return Range{first[:split(first)], last}
}

// spanOf returns a span that contains the first of the damaged tables with those that overlap it, or else all of them. It
// overlaps no damaged table in part, because Pebble would have to read that table. It extends to the bounds of the tables
// in the bottom level, because the rest of such a table would keep its whole file on disk.
func spanOf(damaged, bottom []pebble.SSTableInfo, all bool) (span Range) {
	var bounds drops
	for i := range damaged {
		r := excisableBounds(&damaged[i])
		bounds.add(r)
		for j := range bottom {
			if b := excisableBounds(&bottom[j]); bytes.Compare(b.from, r.to) < 0 && bytes.Compare(r.from, b.to) < 0 {
				bounds.add(b)
			}
		}
	}
	if bounds.merge(); len(bounds.ranges) == 0 {
		return span
	}
	if span = bounds.ranges[0]; all {
		span.to = bounds.ranges[len(bounds.ranges)-1].to
	}
	return span
}

// walk adds the records of a range to the patch. Those that the store can read are compared with the source only if
// compare is set.
func (p *patch) walk(r Range, inSpan, compare bool) error {
	r.to = minKey(r.to, metaKey)
	for from := r.from; bytes.Compare(from, r.to) < 0; {
		c := p.newComparison(from, inSpan)
		visit := p.keepInPiece
		if compare {
			visit = c.add
		}
		next, damage, err := p.readTables(Range{from, r.to}, visit)
		if err == nil && compare {
			err = c.flush(next)
		}
		if err == nil && !inSpan {
			err = damage // the table is known now, so the next patch has it in its span
		}
		if from = next; err == nil && damage != nil {
			from = p.endOfLoss(Range{next, r.to})
			err = p.recoverLoss(Range{next, from})
		}
		if err != nil {
			return err
		}
	}
	return p.endTable() // a table that crosses a bound of the span could not go to the last level
}

// readTables passes the records of a range to visit, until a table cannot be read. next is the key at which it has ended.
func (p *patch) readTables(bounds Range, visit func(stored, raw []byte) error) (next []byte, damage, err error) {
	s := p.store
	next = bytes.Clone(bounds.from)
	damage = func() (failure error) {
		defer s.recovered("read", &failure)
		r, failure := s.newReader(nil, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to})
		if failure != nil {
			return failure
		}
		defer r.close(&failure)
		for ok := r.it.First(); ok; ok = r.it.Next() {
			raw, failure := r.rawValue()
			if failure != nil {
				return failure
			}
			if err = cmp.Or(p.pace(), visit(r.it.Key(), raw)); err != nil {
				break
			}
			next = append(append(next[:0], r.it.Key()...), 0)
		}
		return nil
	}()
	if damage == nil {
		return bounds.to, nil, err
	}
	if !errors.Is(damage, ErrCorrupt) {
		return nil, nil, damage
	}
	return next, damage, err
}

// pace is called for each record that the patch visits.
func (p *patch) pace() error {
	if p.visited++; p.visited%recordsPerYield != 0 {
		return nil
	}
	p.store.options.Steps.Repair(0)
	return p.ctx.Err()
}

// keepInPiece is keep for a record that Pebble has read. If the piece is full, it ends the span before the record, and
// returns errStop. All tables are readable there, as an excise requires.
func (p *patch) keepInPiece(stored, raw []byte) error {
	size, prefix := p.tables.bytes, stored[:split(stored)]
	if p.tables.writer != nil {
		size += int64(p.tables.writer.EstimatedSize())
	}
	if size >= p.pieceSize && bytes.Compare(prefix, p.tables.last) > 0 {
		p.span.to = bytes.Clone(prefix)
		return errStop
	}
	return p.keep(stored, raw)
}

// keep adds a record in the form in which the tables have it.
func (p *patch) keep(stored, raw []byte) error {
	if err := p.prepare(stored, len(raw)); err != nil {
		return err
	}
	return p.tables.set(stored, raw)
}

// prepare precedes each record of the patch.
func (p *patch) prepare(stored []byte, size int) error {
	if p.unchecked += len(stored) + size; p.unchecked >= spaceCheckBytes {
		p.unchecked = 0
		if err := p.source.CheckSpace(); err != nil {
			return err
		}
	}
	if last := p.tables.last; len(last) > 0 && last[0] != stored[0] { // see tableLimit
		return p.endTable()
	}
	return nil
}

func (p *patch) endTable() error {
	if p.tables.writer == nil {
		return nil
	}
	return p.tables.finish()
}

// ingestReplacement ingests the tables of r, and removes all other records in its span.
func (s *Store) ingestReplacement(r *Replacement, paths []string) error {
	if r.span.to == nil {
		return s.ingest(paths)
	}
	return s.await("replace", func() error {
		return s.db.Replace(context.Background(), paths, pebble.KeyRange{Start: r.span.from, End: r.span.to})
	})
}

// keptFiles returns the value files that the store has after r, apart from r's own.
func (r *Replacement) keptFiles() []*valueFile {
	if r.base == nil {
		return nil
	}
	return r.base.files
}

// checkBase returns an error if r is a patch, and the store has changed since it began. The caller holds the commit lock.
func (r *Replacement) checkBase() error {
	if r.base != nil && r.base != r.store.values.current.Load() {
		return fmt.Errorf("store: %s has changed while a patch was built", r.store.options.Dir)
	}
	return nil
}
