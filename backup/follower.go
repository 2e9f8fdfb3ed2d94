package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

const (
	maxRestorePointsPerSearch = 1000 // one page of a listing; a standby that is further behind catches up in several steps
	maxCachedRestorePoints    = 32
	searchConcurrency         = 4 // shards whose logs are listed concurrently
)

// Follower reads a source cluster's complete restore points and archived logs for one node of a standby cluster. It
// makes no assumption about the order in which objects appear, since the bucket may be a replica of the source's.
// Search must not run concurrently with itself or with Entries.
type Follower struct {
	Location *Location
	Cluster  string

	mu struct {
		lock.Leaf
		tails         map[uint32]*Tail
		restorePoints map[int64]*RestorePoint // by time
	}
	// passed has the times of restore points that searches have found not to be ahead of the standby.
	passed map[int64]bool
	after  int64 // Search.After of the last search
}

// tail returns the shard's Tail, and creates it if necessary.
func (f *Follower) tail(shard uint32) *Tail {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.tails == nil {
		f.mu.tails = map[uint32]*Tail{}
	}
	if f.mu.tails[shard] == nil {
		f.mu.tails[shard] = &Tail{Location: f.Location, Cluster: f.Cluster, Shard: shard}
	}
	return f.mu.tails[shard]
}

// Entries calls Tail.Entries for the given shard. Calls for different shards may run concurrently.
func (f *Follower) Entries(ctx context.Context, shard uint32, after Position, clock int64, to Position) (iter.Seq2[Entry, error], error) {
	return f.tail(shard).Entries(ctx, after, clock, to)
}

// CachedRestorePoint returns the complete restore point with the given time if it was read recently, and nil otherwise.
func (f *Follower) CachedRestorePoint(at int64) *RestorePoint {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.restorePoints[at]
}

// RestorePoint returns the complete restore point with the given time, in Unix milliseconds, from the cache or the bucket.
func (f *Follower) RestorePoint(ctx context.Context, at int64) (*RestorePoint, error) {
	if m := f.CachedRestorePoint(at); m != nil {
		return m, nil
	}
	m, err := f.Location.readComplete(ctx, f.Cluster, at)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.restorePoints == nil {
		f.mu.restorePoints = map[int64]*RestorePoint{}
	}
	if len(f.mu.restorePoints) == maxCachedRestorePoints {
		delete(f.mu.restorePoints, slices.Min(slices.Collect(maps.Keys(f.mu.restorePoints))))
	}
	f.mu.restorePoints[at] = m
	return m, nil
}

// Search specifies the restore points to which a node may advance.
type Search struct {
	// After and Until bound the restore point's time, in Unix milliseconds: After < time <= Until.
	After, Until int64
	// Positions are the last applied entries of the shards that the node leads.
	Positions map[uint32]Position
	// Reached are the positions of the current restore point. One with earlier positions is skipped: a wrong clock has dated it.
	Reached map[uint32]Position
	// LastShard is the highest shard number that the standby knows. Shards with higher numbers need their logs from the beginning.
	LastShard uint32
	// AcrossSteps also searches for restore points that follow Reached, but are dated before After because the clock was set back.
	AcrossSteps bool
	// ReachedAll is true if Reached has all shards of the current restore point, and not only those in Positions.
	ReachedAll bool
}

// Found is the result of a Search. Times are Unix milliseconds, and 0 if there is no such restore point.
type Found struct {
	Reachable int64 // the newest restore point up to which the logs are stored
	Newest    int64 // the newest restore point that was listed
	Missing   error // why Newest is not reachable; nil if it is
	More      bool  // there may be reachable restore points after Newest
	// IsEarlier is true if Reachable is dated before Search.After.
	IsEarlier bool
}

