package store

import (
	"bytes"
	"cmp"
	"context"
	"slices"
)

// A damaged value file cannot be scanned from end to end, because the length of a damaged record is unknown. The records
// are in key order, though, and the samples in the footer give the offsets of some. So the tables are searched for the
// pointers between the last intact record and the next sample, where the scan resumes.

// seek makes the record at an offset the next one.
func (sc *valueScanner) seek(offset uint64) { sc.position, sc.unread = offset, nil }

// eachLiveRecord calls fn, in order, for all keys that point into a value file, which may be damaged or missing.
func (s *Store) eachLiveRecord(ctx context.Context, f *valueFile, fn func(stored []byte, at location) error) (err error) {
	defer s.recovered("read", &err)
	r, err := s.newLookupReader(nil)
	if err != nil {
		return err
	}
	defer r.close(&err)
	samples, _ := s.readSamples(f) // without them, the tables are searched to their end
	next := []byte{kindKeys}       // the lowest key that has not been visited
	for sc := (&valueScanner{store: s, file: f}); !sc.atEnd() && err == nil; err = cmp.Or(err, ctx.Err()) {
		if sc.next() == nil && sc.copyRecord(func([]byte) error { return nil }) == nil {
			next = append(append(next[:0], sc.key()...), 0)
			var p pointer
			var live bool
			if p, live, err = r.pointsTo(sc.key(), f, sc.offset); live {
				err = fn(sc.key(), location{p, f})
			}
			continue
		}
		resume := sample{offset: f.dataSize, stored: []byte{kindKeys + 1}}
		if i := slices.IndexFunc(samples, func(x sample) bool { return x.offset > sc.offset }); i >= 0 {
			resume = samples[i]
		}
		err = r.eachPointerInto(ctx, f, Range{next, resume.stored}, fn)
		next = append(next[:0], resume.stored...)
		sc.seek(resume.offset)
	}
	return err
}

// eachPointerInto calls fn for the keys of a range that point into f.
func (r reader) eachPointerInto(ctx context.Context, f *valueFile, keys Range, fn func(stored []byte, at location) error) error {
	s := r.files.store
	for n, ok := 0, r.it.SeekGE(keys.from); ok && bytes.Compare(r.it.Key(), keys.to) < 0; n, ok = n+1, r.it.Next() {
		raw, err := r.rawValue()
		if err == nil && isPointer(raw) {
			if p, malformed := decodePointer(raw); malformed == nil && p.file == f.number {
				err = fn(r.it.Key(), location{p, f})
			}
		}
		if err == nil && n%recordsPerYield == 0 {
			s.options.Steps.Repair(0)
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
	}
	return s.explain("read", r.it.Error())
}

// copyFromDamaged is copyLiveRecords for a damaged file. It fails if a live record is unreadable.
func (p *pass) copyFromDamaged(f *valueFile) error {
	s, w := p.store, &p.values
	return s.eachLiveRecord(p.ctx, f, func(stored []byte, at location) error {
		value, err := s.readValue(at, stored, &p.buffers)
		if err = cmp.Or(err, p.checkInterrupted(), w.prepareFile()); err != nil {
			return err
		}
		raw, err := w.encodeRecord(stored, value, at.effectiveStamp(), w.announce(stored, uint64(len(value))))
		if err != nil {
			return err
		}
		return p.noteMove(stored, at.pointer, raw)
	})
}

// collectDamaged replaces a damaged value file, all of whose live records are readable.
func (s *Store) collectDamaged(ctx context.Context, f *valueFile) error {
	if err := s.lockPasses(ctx); err != nil {
		return err
	}
	defer s.unlockPasses()
	f.damaged.Store(true)
	_, err := s.runUnlockedPass(ctx, []*valueFile{f})
	if s.values.current.Load().find(f.number) == nil { // possibly by another pass
		return s.removeObsolete()
	}
	return err
}
