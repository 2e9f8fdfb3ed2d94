package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/lock"
)

// Log is the part of raftfsm.Group that log archiving uses (raftfsm/log_archive.go).
type Log interface {
	Leadership() (term uint64, ok bool)
	Settled() uint64
	FirstIndex() (uint64, error)
	TermAt(index uint64) (uint64, error)
	ReadSettled(index uint64, bytes int, pace func()) (before uint64, entries []raft.Log, err error)
	KeepForArchive(index uint64, bytes int64)
	KeepNoneForArchive()
	Now() int64
	// OmitsKeys reports whether the entries are archived without keys. It turns true before the first entry with a key is settled.
	OmitsKeys() bool
}

// Archive uploads a shard's log to backup-to while this node leads the shard. Uploads run one at a time, and each
// stores one log chunk. If two leaders upload the same range, its entries are identical, so no lock is needed between
// nodes.
type Archive struct {
	ctx     context.Context // ends when the shard begins to close
	log     Log
	cluster string
	shard   uint32
	logger  *slog.Logger
	pace    func()                            // called after each entry is read
	use     func() (unuse func(), ok bool)    // keeps the shard open while its log is read, but not during uploads
	timeout func(bytes int) (d time.Duration) // returns the timeout for an upload of that size

	mu struct {
		lock.Leaf
		archiveState
		lastGapWarning time.Time     // when a gap in the archived log was last logged
		uploadEnded    chan struct{} // closed at the end of the next upload; nil unless awaitArchived waits
	}
}

// archiveState is a leader's knowledge of its archived log, and its upload schedule.
type archiveState struct {
	generation     uint64 // incremented whenever the backup location changes
	term           uint64 // leadership term in which last was determined; 0 if it must be determined again
	last           archivedEntry
	stored         storedLog
	minBackupIndex uint64    // ArchivedLog.Needs
	lastLed        time.Time // the last poll at which this replica led

	pendingSince      int64     // shard clock of the oldest unarchived write; 0 if there is none
	uploadingIndex    uint64    // last index of the upload in flight; 0 if there is none
	nextPendingSince  int64     // like pendingSince, for the entries after uploadingIndex
	uploadStart       time.Time // start of the upload in flight; zero if there is none
	uploadDeadline    time.Time // when that upload becomes overdue
	nextUpload        time.Time // when the next upload may start
	restorePointIndex uint64    // index of the latest restore point; entries up to it are uploaded at once

	hasBacklog bool // the last upload has succeeded, and left entries for the next one

	failures int // consecutive failed uploads
	// start of the first of them
	failingSince time.Time
	err          error // result of the last upload
}

// archivedEntry identifies the last archived entry. clock is the shard's clock at that entry, or 0 if unknown.
type archivedEntry struct {
	index, term uint64
	clock       int64
}

const (
	maxChunkBytes    = 8 << 20 // bytes of entries per chunk, unless one entry is larger; small because shards upload concurrently
	minUploadBackoff = time.Second
	maxUploadBackoff = 30 * time.Second
)

// poll reports whether an upload should start now, and when it became due. It also tells the log to retain up to keep
// bytes of unarchived entries.
func (a *Archive) poll(now time.Time, keep int64) (due time.Time, ok bool) {
	term, leads := a.log.Leadership()
	settled, clock := a.log.Settled(), a.log.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	s := &a.mu.archiveState
	a.log.KeepForArchive(s.last.index, keep)
	if !leads {
		s.pendingSince, s.nextPendingSince, s.err, s.failures = 0, 0, nil, 0
		s.hasBacklog = false
		return due, false
	}
	s.lastLed = now
	missing := settled > s.last.index || s.term != term && settled > 0
	switch {
	case !missing:
		s.pendingSince = 0
	case s.pendingSince == 0:
		s.pendingSince = clock
	}
	if s.uploadingIndex > 0 && settled > s.uploadingIndex && s.nextPendingSince == 0 {
		s.nextPendingSince = clock
	}
	return s.nextUpload, missing && s.uploadStart.IsZero() && (!now.Before(s.nextUpload) || s.failures == 0 && s.last.index < s.restorePointIndex && s.restorePointIndex <= settled)
}