// Search finds the newest complete restore point up to which the logs are stored without a gap.
func (f *Follower) Search(ctx context.Context, s Search) (found Found, err error) {
	if f.passed == nil {
		f.passed = map[int64]bool{}
	}
	if f.after != s.After {
		f.after = s.After
		maps.DeleteFunc(f.passed, func(at int64, _ bool) bool { return at <= s.After })
	}
	found, err = f.searchBetween(ctx, s, s.After+1, s.Until)
	if err != nil || !s.AcrossSteps || found.More || found.Missing != nil {
		return found, err
	}
	if found.Reachable != 0 {
		m, err := f.RestorePoint(ctx, found.Reachable)
		if err != nil {
			return Found{}, err
		}
		s.After, s.Reached, s.ReachedAll = m.Time, m.Shards, true
		s.LastShard = max(s.LastShard, slices.Max(m.shardIDs()))
	}
	earlier, err := f.searchEarlier(ctx, s)
	if err != nil {
		return Found{}, err
	}
	if found.Reachable != 0 {
		found.More = earlier.Newest != 0
		return found, nil
	}
	earlier.IsEarlier, earlier.More = earlier.Reachable != 0, earlier.Reachable != 0
	return earlier, nil
}

// searchEarlier searches for a restore point that follows s.Reached but is dated before s.After. The names of the log chunks after
// s.Reached show whether there can be one, and its date.
func (f *Follower) searchEarlier(ctx context.Context, s Search) (Found, error) {
	if len(s.Reached) == 0 {
		return Found{}, nil
	}
	shards, err := f.Location.loggedShards(ctx, f.Cluster)
	if err != nil {
		return Found{}, err
	}
	since := s.After
	for _, shard := range shards {
		at, known := s.Reached[shard]
		if !known && shard <= s.LastShard {
			continue
		}
		log, err := f.Location.logAround(ctx, f.Cluster, shard, at.Index, func(l *LogChunk) bool { return l.Last > at.Index && l.Clock > s.Until })
		if err != nil {
			return Found{}, err
		}
		for _, l := range log {
			if l.Last > at.Index {
				since = min(since, l.Clock)
			}
		}
	}
	if since == s.After {
		return Found{}, nil
	}
	return f.searchBetween(ctx, s, since-dateTolerance.Milliseconds(), min(s.After-1, s.Until))
}

// isAhead reports whether a standby may advance to the restore point. An idle source stores the same positions again, with later dates.
func (s *Search) isAhead(m *RestorePoint) bool {
	return !m.precedes(s.Reached) && !s.hasOnlyRemovedShards(m) && (m.Time > s.After || s.hasEntriesAfter(m))
}

// hasOnlyRemovedShards reports whether the restore point is so old that the standby has none of its shards.
func (s *Search) hasOnlyRemovedShards(m *RestorePoint) bool {
	for shard := range m.Shards {
		if _, known := s.Reached[shard]; known || shard > s.LastShard {
			return false
		}
	}
	return s.ReachedAll
}

// hasEntriesAfter reports whether the restore point includes an entry that s.Reached does not.
func (s *Search) hasEntriesAfter(m *RestorePoint) bool {
	for shard, at := range m.Shards {
		if reached, known := s.Reached[shard]; comparePositions(at, reached) > 0 && (known || shard > s.LastShard) {
			return true
		}
	}
	return false
}

// listCandidates returns the times of up to maxRestorePointsPerSearch restore points from since to until, without those in f.passed.
func (f *Follower) listCandidates(ctx context.Context, since, until int64) (times []int64, err error) {
	err = f.Location.scanComplete(ctx, f.Cluster, since, until, func(at int64) bool {
		if !f.passed[at] {
			times = append(times, at)
		}
		return len(times) < maxRestorePointsPerSearch
	})
	return times, err
}

// searchBetween implements Search for the restore points that are dated from since to until.
func (f *Follower) searchBetween(ctx context.Context, s Search, since, until int64) (found Found, err error) {
	for {
		times, err := f.listCandidates(ctx, since, until)
		if err != nil || len(times) == 0 {
			return Found{}, err
		}
		last, truncated := times[len(times)-1], len(times) == maxRestorePointsPerSearch
		if found, err = f.searchAmong(ctx, s, times); err != nil || found.Newest != 0 || !truncated {
			found.More = truncated && found.Reachable != 0 && !isLogMissing(found.Missing)
			return found, err
		}
		since = last + 1
	}
}

