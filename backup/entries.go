package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/larder-db/larder/engine"
)

// includes reports whether the entry is at or before the cut.
func (c Cut) includes(e *Entry) bool {
	if c.Until == 0 {
		return e.Index <= c.Index
	}
	if e.Data == nil {
		return true // not a command: it has no timestamp and changes nothing
	}
	h, _, err := engine.DecodeHeader(e.Data)
	return err != nil || !c.isBefore(e.Index, h.Clock) // applying a malformed entry reports the error
}

// Limits on the chunks that Entries fetches ahead. They stay compressed until their turn. A single chunk may exceed the byte limit.
const (
	maxPrefetchChunks = 16
	maxPrefetchBytes  = 8 << 20
)

// fetchedChunk is the result of fetchChunk.
type fetchedChunk struct {
	object []byte
	err    error
}

// Entries yields the entries after index from a sequence of consecutive log chunks, each entry once. It fetches chunks
// ahead and reassembles entries that are stored in pieces. clock is the shard's clock at index; an error about a
// damaged chunk names the latest time that can be restored without that chunk.
func (p *Location) Entries(ctx context.Context, log []LogChunk, index uint64, clock int64) iter.Seq2[Entry, error] {
	for len(log) > 0 && log[0].Last <= index {
		clock, log = log[0].Clock, log[1:]
	}
	return func(yield func(Entry, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var fetching sync.WaitGroup
		defer fetching.Wait()
		defer cancel()
		results := make([]chan fetchedChunk, len(log))
		begun, size := 0, int64(0)
		var whole []byte     // the pieces of the current entry read so far
		var previous []Entry // entries of the previous chunk, if the current one overlaps it
		for i := range log {
			for ; begun < len(log) && (begun == i || begun-i < maxPrefetchChunks && size+log[begun].Size <= maxPrefetchBytes); begun++ {
				done, s := make(chan fetchedChunk, 1), &log[begun]
				results[begun] = done
				size += s.Size
				fetching.Go(func() {
					object, err := p.fetchChunk(ctx, s)
					done <- fetchedChunk{object, err}
				})
			}
			r := <-results[i]
			results[i] = nil
			s := &log[i]
			size -= s.Size
			var entries []Entry
			err := r.err
			if err == nil {
				entries, err = s.decode(r.object)
			}
			if err != nil {
				yield(Entry{}, withRestoreHint(err, clock))
				return
			}
			if previous != nil && s.Pieces == 0 {
				if err := compareOverlap(&log[i-1], previous, entries); err != nil {
					yield(Entry{}, err)
					return
				}
			}
			previous = nil
			if s.Pieces == 0 && i+1 < len(log) && log[i+1].First <= s.Last {
				previous = entries
			}
			if s.Pieces > 0 {
				if whole = append(whole, entries[0].Data...); s.Piece < s.Pieces {
					continue
				}
				entries[0].Data, whole = whole, nil
			}
			for _, e := range entries {
				if e.Index <= index {
					continue
				}
				if i+1 < len(log) && e.Index >= log[i+1].First { // where chunks overlap, the later one takes precedence
					break
				}
				if e.Index != index+1 {
					yield(Entry{}, withRestoreHint(fmt.Errorf("%w: entry %d follows entry %d", ErrDamaged, e.Index, index), clock))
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

// withRestoreHint extends an ErrDamaged with the advice to restore to the given time. It returns other errors
// unchanged.
func withRestoreHint(err error, clock int64) error {
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w; the state before it can be restored with --at %q", err, Moment(clock))
}
