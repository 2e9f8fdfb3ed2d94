package store

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

const (
	maxVictims      = 64 // files that one pass merges
	minSurveyFiles  = 16 // files whose garbage is estimated after every checkpoint, if space is short
	lookupsPerYield = 32

	// pointerRecordSize is roughly the size of a key and its pointer in a table, in bytes.
	pointerRecordSize = 32
)

var errCollectionInterrupted = errors.New("store: garbage collection was interrupted")

// collector is the state of the garbage collection of value files. Its goroutine runs only while there is work.
type collector struct {
	ctx     context.Context // ends when the store closes
	cancel  context.CancelFunc
	running sync.WaitGroup

	urgentWaiters   atomic.Int32 // for the commit lock
	interrupts      atomic.Int64 // a pass ends when this changes
	surveyCredit    atomic.Int64 // number of files whose garbage is to be estimated
	surveying       atomic.Bool  // estimates are being updated
	checkpointBytes atomic.Int64 // of the value files of the last checkpoint
	passes          atomic.Int64
	copiedBytes     atomic.Int64
	room            atomic.Uint64 // the bits of a float64; see SetRoom

	lastSurveyed uint64 // a file's number; belongs to the goroutine
	debt         collectorDebt

	passLock chan struct{}             // serializes the passes that may run without the commit lock
	watch    atomic.Pointer[passWatch] // of the unlocked pass; nil if there is none

	mu struct {
		lock.Leaf
		allowed bool // AllowCompactions has been called
		active  bool // the goroutine runs
		woken   bool // something has changed since its last round began
	}
}

func (s *Store) allowCollector() {
	c := &s.collector
	c.mu.Lock()
	c.mu.allowed = true
	c.mu.Unlock()
	s.wakeCollector()
}

// stopCollector aborts the collector's work, and waits for its goroutine.
func (s *Store) stopCollector() {
	c := &s.collector
	c.mu.Lock() // no goroutine starts after it
	c.cancel()
	c.mu.Unlock()
	c.running.Wait()
}

func (s *Store) wakeCollector() {
	c := &s.collector
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.woken = true
	if c.mu.allowed && c.ctx.Err() == nil && !c.mu.active && s.values.diskBytes.Load() > 0 {
		c.mu.active = true
		c.running.Go(s.runCollector)
	}
}

// InterruptCollection aborts the pass of garbage collection that is running, if any, so that a Commit need not wait for its end.
func (s *Store) InterruptCollection() { s.collector.interrupts.Add(1) }

// nextRound reports whether the goroutine has to run another round, and marks it as ended if not.
func (c *collector) nextRound(more bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.active = c.ctx.Err() == nil && (more || c.mu.woken)
	c.mu.woken = false
	return c.mu.active
}

func (c *collector) isActive() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.active
}

func (s *Store) runCollector() {
	c := &s.collector
	for more := true; c.nextRound(more); {
		err := s.removeObsolete()
		if more = false; err == nil {
			more, err = s.collectorRound(c.ctx)
		}
		if err != nil {
			c.debt.pay(math.MaxInt64) // delaying writes would not help
		}
		if err != nil && !errors.Is(err, ErrReplacing) && c.ctx.Err() == nil && s.failure() == nil {
			s.options.Logger.Error("garbage collection of value files failed; it is retried after the next checkpoint",
				"dir", s.options.Dir, "error", err)
			c.mu.Lock()
			c.mu.woken = false // the failed pass has released its own files
			c.mu.Unlock()
			_ = s.removeObsolete() // logged by the next round
		}
	}
}

// collectorRound updates estimates, collects garbage if there is enough, and reports whether work may be left.
func (s *Store) collectorRound(ctx context.Context) (more bool, err error) {
	c := &s.collector
	if err := s.survey(ctx); err != nil {
		return false, err
	}
	best := s.pickVictims(c.targetGarbage(), math.MaxUint64)
	if len(best) == 0 {
		c.debt.pay(math.MaxInt64)
		return c.surveyCredit.Load() > 0, nil
	}
	if s.runsUnlocked(best) {
		_, err := s.collectBest(ctx, c.targetGarbage())
		return err == nil, err
	}
	if err := s.lockCommits(ctx, false); err != nil {
		return false, err
	}
	defer s.unlockCommits()
	// A collector that is behind keeps the lock until it has freed more than the last checkpoint added. This bounds the garbage under
	// any rate of writes.
	interrupts := c.interrupts.Load()
	for owed := c.checkpointBytes.Load() * 5 / 4; ; {
		victims := s.pickVictims(c.targetGarbage(), math.MaxUint64)
		if len(victims) == 0 || s.runsUnlocked(victims) {
			return true, nil
		}
		freed, err := s.collect(ctx, victims)
		if err != nil {
			return false, err
		}
		owed -= freed
		garbage, total := s.values.current.Load().garbage()
		if owed <= 0 || float64(garbage) <= c.maxGarbage()*float64(total) || c.interrupts.Load() != interrupts {
			return true, nil
		}
	}
}

// runsUnlocked reports whether checkpoints may commit while the collector copies the victims.
func (s *Store) runsUnlocked(victims []*valueFile) bool {
	lag, _ := s.CollectionLag()
	return totalSize(victims) >= s.minUnlockedPass() && lag < MaxCollectionLag
}

// passSize returns the bytes of victims from which a pass takes no more, if the store has total bytes of value files.
func (s *Store) passSize(total int64) int64 {
	return min(max(s.valueFileSize(total), total/16), 2*s.options.ValueFileSize)
}