// searchAmong implements Search for the restore points with the given times. It modifies the list.
func (f *Follower) searchAmong(ctx context.Context, s Search, times []int64) (found Found, err error) {
	branches, err := f.Location.listBranches(ctx, f.Cluster)
	if err != nil {
		return Found{}, err
	}
	var logs *storedLogs
	// Try the newest restore point first, then use binary search: logs that reach one also reach all earlier ones.
	for len(times) > 0 {
		i := len(times) / 2
		if found.Newest == 0 {
			i = len(times) - 1
		}
		m, err := f.RestorePoint(ctx, times[i])
		if err == nil && (!s.isAhead(m) || isAbandonedBy(branches, m)) {
			f.pass(m)
			times = slices.Delete(times, i, i+1)
			continue
		}
		found.Newest = max(found.Newest, times[i])
		if resultOf(err).isLost() {
			if times[i] == found.Newest {
				found.Missing = err
			}
			times = slices.Delete(times, i, i+1)
			continue
		}
		if err == nil && logs == nil {
			logs, err = f.listLogs(ctx, s, branches, m, m.Time == found.Newest)
		}
		if err == nil {
			err = logs.checkReachable(ctx, m)
		}
		switch {
		case err == nil:
			found.Reachable, times = m.Time, times[i+1:]
		case isLogMissing(err):
			found.Missing, times = err, times[:i]
		default:
			return Found{}, err
		}
	}
	return found, nil
}

// pass removes a restore point that is not ahead from the cache, and keeps later searches from reading it again.
func (f *Follower) pass(m *RestorePoint) {
	f.passed[m.Time] = true
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.mu.restorePoints, m.Time)
}

// isLogMissing reports whether err means that the stored log does not lead to a position, as opposed to a failure of
// the bucket.
func isLogMissing(err error) bool {
	return errors.Is(err, ErrLogHole) || errors.Is(err, ErrLogShort) || errors.Is(err, ErrLogBranch)
}

// storedLogs caches the log listings of one Search.
type storedLogs struct {
	follower *Follower
	search   Search
	ends     map[uint32]Position // where each shard's listing stops; shards without an entry are listed to the end
	branches map[uint32][]Branch
	chains   map[uint32]*chain
}

// listLogs lists the logs needed to reach m. If isNewest is set, no later restore point will be examined, so the
// listings stop at m.
func (f *Follower) listLogs(ctx context.Context, s Search, branches map[uint32][]Branch, m *RestorePoint, isNewest bool) (*storedLogs, error) {
	logs := &storedLogs{follower: f, search: s, branches: branches, chains: map[uint32]*chain{}}
	if isNewest {
		logs.ends = m.Shards
	}
	shards := logs.neededBy(m)
	chains, faults := make([]*chain, len(shards)), make([]error, len(shards))
	var listing sync.WaitGroup
	slots := make(chan struct{}, searchConcurrency)
	for i, shard := range shards {
		slots <- struct{}{}
		listing.Go(func() {
			defer func() { <-slots }()
			chains[i], faults[i] = logs.listShard(ctx, shard)
		})
	}
	listing.Wait()
	for i, shard := range shards {
		if faults[i] != nil {
			return nil, faults[i]
		}
		logs.chains[shard] = chains[i]
	}
	return logs, nil
}

// neededBy returns the shards that this node leads, or that are new to the standby, and that are behind m.
func (l *storedLogs) neededBy(m *RestorePoint) []uint32 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.Shards)), func(shard uint32) bool {
		at, led := l.search.Positions[shard]
		return !led && shard <= l.search.LastShard || comparePositions(m.Shards[shard], at) <= 0
	})
}