// noteRestorePoint schedules the log up to index for upload without waiting for backup-log-interval. A standby cluster
// cannot use a restore point until its entries are archived.
func (a *Archive) noteRestorePoint(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.restorePointIndex = max(a.mu.restorePointIndex, index)
}

// reset discards the state because the backup location has changed or was removed.
func (a *Archive) reset() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.archiveState = archiveState{generation: a.mu.generation + 1} // an upload in flight to the old location must not block the new one
}

// beginUpload records the start of an upload.
func (a *Archive) beginUpload(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.uploadStart, a.mu.uploadDeadline = now, now.Add(2*a.timeout(0))
}

// endUpload records the result of an upload and schedules the next one: at once if more entries were waiting, with
// exponential backoff after an error, and otherwise after interval. jitter is a random number in [0, 1). Results from
// an earlier generation are ignored.
func (a *Archive) endUpload(generation uint64, now time.Time, interval time.Duration, more bool, err error, jitter float64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.uploadEnded != nil {
		close(a.mu.uploadEnded)
		a.mu.uploadEnded = nil
	}
	s := &a.mu.archiveState
	if s.generation != generation {
		return
	}
	start, sent := s.uploadStart, s.uploadingIndex > 0
	s.uploadStart, s.uploadingIndex = time.Time{}, 0
	s.hasBacklog = more && err == nil
	if s.err = err; err != nil {
		if s.failures == 0 {
			s.failingSince = start
		}
		s.failures++
		pause := backoff.After(s.failures, minUploadBackoff, maxUploadBackoff)
		s.nextPendingSince = 0
		s.nextUpload = now.Add(time.Duration(float64(pause) * (0.75 + jitter/2)))
		return
	}
	s.failures = 0
	if sent {
		s.pendingSince, s.nextPendingSince = s.nextPendingSince, 0
	}
	if s.nextUpload = start.Add(interval); more {
		s.nextUpload = now
	}
}

// awaitArchived reports whether the log is archived up to an index before ctx ends.
func (a *Archive) awaitArchived(ctx context.Context, index uint64) bool {
	for {
		a.mu.Lock()
		if a.mu.uploadEnded == nil {
			a.mu.uploadEnded = make(chan struct{})
		}
		archived, uploadEnded := a.mu.last.index >= index, a.mu.uploadEnded
		a.mu.Unlock()
		if archived {
			return true
		}
		select {
		case <-uploadEnded:
		case <-ctx.Done():
			return false
		}
	}
}

// state returns a copy of the current state.
func (a *Archive) state() archiveState {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.archiveState
}

// update modifies the state, unless the backup location has changed since the given generation.
func (a *Archive) update(generation uint64, modify func(s *archiveState)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.generation == generation {
		modify(&a.mu.archiveState)
	}
}

var errShardClosing = errors.New("the shard is about to close")

// upload stores the entries that follow the last archived one as one log chunk. The first call in a term lists the
// backup location to find that entry. more reports whether another upload should follow at once.
func (a *Archive) upload(ctx context.Context, location *backup.Location) (more bool, err error) {
	term, leads := a.log.Leadership()
	if !leads {
		return false, nil
	}
	s := a.state()
	if s.term != term {
		listing, cancel := context.WithTimeout(ctx, a.timeout(0))
		defer cancel()
		first, err := a.log.FirstIndex()
		if err != nil {
			return false, err
		}
		list, err := location.LogSince(listing, a.cluster, a.shard, first)
		if err != nil {
			return false, err
		}
		if err := a.findResumePoint(s.generation, term, list, len(list) > 0); err != nil {
			return false, err
		}
		s = a.state()
	}
	chunk, entries, more, err := a.readChunk(&s)
	if err != nil || len(entries) == 0 {
		return more, err
	}
	size := 0
	for _, e := range entries {
		size += len(e.Data)
	}
	timeout := a.timeout(size)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	a.update(s.generation, func(s *archiveState) { s.uploadDeadline = time.Now().Add(timeout) })
	last := entries[len(entries)-1]
	if err := a.recordBreaks(ctx, location, &s, entries[0]); err != nil {
		return false, err
	}
	if _, err = location.PutLog(ctx, chunk, entries); err != nil {
		return false, err
	}
	a.update(s.generation, func(s *archiveState) {
		s.stored.beforeGap, s.stored.isSkipping = last.Index, false
		if last.Term >= s.stored.newest.Term {
			s.stored.newest = backup.Position{Index: last.Index, Term: last.Term}
		}
		if s.last = (archivedEntry{last.Index, last.Term, chunk.Clock}); resetsClock(last.Data) {
			s.last.clock = 0              // the next chunk may be dated earlier
			s.minBackupIndex = last.Index // restores to a point in time need a backup after the reset
		}
	})
	return more, nil
}

