package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/larder-db/larder/engine"
)

// takes says whether an entry comes before the cut.
func (c Cut) takes(e *Entry) bool {
	if c.Until == 0 {
		return e.Index <= c.Index
	}
	if e.Data == nil {
		return true // it has no time, and changes nothing
	}
	h, _, err := engine.DecodeHeader(e.Data)
	return err != nil || h.Clock <= c.Until // applying it reports the fault
}

// Bounds of what is fetched ahead: many small stretches, or one large one.
const (
	aheadCount = 16
	aheadBytes = 8 << 20
)

// fetchedLog is a stretch with its entries.
type fetchedLog struct {
	entries []Entry
	err     error
}

// Entries reads the entries of stretches that follow each other, those after the one at index, each once. clock is the shard's
// at that entry. An error about a stretch says which moment can be had without it.
func (p *Place) Entries(ctx context.Context, log []Stretch, index uint64, clock int64) iter.Seq2[Entry, error] {
	for len(log) > 0 && log[0].Last <= index {
		clock, log = log[0].Clock, log[1:]
	}
	return func(yield func(Entry, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var fetching sync.WaitGroup
		defer fetching.Wait()
		defer cancel()
		results := make([]chan fetchedLog, len(log))
		begun, size := 0, int64(0)
		var whole []byte     // of an entry in pieces, so far
		var previous []Entry // of the chunk before, if the current one overlaps it
		for i := range log {
			for ; begun < len(log) && (begun == i || begun-i < aheadCount && size+log[begun].Size <= aheadBytes); begun++ {
				done, s := make(chan fetchedLog, 1), &log[begun]
				results[begun] = done
				size += s.Size
				fetching.Go(func() {
					entries, err := p.ReadLog(ctx, s)
					done <- fetchedLog{entries, err}
				})
			}
			r := <-results[i]
			results[i] = nil
			s := &log[i]
			size -= s.Size
			if r.err != nil {
				yield(Entry{}, without(r.err, clock))
				return
			}
			if previous != nil && s.Pieces == 0 {
				if err := compareOverlap(&log[i-1], previous, r.entries); err != nil {
					yield(Entry{}, err)
					return
				}
			}
			previous = nil
			if s.Pieces == 0 && i+1 < len(log) && log[i+1].First <= s.Last {
				previous = r.entries
			}
			if s.Pieces > 0 {
				if whole = append(whole, r.entries[0].Data...); s.Piece < s.Pieces {
					continue
				}
				r.entries[0].Data, whole = whole, nil
			}
			for _, e := range r.entries {
				if e.Index <= index {
					continue
				}
				if i+1 < len(log) && e.Index >= log[i+1].First { // which has the say
					break
				}
				if e.Index != index+1 {
					yield(Entry{}, without(fmt.Errorf("%w: entry %d follows entry %d", ErrDamaged, e.Index, index), clock))
					return
				}
				if index = e.Index; !yield(e, nil) {
					return
				}
			}
			clock = s.Clock
		}
	}
}

// without adds to an error about a stretch what can be restored without it.
func without(err error, clock int64) error {
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w; what came before can be restored with --at %q", err, Moment(clock))
}
