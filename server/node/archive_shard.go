package node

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
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/lock"
)

// archivable is a shard's log as its group gives it out (raftfsm/log_archive.go).
type archivable interface {
	Leadership() (term uint64, ok bool)
	Settled() uint64
	FirstIndex() (uint64, error)
	TermAt(index uint64) (uint64, error)
	ReadSettled(index uint64, bytes int, rest func()) (before uint64, entries []raft.Log, err error)
	KeepForArchive(index uint64, bytes int64)
	KeepNoneForArchive()
	Now() int64
}

// logArchive has a shard's log go to backup-to while this node leads the shard. One goroutine at a time sends, an object with
// each step. Two leaders may send the same entries: they are the same.
type logArchive struct {
	log     archivable
	cluster string
	shard   uint32
	logger  *slog.Logger
	rest    func()                            // called after each entry that is read
	use     func() (unuse func(), ok bool)    // keeps the shard open while its log is read, never while the place is waited for
	patient func(bytes int) (d time.Duration) // how long the place may take for so many bytes

	mu struct {
		lock.Leaf
		archived
		warnedOfHole time.Time // when the log warned of a hole
	}
}

// archived is what a leader knows of its log at backup-to.
type archived struct {
	round uint64 // another one for each place that backup-to names
	term  uint64 // of the leadership that has found out what is there; 0: none has
	last  archivedEntry
	needs uint64 // ArchivedLog.Needs

	waits   int64     // when the first write came that is not there, by the shard's clock; 0: none waits
	sending uint64    // up to this entry, 0: nothing is on its way
	later   int64     // like waits, for what comes after sending
	begun   time.Time // when the step under way began; zero: there is none
	until   time.Time // when it should have ended
	due     time.Time // the next step
	marked  uint64    // the entry of the last mark: the log up to there is sent at once

	failures int // one after the other
	failing  time.Time
	err      error // of the last step
}

// archivedEntry is the last entry that is at the place, with the shard's clock then.
type archivedEntry struct {
	index, term uint64
	clock       int64
}

const (
	archiveBatch = 8 << 20 // bytes of entries in an object, but for one that is larger: several shards send at a time
	archivePause = time.Second
	mostPause    = 30 * time.Second // between attempts
)

// look says whether there is something to send, and since when it is due. It has the log kept until it is sent.
func (a *logArchive) look(now time.Time, keep int64) (due time.Time, ok bool) {
	term, leads := a.log.Leadership()
	settled, clock := a.log.Settled(), a.log.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	s := &a.mu.archived
	a.log.KeepForArchive(s.last.index, keep)
	if !leads {
		s.waits, s.later, s.err, s.failures = 0, 0, nil, 0
		return due, false
	}
	missing := settled > s.last.index || s.term != term && settled > 0
	switch {
	case !missing:
		s.waits = 0
	case s.waits == 0:
		s.waits = clock
	}
	if s.sending > 0 && settled > s.sending && s.later == 0 {
		s.later = clock
	}
	return s.due, missing && s.begun.IsZero() && (!now.Before(s.due) || s.failures == 0 && s.last.index < s.marked && s.marked <= settled)
}

// noteMark has the log sent up to a mark without waiting for backup-log-interval. A standby cluster can use the mark only after that.
func (a *logArchive) noteMark(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.marked = max(a.mu.marked, index)
}

// forget drops what is known: backup-to names another place, or none.
func (a *logArchive) forget() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.archived = archived{round: a.mu.round + 1} // a step that is still under way at the other place does not hold up this one
}

// begin notes that a step begins.
func (a *logArchive) begin(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.begun, a.mu.until = now, now.Add(2*a.patient(0))
}

// end notes how a step has ended. The next one is due at once if more was there when it read the log.
func (a *logArchive) end(round uint64, now time.Time, interval time.Duration, more bool, err error, jitter float64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := &a.mu.archived
	if s.round != round {
		return
	}
	begun, sent := s.begun, s.sending > 0
	s.begun, s.sending = time.Time{}, 0
	if s.err = err; err != nil {
		if s.failures == 0 {
			s.failing = begun
		}
		pause := min(archivePause<<min(s.failures, 10), mostPause)
		s.failures++
		s.later = 0
		s.due = now.Add(time.Duration(float64(pause) * (0.75 + jitter/2)))
		return
	}
	s.failures = 0
	if sent {
		s.waits, s.later = s.later, 0
	}
	if s.due = begun.Add(interval); more {
		s.due = now
	}
}

// state is what is known.
func (a *logArchive) state() archived {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.archived
}

// change changes what is known, unless backup-to names another place by now.
func (a *logArchive) change(round uint64, to func(s *archived)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.round == round {
		to(&a.mu.archived)
	}
}

var errShardCloses = errors.New("the shard is about to close")

// step sends the entries after the last one that is at the place, as one object. More says that others follow already.
func (a *logArchive) step(ctx context.Context, place *backup.Place) (more bool, err error) {
	term, leads := a.log.Leadership()
	if !leads {
		return false, nil
	}
	s := a.state()
	if s.term != term {
		listing, cancel := context.WithTimeout(ctx, a.patient(0))
		defer cancel()
		first, err := a.log.FirstIndex()
		if err != nil {
			return false, err
		}
		list, err := place.LogSince(listing, a.cluster, a.shard, first)
		if err != nil {
			return false, err
		}
		if err := a.find(s.round, term, list, len(list) > 0); err != nil {
			return false, err
		}
		s = a.state()
	}
	about, entries, more, err := a.read(&s)
	if err != nil || len(entries) == 0 {
		return more, err
	}
	size := 0
	for _, e := range entries {
		size += len(e.Data)
	}
	patience := a.patient(size)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	a.change(s.round, func(s *archived) { s.until = time.Now().Add(patience) })
	if _, err = place.PutLog(ctx, about, entries); err != nil {
		return false, err
	}
	last := entries[len(entries)-1]
	a.change(s.round, func(s *archived) { s.last = archivedEntry{last.Index, last.Term, about.Clock} })
	return more, nil
}