// findResumePoint sets the last archived entry to the newest entry that is both in the local log and in the listed
// chunks. It compares terms as well as indexes, because a cluster that has lost its last writes reuses their indexes.
// If there is no common entry, archiving restarts at the oldest local entry; hasOlder reports whether the location holds
// older entries, so that this leaves a gap.
func (a *Archive) findResumePoint(generation, term uint64, list []backup.LogChunk, hasOlder bool) error {
	unuse, ok := a.use()
	if !ok {
		return errShardClosing
	}
	defer unuse()
	first, err := a.log.FirstIndex()
	if err != nil {
		return err
	}
	list = completeChunks(list)
	a.update(generation, func(known *archiveState) { known.stored = storedLogOf(list, first) })
	slices.SortFunc(list, func(a, b backup.LogChunk) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Last, a.Last))
	})
	last := uint64(0) // index of the last local entry with the chunk's term
	for i, s := range list {
		if i == 0 || s.Term != list[i-1].Term {
			var err error
			if last, err = a.lastIndexOfTerm(s.Term); err != nil {
				return err
			}
		}
		common := archivedEntry{min(s.Last, last), s.Term, 0}
		if common.index < s.First {
			continue
		}
		if common.index == s.Last {
			common.clock = s.Clock
		}
		a.update(generation, func(known *archiveState) { known.term, known.last, known.stored.beforeGap = term, common, common.index })
		return nil
	}
	return a.resumeAtOldestEntry(generation, term, hasOlder)
}

// lastIndexOfTerm returns the index of the last applied entry that has the term, or 0 if there is none.
func (a *Archive) lastIndexOfTerm(term uint64) (uint64, error) {
	first, err := a.log.FirstIndex()
	if err != nil {
		return 0, err
	}
	after := sort.Search(int(a.log.Settled()+1-first), func(i int) bool {
		at, e := a.log.TermAt(first + uint64(i))
		err = errors.Join(err, e)
		return at > term
	})
	if err != nil || after == 0 {
		return 0, err
	}
	last := first + uint64(after) - 1
	if at, err := a.log.TermAt(last); err != nil || at != term {
		return 0, err
	}
	return last, nil
}