// noteChanges schedules new estimates after a checkpoint that changed about so many keys. Any of them may have made a record garbage.
func (s *Store) noteChanges(keys int64, hasDrops bool) {
	files, records := s.values.current.Load().files, uint64(1)
	for _, f := range files {
		records += f.records
	}
	share := min(1, s.collector.surveysPerCycle()*float64(keys)/float64(records))
	// The garbage of value files matters less if they are a small part of the store.
	values := float64(s.values.current.Load().bytes)
	weight := min(1, 2*values/(values+float64(s.space.tableBytes.Load())+1))
	minFiles := minSurveyFiles * s.collector.surveysPerCycle() / tightSurveys
	if hasDrops { // see estimateKeys
		minFiles = minSurveyFiles
	}
	s.collector.surveyCredit.Add(1 + int64(weight*(minFiles+share*float64(len(files)))))
}

// survey estimates the garbage of as many files as checkpoints have asked for, in rotation.
func (s *Store) survey(ctx context.Context) error {
	c := &s.collector
	c.surveying.Store(true)
	defer c.surveying.Store(false)
	files := s.values.current.Load().files
	next, _ := slices.BinarySearchFunc(files, c.lastSurveyed+1, func(f *valueFile, n uint64) int { return cmp.Compare(f.number, n) })
	for i := range int(min(c.surveyCredit.Swap(0), int64(len(files)))) {
		f := files[(next+i)%len(files)]
		if err := cmp.Or(ctx.Err(), s.estimateGarbage(f)); err != nil {
			c.surveyCredit.Add(int64(len(files) - i))
			return err
		}
		c.lastSurveyed = f.number
	}
	return nil
}

// garbage returns the estimated bytes that can be collected, and the bytes of all records.
func (set *fileSet) garbage() (garbage, total int64) {
	for _, f := range set.files {
		total += int64(f.dataSize)
		if !f.damaged.Load() {
			garbage += int64(f.garbage.Load())
		}
	}
	return garbage, total
}

// pickVictims chooses the files for the next pass among those with numbers up to maxNumber, so that the share of garbage falls towards
// target. If garbage is no concern but files are too many, it chooses the smallest.
func (s *Store) pickVictims(target float64, maxNumber uint64) (victims []*valueFile) {
	type candidate struct {
		file  *valueFile
		share float64
	}
	set := s.values.current.Load()
	var candidates []candidate
	for _, f := range set.files {
		if f.number <= maxNumber && !f.damaged.Load() {
			candidates = append(candidates, candidate{f, float64(f.garbage.Load()) / float64(f.dataSize)})
		}
	}
	garbage, total := set.garbage()
	tooMuch := float64(garbage) > target*float64(total)
	fileSize := s.valueFileSize(total)
	var size int64
	take := func(f *valueFile) (more bool) {
		victims = append(victims, f)
		size += f.size()
		return len(victims) < maxVictims && size < s.passSize(total)
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.share, a.share) })
	for _, c := range candidates {
		worthwhile := c.share >= cheapGarbage || tooMuch && c.share > target && c.share >= candidates[0].share/2
		if !worthwhile || !take(c.file) {
			break
		}
	}
	if len(victims) > 0 || int64(len(candidates)) <= maxVictims+8*total/fileSize {
		return victims
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.file.dataSize, b.file.dataSize) })
	// A pass may keep files with different dictionaries apart, and would then merge none.
	alike := largestGroup(candidates[:maxVictims], func(c candidate) uint64 { return c.file.dictionaryID })
	for _, c := range alike[:min(len(alike), maxVictims/2)] {
		if !take(c.file) {
			break
		}
	}
	return victims
}

// CollectGarbage estimates the garbage in all value files, and rewrites those with the most until its share is at most target. The
// store does the same in the background; see SetRoom. Space that an open view needs returns when the view is closed.
func (s *Store) CollectGarbage(ctx context.Context, target float64) error {
	return s.collectGarbage(ctx, target, func(victims []*valueFile) []*valueFile { return victims })
}

// collectGarbage is CollectGarbage, but each pass takes only the victims that filter returns.
func (s *Store) collectGarbage(ctx context.Context, target float64, filter func([]*valueFile) []*valueFile) error {
	if err := s.usable(); err != nil {
		return err
	}
	maxNumber := s.values.lastNumber.Load() // later files are left out, so that the call ends under any rate of writes
	for _, f := range s.values.current.Load().files {
		if err := cmp.Or(ctx.Err(), s.estimateGarbage(f)); err != nil {
			return err
		}
	}
	for {
		if err := s.lockCommits(ctx, true); err != nil {
			return err
		}
		victims := filter(s.pickVictims(target, maxNumber))
		var err error
		if len(victims) > 0 {
			_, err = s.collect(ctx, victims)
		}
		s.unlockCommits()
		if err != nil || len(victims) == 0 {
			return errors.Join(err, s.removeObsolete())
		}
	}
}

// yieldInCollection throttles the collector, unless a commit waits for it or has passed it.
func (s *Store) yieldInCollection(bytes int) {
	w := s.collector.watch.Load()
	s.options.Steps.Collection(bytes, s.collector.urgentWaiters.Load() > 0 || w != nil && w.committed.Load())
}

func (s *Store) reportDamage(f *valueFile, err error) {
	s.options.Logger.Error("a file is damaged: "+advice, "dir", s.options.Dir, "file", f.path, "error", err)
	_ = s.noteDamage(err)
}
