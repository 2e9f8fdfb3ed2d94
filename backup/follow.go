package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
)

// The snapshots of different shards are taken at different times, possibly hours apart. A backup of several shards
// therefore ends with a restore point, and includes each shard's log from its snapshot to that point. The logs are
// fetched throughout the backup, so that nodes need not retain much of them. If part of a log turns out to be lost, the
// backup fails immediately.

// logFetchInterval is the pause between background fetches of the shards' logs.
const logFetchInterval = 20 * time.Second

// logFetcher copies into a backup the logs of the shards whose snapshots are already stored.
type logFetcher struct {
	job        *backupJob
	cancel     context.CancelFunc
	abort      context.CancelCauseFunc // fails the whole backup
	goroutines sync.WaitGroup
	mu         struct {
		lock.Leaf
		shards []*shardLog
	}
}

// shardLog records how much of a shard's log has been fetched. Only one goroutine uses it at a time.
type shardLog struct {
	shard *Shard
	// the last stored entry
	last Position
	// the shard's clock at that entry
	clock  int64
	chunks []LogChunk
}

// start begins fetching logs in the background. It calls abort if a log is lost. The caller must call stop.
func (f *logFetcher) start(ctx context.Context, abort context.CancelCauseFunc) {
	f.abort = abort
	ctx, f.cancel = context.WithCancel(ctx)
	f.goroutines.Go(func() {
		for {
			select {
			case <-time.After(logFetchInterval):
			case <-ctx.Done():
				return
			}
			for more := true; more; {
				more = false
				for _, s := range f.shardLogs() { // round-robin, so that a busy shard cannot starve the others
					size, err := f.fetchOnce(ctx, s, math.MaxUint64)
					if isLogLost(err) {
						f.abort(fmt.Errorf("the log of shard %d: %w", s.shard.ID, err))
						return
					} // other errors are retried in the next round, or by finish
					more = more || err == nil && size >= LogChunkSize
				}
			}
		}
	})
}

// stop ends the background fetching and waits for it. It may be called repeatedly.
func (f *logFetcher) stop() {
	f.cancel()
	f.goroutines.Wait()
}

// addShard starts tracking a shard whose snapshot is stored.
func (f *logFetcher) addShard(s *Shard) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.shards = append(f.mu.shards, &shardLog{shard: s, last: Position{Index: s.Index, Term: s.Term}, clock: s.Clock})
}

// shardLogs returns the shards added so far.
func (f *logFetcher) shardLogs() []*shardLog {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.shards[:len(f.mu.shards):len(f.mu.shards)]
}

// finish stops the background fetching, creates a restore point, fetches each shard's log up to it, and records both in
// the manifest. It returns ErrMoving if the set of shards has changed.
func (f *logFetcher) finish(ctx context.Context) error {
	f.stop()
	m := f.job.manifest
	var cut metadata.Cut
	if err := f.job.retryRequest(ctx, func() (err error) {
		cut, err = f.job.source.Cut(ctx)
		return err
	}); err != nil {
		return err
	}
	for _, s := range f.shardLogs() {
		found, ok := cut.Shards[s.shard.ID]
		at := Position(found)
		if !ok || len(cut.Shards) != len(m.Metadata.Shards) {
			return ErrMoving
		}
		if err := f.fetchUpTo(ctx, s, at.Index); err != nil {
			return fmt.Errorf("the log of shard %d: %w", s.shard.ID, err)
		}
		if s.last != at {
			return fmt.Errorf("the log of shard %d: entry %d has term %d instead of %d", s.shard.ID, at.Index, s.last.Term, at.Term)
		}
		s.shard.RestorePoint = at
		for i := range s.chunks {
			s.shard.Log = append(s.shard.Log, LogPart{s.chunks[i].baseName(), s.chunks[i].Size})
		}
	}
	m.Marked = cut.Time
	return nil
}

// errLogIncomplete means that a shard's log ended early. A new leader may not have applied the remaining entries yet.
var errLogIncomplete = errors.New("entries are missing at its end")

// isLogLost reports whether an error means that retrying cannot recover the log.
func isLogLost(err error) bool {
	return errors.Is(err, errLogDiverged) || errors.Is(err, logstream.ErrGone)
}

// errNotStored wraps bucket errors, which have been retried already.
var errNotStored = errors.New("it could not be stored")

// fetchUpTo stores a shard's log up to the given index. After a broken connection it requests the remainder, so that a
// backup that took hours does not fail.
func (f *logFetcher) fetchUpTo(ctx context.Context, s *shardLog, to uint64) error {
	for s.last.Index < to {
		err := f.job.retryRequest(ctx, func() error {
			before := s.last
			_, err := f.fetchOnce(ctx, s, to)
			switch {
			case s.last != before && !isLogLost(err) && !errors.Is(err, errNotStored):
				return nil
			case err == nil:
				return errLogIncomplete
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("it ends at entry %d, and should have entry %d: %w", s.last.Index, to, err)
		}
	}
	return nil
}

// fetchOnce makes one request for the log up to the given index, stores the entries as chunks, and advances s past each
// stored chunk, even if it fails later. It returns the total size of the entries received.
func (f *logFetcher) fetchOnce(ctx context.Context, s *shardLog, to uint64) (total int, err error) {
	stream, err := f.job.source.Log(ctx, s.shard.ID, s.last.Index+1, to)
	if err != nil {
		return 0, err
	}
	defer func() { _ = stream.Close() }() // Decode detects a truncated stream
	var entries []Entry
	size, last, clock := 0, s.last, s.clock
	store := func() error {
		if len(entries) == 0 {
			return nil
		}
		about := LogChunk{Cluster: f.job.manifest.Cluster(), Backup: f.job.manifest.Name, Shard: s.shard.ID, Before: s.last.Term, Clock: clock}
		stored, err := f.job.location.PutLog(ctx, about, entries)
		if err != nil {
			return fmt.Errorf("%w: %w", errNotStored, err)
		}
		s.chunks, s.last, s.clock = append(s.chunks, stored...), last, clock
		entries, size = nil, 0
		return nil
	}
	err = logstream.Decode(stream, s.last.Index+1, func(e logstream.Entry) error {
		if e.Before != last.Term || e.Index > to {
			return errLogDiverged
		}
		// Store one chunk at a time, because a chunk's name contains the clock after its own last entry.
		if len(entries) > 0 && (e.Term != last.Term || size+len(e.Data) > LogChunkSize) {
			if err := store(); err != nil {
				return err
			}
		}
		if e.Data != nil {
			h, _, err := engine.DecodeHeader(e.Data)
			if err != nil {
				return err
			}
			clock = h.DateAfter(clock)
		}
		entries, last = append(entries, Entry{Index: e.Index, Term: e.Term, Data: e.Data}), Position{Index: e.Index, Term: e.Term}
		size, total = size+len(e.Data), total+len(e.Data)
		return nil
	})
	if err != nil {
		return total, err
	}
	return total, store()
}

var errLogDiverged = errors.New("it has lost acknowledged entries and continued with different ones: take the backup again")