// find looks where the log goes on from what is at the place: after the newest entry that both have. An index alone says nothing,
// since a cluster that lost its last writes gives their indexes to others.
// before says that something older may be there, too.
func (a *logArchive) find(round, term uint64, list []backup.Stretch, before bool) error {
	unuse, ok := a.use()
	if !ok {
		return errShardCloses
	}
	defer unuse()
	list = wholeStretches(list)
	slices.SortFunc(list, func(a, b backup.Stretch) int { return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Last, a.Last)) })
	last := uint64(0) // entry of the log that has the stretch's term
	for i, s := range list {
		if i == 0 || s.Term != list[i-1].Term {
			var err error
			if last, err = a.lastOfTerm(s.Term); err != nil {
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
		a.change(round, func(known *archived) { known.term, known.last = term, common })
		return nil
	}
	return a.beginAnew(round, term, before)
}

// lastOfTerm is the last entry of the log that has a term; 0: there is none.
func (a *logArchive) lastOfTerm(term uint64) (uint64, error) {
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

// wholeStretches leaves out pieces of entries that are not there as a whole.
func wholeStretches(list []backup.Stretch) []backup.Stretch {
	of := func(s backup.Stretch) backup.Stretch {
		s.Piece, s.Size = 0, 0
		return s
	}
	pieces := map[backup.Stretch]int{}
	for _, s := range list {
		if s.Pieces > 0 {
			pieces[of(s)]++
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(s backup.Stretch) bool { return pieces[of(s)] != s.Pieces })
}

// beginAnew continues with the oldest entry that the log still has: earlier ones are missing at the place. The term of the log's first
// entry may be unknown, so the second one is the first that is sent.
func (a *logArchive) beginAnew(round, term uint64, hole bool) error {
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
	known, warn := a.state(), a.warns(hole)
	a.change(round, func(s *archived) { s.term, s.last, s.needs = term, last, last.index })
	switch {
	case hole && !warn: // a place that is too slow for what is written makes one after the other
	case hole:
		from := "the last stretch that is there"
		if known.last.clock > 0 {
			from = time.UnixMilli(known.last.clock).UTC().Format(time.DateTime)
		}
		a.logger.Warn("entries of the log went before they were stored at backup-to: no moment between these two can be restored, and later ones only after the next backup",
			"shard", a.shard, "from", from, "to", time.UnixMilli(a.log.Now()).UTC().Format(time.DateTime), "next_entry", last.index+1)
	case last.index > 0:
		a.logger.Info("the log is stored at backup-to from now on; moments can be restored after the next backup", "shard", a.shard, "next_entry", last.index+1)
	}
	return nil
}

// warns says whether the log is to tell of a hole, which it does now and then.
func (a *logArchive) warns(hole bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !hole || time.Since(a.mu.warnedOfHole) < archiveSilence {
		return false
	}
	a.mu.warnedOfHole = time.Now()
	return true
}

// read reads what follows the last entry that is at the place.
func (a *logArchive) read(s *archived) (about backup.Stretch, entries []backup.Entry, more bool, err error) {
	unuse, ok := a.use()
	if !ok {
		return about, nil, false, errShardCloses
	}
	defer unuse()
	settled := a.log.Settled()
	before, logs, err := a.log.ReadSettled(s.last.index, archiveBatch, a.rest)
	if term, leads := a.log.Leadership(); !leads || term != s.term { // another state may have taken the place of this one's
		return about, nil, false, nil
	}
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return about, nil, true, a.beginAnew(s.round, s.term, true)
	case err != nil:
		return about, nil, false, fmt.Errorf("the log cannot be read: %w", err)
	case before != s.last.term:
		a.change(s.round, func(s *archived) { s.term = 0 }) // it is looked for again
		return about, nil, true, nil
	case len(logs) == 0:
		return about, nil, false, nil
	}
	about = backup.Stretch{Cluster: a.cluster, Shard: a.shard, Before: before, Clock: s.last.clock}
	first, later := int64(0), int64(0) // stamps
	for _, l := range logs {
		stamp := int64(0)
		if l.Type == raft.LogCommand {
			if h, _, err := engine.DecodeHeader(l.Data); err == nil {
				stamp = h.Clock
			}
		}
		if l.Term != logs[0].Term { // a stretch has one
			later = cmp.Or(later, stamp)
			continue
		}
		e := backup.Entry{Index: l.Index, Term: l.Term}
		if l.Type == raft.LogCommand {
			e.Data = l.Data
		}
		entries = append(entries, e)
		first, about.Clock = cmp.Or(first, stamp), max(about.Clock, stamp)
	}
	switch {
	case about.Clock > 0:
	case later > 0:
		about.Clock = later - 1
	default:
		about.Clock = a.log.Now()
	}
	last := entries[len(entries)-1].Index
	more = last < settled
	a.change(s.round, func(s *archived) {
		s.sending, s.later = last, 0
		s.waits = cmp.Or(first, s.waits)
		if more {
			s.later = about.Clock
		}
	})
	return about, entries, more, nil
}