// completeChunks returns list without the pieces of large entries that were only partly uploaded.
func completeChunks(list []backup.LogChunk) []backup.LogChunk {
	of := func(s backup.LogChunk) backup.LogChunk {
		s.Piece, s.Size = 0, 0
		return s
	}
	pieces := map[backup.LogChunk]int{}
	for _, s := range list {
		if s.Pieces > 0 {
			pieces[of(s)]++
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(s backup.LogChunk) bool { return pieces[of(s)] != s.Pieces })
}

// resumeAtOldestEntry restarts archiving at the oldest entry still in the log, because earlier entries are neither
// there nor archived. In a truncated log the term before the first entry may be unknown, so the upload starts with the
// second entry. gap reports whether this leaves a gap after entries that were archived earlier.
func (a *Archive) resumeAtOldestEntry(generation, term uint64, gap bool) error {
	first, err := a.log.FirstIndex()
	if err != nil {
		return err
	}
	last := archivedEntry{}
	if first > 1 {
		last.index = first
		if last.term, err = a.log.TermAt(first); err != nil {
			return err
		}
	}
	startsEmpty := metadata.IsEmptyStart(last.index, last.term)
	known, warn := a.state(), a.shouldWarnOfGap(gap && !startsEmpty)
	a.update(generation, func(s *archiveState) {
		s.term, s.last, s.minBackupIndex = term, last, last.index
		s.stored.isSkipping = !startsEmpty
	})
	switch {
	case startsEmpty:
	case gap && !warn: // a location that cannot keep up with the writes causes one gap after another
	case gap:
		from := "the last archived log chunk"
		if known.last.clock > 0 {
			from = time.UnixMilli(known.last.clock).UTC().Format(time.DateTime)
		}
		a.logger.Warn("log entries were truncated before they were archived at backup-to: no point in time in this range can be restored, and later ones only after the next backup",
			"shard", a.shard, "from", from, "to", time.UnixMilli(a.log.Now()).UTC().Format(time.DateTime), "next_entry", last.index+1)
	case last.index > 0:
		a.logger.Info("log archiving to backup-to has started; point-in-time restores are possible after the next backup", "shard", a.shard, "next_entry", last.index+1)
	}
	return nil
}

// shouldWarnOfGap reports whether gap is true and no gap was logged within archiveWarnDelay. If so, it records the
// time.
func (a *Archive) shouldWarnOfGap(gap bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !gap || time.Since(a.mu.lastGapWarning) < archiveWarnDelay {
		return false
	}
	a.mu.lastGapWarning = time.Now()
	return true
}

// readChunk reads the entries for the next log chunk, which all have the same term, records them as being uploaded, and
// returns them with the chunk's description. It returns no entries if there are no new ones, leadership was lost, or
// the resume point has to change. more reports whether the caller should try again at once.
func (a *Archive) readChunk(s *archiveState) (chunk backup.LogChunk, entries []backup.Entry, more bool, err error) {
	unuse, ok := a.use()
	if !ok {
		return chunk, nil, false, errShardClosing
	}
	defer unuse()
	settled := a.log.Settled()
	before, logs, err := a.log.ReadSettled(s.last.index, maxChunkBytes, a.pace)
	if term, leads := a.log.Leadership(); !leads || term != s.term { // a snapshot may have replaced the log
		return chunk, nil, false, nil
	}
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return chunk, nil, true, a.resumeAtOldestEntry(s.generation, s.term, true)
	case err != nil:
		return chunk, nil, false, fmt.Errorf("the log cannot be read: %w", err)
	case before != s.last.term:
		a.update(s.generation, func(s *archiveState) { s.term = 0 }) // find the resume point again
		return chunk, nil, true, nil
	case len(logs) == 0:
		return chunk, nil, false, nil
	}
	chunk = backup.LogChunk{Cluster: a.cluster, Shard: a.shard, Before: before, Clock: s.last.clock}
	first, later := int64(0), int64(0) // first timestamps in the chunk and after it
	omitsKeys := a.log.OmitsKeys()
	for _, l := range logs {
		var h engine.Header
		if l.Type == raft.LogCommand {
			h, _, _ = engine.DecodeHeader(l.Data) // a restore reports a malformed entry
		}
		stamp := h.Clock
		if l.Term != logs[0].Term { // a chunk has a single term
			later = cmp.Or(later, stamp-h.Correction)
			continue
		}
		e := backup.Entry{Index: l.Index, Term: l.Term}
		if l.Type == raft.LogCommand {
			e.Data = l.Data
		}
		if e.Data != nil && omitsKeys { // the chunk keeps the date of the whole entry
			if e.Data, err = engine.WithoutKeys(e.Data); err != nil {
				return chunk, nil, false, fmt.Errorf("entry %d: %w", e.Index, err)
			}
		}
		entries = append(entries, e)
		if first == 0 && stamp > 0 && chunk.Clock-stamp > maxClockOffset.Milliseconds() { // the clock has been reset
			chunk.Clock = 0
		}
		first, chunk.Clock = cmp.Or(first, stamp), h.DateAfter(chunk.Clock)
		if resetsClock(e.Data) { // it ends the chunk
			break
		}
	}
	switch {
	case chunk.Clock > 0:
	case later > 0:
		chunk.Clock = later - 1
	default:
		chunk.Clock = a.log.Now()
	}
	last := entries[len(entries)-1].Index
	more = last < settled
	a.update(s.generation, func(s *archiveState) {
		s.uploadingIndex, s.nextPendingSince = last, 0
		s.pendingSince = cmp.Or(first, s.pendingSince)
		if more {
			s.nextPendingSince = chunk.Clock
		}
	})
	return chunk, entries, more, nil
}