// listShard lists a shard's log from the node's position and returns its chain.
func (l *storedLogs) listShard(ctx context.Context, shard uint32) (*chain, error) {
	lastIndex := uint64(math.MaxUint64)
	if end, bounded := l.ends[shard]; bounded {
		lastIndex = end.Index
	}
	return l.follower.tail(shard).listChain(ctx, l.search.Positions[shard].Index, lastIndex, l.branches[shard])
}

// checkReachable returns nil if all needed logs are stored up to m. It lists any that are not listed yet.
func (l *storedLogs) checkReachable(ctx context.Context, m *RestorePoint) (err error) {
	for _, shard := range l.neededBy(m) {
		if _, listed := l.chains[shard]; !listed {
			if l.chains[shard], err = l.listShard(ctx, shard); err != nil {
				return err
			}
		}
		if _, err := l.follower.tail(shard).runBetween(l.chains[shard], l.search.Positions[shard], m.Shards[shard]); err != nil {
			return err
		}
	}
	return nil
}

// ErrLaterBackup reports that a backup has writes which no reachable restore point covers.
var ErrLaterBackup = errors.New("it has writes beyond the end of the stored log")

// maxBackupDuration limits how long before a restore point CheckBackups looks for a backup that was still running then.
const maxBackupDuration = 24 * time.Hour

// CheckBackups returns ErrLaterBackup if an intact backup that ended by until has writes beyond m. A standby cannot
// apply a backup, so a promotion at m would lose those writes. If hasGap is set, any entry beyond m counts regardless
// of its timestamp, since the log may continue from the backup.
func (f *Follower) CheckBackups(ctx context.Context, m RestorePoint, until int64, hasGap bool) error {
	corrections, err := f.Location.listCorrections(ctx, f.Cluster)
	if err != nil {
		return err
	}
	objects, err := f.listBackupsAround(ctx, m.Time, until, len(corrections) > 0)
	if err != nil {
		return err
	}
	backups, err := f.Location.backupsOf(ctx, objects)
	if err != nil {
		return err
	}
	for _, b := range slices.Backward(backups) {
		if resultOf(b.Fault) == objectUnreadable {
			return b.Fault
		}
		if !b.Whole() || b.Manifest.Ended > until {
			continue
		}
		for _, s := range Alone(b).Shards {
			at, known := m.Shards[s.State.ID]
			last, eras := s.End(), erasOf(corrections[s.State.ID])
			hasWrites := hasGap || eraIndex(eras, last.Index) != eraIndex(eras, at.Index) || s.Clock > m.Time
			if known && comparePositions(last, at) > 0 && hasWrites {
				return fmt.Errorf("backup %s: %w", b.Name, ErrLaterBackup)
			}
		}
	}
	return nil
}

// listBackupsAround returns the objects of the backups that may have ended between two dates. If the clock has stepped,
// those are all backups.
func (f *Follower) listBackupsAround(ctx context.Context, since, until int64, hasStepped bool) ([]Object, error) {
	if hasStepped {
		return f.Location.backupObjects(ctx, f.Cluster)
	}
	dir := backupDir(f.Cluster, "") + "/"
	nameAt := func(ms int64) string {
		return dir + time.UnixMilli(min(ms, maxRestorePointTime)).UTC().Format(nameLayout)
	}
	first, atRestorePoint, end := nameAt(since-maxBackupDuration.Milliseconds()), nameAt(since), nameAt(min(until, maxRestorePointTime)+1000)
	objects, err := f.Location.bucket.listObjects(ctx, dir, first)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be listed: %w", f.Location.bucket.Describe(), err)
	}
	for _, o := range objects { // of the backups that began before since, only the last can have ended after it
		if o.Name < atRestorePoint && path.Base(o.Name) == manifestName {
			first = max(first, path.Dir(o.Name))
		}
	}
	return slices.DeleteFunc(objects, func(o Object) bool { return o.Name < first || o.Name > end }), nil
}
