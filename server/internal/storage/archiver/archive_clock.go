package archiver

import (
	"bytes"
	"context"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// maxClockOffset is by how much a shard's clock may differ from the wall clock before restores to a point in time distrust its
// entries.
const maxClockOffset = 5 * time.Second

// clockEpisode is a leader's record of the time for which its shard's clock has been off.
type clockEpisode struct {
	resets uint64 // of the shard's clock, at the beginning
	stored *backup.ClockError
}

// recordClockError runs before a chunk is uploaded. While the shard's clock is off, it extends a backup.ClockError over the
// chunk. If the wall clock jumps back to the shard's, the timestamps were right, and the record is deleted.
func (a *Archive) recordClockError(ctx context.Context, place *backup.Place, s *archiveState, chunk backup.Stretch, last uint64) error {
	if a.clockOffset == nil {
		return nil
	}
	offset, resets := a.clockOffset()
	e := s.episode
	if e.resets != resets {
		e = clockEpisode{resets: resets}
	}
	var next *backup.ClockError
	switch {
	case offset.Abs() > maxClockOffset:
		next = &backup.ClockError{Shard: a.shard, First: s.last.index + 1, Last: last, Offset: offset.Milliseconds()}
		first := chunk.Clock
		if s.pendingSince > 0 {
			first = min(first, s.pendingSince)
		}
		next.From, next.To = first-max(next.Offset, 0), chunk.Clock-min(next.Offset, 0)
		if e.stored != nil {
			next.First, next.From, next.To = e.stored.First, min(next.From, e.stored.From), max(next.To, e.stored.To)
		}
	case e.stored == nil:
		return nil
	case e.stored.Offset < -2*maxClockOffset.Milliseconds(): // the shard's clock cannot have gained so much
	default: // it has caught up by itself
		e.stored = nil
	}
	if err := place.ReplaceClockError(ctx, a.cluster, e.stored, next); err != nil {
		return err
	}
	a.update(s.generation, func(s *archiveState) { s.episode = clockEpisode{resets, next} })
	return nil
}

// resetsClock reports whether a log entry, which may be nil, resets the shard's clock.
func resetsClock(entry []byte) bool {
	if !bytes.Contains(entry[:min(len(entry), 128)], []byte(command.ResetClock)) { // saves decoding
		return false
	}
	_, commands, _ := engine.DecodeHeader(entry) // after an error there are no commands
	_, args, _, err := engine.NextCommand(commands, nil)
	return err == nil && string(args[0]) == command.ResetClock
}
