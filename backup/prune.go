package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// The horizon is the current time minus the retention period. To allow a restore to any time since then, a location
// keeps:
//
//   - the base, which is the newest intact backup on the trunk that was completed before the horizon, and all later backups, intact or not;
//   - the log after the base;
//   - each named restore point, the newest backup before it and the log between them;
//   - in any case, the newest intact backup;
//   - the last backup from before the finalization of an upgrade, until it is rollbackRetention old;
//   - the complete restore points within all log that is kept, because only they have the users of their time.
//
// The order of backups is that of the log, and a wrong clock does not make a backup old (prune_dates.go).
//
// If a backup or restore point cannot be read, or needs a newer release, its dependencies are unknown and nothing is
// deleted. A damaged backup may have been misread, so it keeps what it would keep if it were intact (prune_damaged.go).
//
// A backup is deleted in two steps, so that a restore in progress has time to finish. First it is expired: its manifest
// is renamed to record the time. A run at least a day later deletes its parts and the log that only it needed.
// Interrupted backups, which have no manifest, are also deleted after a day.

// PruneOptions configures Prune.
type PruneOptions struct {
	Cluster       string        // the full cluster ID
	Keep          time.Duration // the retention period; 0 keeps everything
	Now           time.Time
	RestorePoints bool // also delete named restore points older than Keep
	DryRun        bool // only report, without deleting
	// MaxGap, unless it is 0, is the most that the time between two backups, or since the last one, counts toward Keep. A longer
	// gap is an outage, or a jump of the clock.
	MaxGap time.Duration
}

// Pruned lists the objects that Prune deleted, or would delete in a dry run.
type Pruned struct {
	Backups       []string // backups that were expired
	Parts         []string // expired or interrupted backups whose parts were deleted
	RestorePoints []string
	Log           int   // number of log chunks
	Bytes         int64 // space freed
	// Skipped is the time that has not counted because of MaxGap.
	Skipped time.Duration
}

// leftoverAge is how long the parts of an expired or unfinished backup are kept, since it may still be being restored
// or taken.
const leftoverAge = 24 * time.Hour

// Prune deletes a cluster's backups, log chunks and restore points that are no longer needed.
func (p *Location) Prune(ctx context.Context, o PruneOptions) (done Pruned, err error) {
	if !clusterIDPattern.MatchString(o.Cluster) {
		return done, fmt.Errorf("%.50q is not a cluster ID", o.Cluster)
	}
	if o.Keep <= 0 {
		return done, nil
	}
	backups, err := p.List(ctx, o.Cluster)
	if err != nil {
		return done, err
	}
	for _, b := range backups {
		if resultOf(b.Fault) == objectUnreadable || errors.Is(b.Fault, ErrNotFound) { // the latter has expired just now
			return done, fmt.Errorf("nothing was deleted, because an unreadable backup may need the log: %w", b.Fault)
		}
	}
	points, err := p.RestorePoints(ctx, o.Cluster)
	if err != nil {
		return done, fmt.Errorf("nothing was deleted, because an unreadable restore point may need the data: %w", err)
	}
	shards, err := p.loggedShards(ctx, o.Cluster)
	if err != nil {
		return done, err
	}
	corrections, err := p.listCorrections(ctx, o.Cluster)
	if err != nil {
		return done, err
	}
	r, h := o.retention(backups, corrections), p.catalogOf(o.Cluster, backups)
	logs, err := h.listPrunable(ctx, r, shards)
	if err != nil {
		return done, err
	}
	c := selectForPruning(o, r, h, points, logs)
	if c.leftovers, err = p.filterInactive(ctx, o.Now, c.leftovers); err != nil {
		return done, err
	}
	if done, err = p.deleteSelected(ctx, o, c); err == nil && !o.DryRun {
		err = p.pruneComplete(ctx, o.Cluster, time.Time{}, o.Now, r.firstDate(c.base, corrections), c.keptDates)
		if !slices.ContainsFunc(backups, (*Backup).hasDamagedManifest) {
			err = errors.Join(err, p.pruneClockErrors(ctx, o.Cluster, backups), p.pruneBranches(ctx, o.Cluster, backups), p.pruneGaps(ctx, o.Cluster, backups))
		}
	}
	done.Skipped = r.skipped
	return done, err
}

// listPrunable lists the chunks of some shards that pruning may delete, and sets h.chains from them and the backups.
func (h *History) listPrunable(ctx context.Context, r retention, shards []uint32) (map[uint32][]LogChunk, error) {
	branches, err := h.location.listBranches(ctx, h.Cluster)
	if err != nil {
		return nil, err
	}
	logs := map[uint32][]LogChunk{}
	h.chains = map[uint32]*chain{}
	for _, shard := range shards {
		if logs[shard], err = h.location.logRange(ctx, h.Cluster, shard, 0, prunableUntil(r, h.Backups, shard)); err != nil {
			return nil, err
		}
		objects := shardObjects{log: logs[shard], branches: branches[shard]}
		for _, b := range h.Backups {
			if b.Manifest != nil {
				objects.logged = append(objects.logged, b.Manifest.startOf(shard).position())
			}
		}
		h.chains[shard] = planChain(objects)
	}
	return logs, nil
}

// rollbackRetention is how long the last backup from before a finalization is kept. The previous release can read no later one.
const rollbackRetention = 30 * 24 * time.Hour

// rollbackBackups returns the last intact backup before each finalization, and the damaged ones that may be later, unless they are
// older than rollbackRetention.
func rollbackBackups(backups []*Backup, now time.Time) (list []*Backup) {
	var candidates []*Backup // the last intact backup, and the damaged ones since
	for _, b := range backups {
		if b.isDamaged() {
			candidates = append(candidates, b)
		}
		if !b.Whole() {
			continue
		}
		for _, c := range candidates {
			isFinalized := c.Manifest == nil || c.Manifest.FeatureLevel < b.Manifest.FeatureLevel
			if isFinalized && now.Sub(c.startTime()) < rollbackRetention {
				list = append(list, c)
			}
		}
		candidates = []*Backup{b}
	}
	return list
}

// prunableUntil returns the isLast predicate that ends the listing of a shard's log. Nothing can be deleted after the
// newest intact backup before the horizon or, if there is none, after the oldest intact backup. If no intact backup
// contains the shard, its whole log is listed.
func prunableUntil(r retention, backups []*Backup, shard uint32) func(*LogChunk) bool {
	var index uint64
	for _, b := range backups {
		if b.Whole() && b.Manifest.shard(shard) != nil && (index == 0 || r.isOld(b)) {
			index = max(index, b.Manifest.shard(shard).Index)
		}
	}
	return func(s *LogChunk) bool { return index > 0 && s.First > index }
}

// filterInactive returns the leftovers that are safe to delete: expired backups, and unfinished ones in which no object
// was written within leftoverAge.
func (p *Location) filterInactive(ctx context.Context, now time.Time, leftovers []*Backup) (inactive []*Backup, err error) {
	for _, b := range leftovers {
		if !b.Ended.IsZero() { // selectForPruning has checked the age of the expiry
			inactive = append(inactive, b)
			continue
		}
		objects, err := p.bucket.listObjects(ctx, backupDir(b.Cluster, b.Name)+"/", "")
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(objects, func(o Object) bool { return now.Sub(o.Stored) < leftoverAge }) {
			inactive = append(inactive, b)
		}
	}
	return inactive, nil
}

// deleteSelected deletes the restore points, expires the backups, and deletes the log chunks and the leftover backups,
// in that order.
func (p *Location) deleteSelected(ctx context.Context, o PruneOptions, c pruneSelection) (done Pruned, err error) {
	del := func(names ...string) error {
		if o.DryRun {
			return nil
		}
		return p.bucket.remove(ctx, names...)
	}
	for _, m := range c.restorePoints {
		if err := del(restorePointName(o.Cluster, m.ID())); err != nil {
			return done, err
		}
		done.RestorePoints = append(done.RestorePoints, m.ID())
	}
	for _, b := range c.toExpire {
		if !o.DryRun {
			if err := p.expireBackup(ctx, b, o.Now); err != nil {
				return done, err
			}
		}
		done.Backups = append(done.Backups, b.Name)
	}
	if !o.DryRun {
		_ = p.mergeGaps(ctx, o.Cluster, c.gaps) // a full location would stay full if it blocked deletion
	}
	for some := range slices.Chunk(c.log, deleteBatchSize) {
		names := make([]string, len(some))
		for i := range some {
			names[i] = some[i].Name()
		}
		if err := del(names...); err != nil {
			return done, err
		}
		for _, s := range some {
			done.Log, done.Bytes = done.Log+1, done.Bytes+s.Size
		}
	}
	for _, b := range c.leftovers {
		if !o.DryRun {
			if err := b.Remove(ctx); err != nil {
				return done, err
			}
		}
		done.Parts, done.Bytes = append(done.Parts, b.Name), done.Bytes+b.Stored
	}
	return done, nil
}

// expireBackup renames a backup's manifest to record the time of expiry. It deletes the manifest even if the renamed
// copy cannot be stored, so that a full location can be pruned.
func (p *Location) expireBackup(ctx context.Context, b *Backup, now time.Time) error {
	dir := backupDir(b.Cluster, b.Name) + "/"
	text, err := p.bucket.get(ctx, dir+manifestName, nil)
	if errors.Is(err, ErrNotFound) { // another run expired it concurrently
		return nil
	}
	if err != nil {
		return fmt.Errorf("backup %s cannot be expired: %w", b.Name, err)
	}
	if err := p.bucket.put(ctx, dir+expiredManifestName(now), text); err != nil && ctx.Err() != nil {
		return fmt.Errorf("backup %s cannot be expired: %w", b.Name, err)
	} // ignore other errors: a full location would stay full if it blocked deletion
	return p.bucket.remove(ctx, dir+manifestName)
}

// deleteBatchSize is the maximum number of objects per Delete call.
const deleteBatchSize = 1000

// pruneSelection lists the items that are no longer needed.
type pruneSelection struct {
	base          *Backup   // nil if no backup is old
	toExpire      []*Backup // backups to expire
	leftovers     []*Backup // expired or unfinished backups to delete entirely
	restorePoints []RestorePoint
	log           []LogChunk
	gaps          []Gap       // the parts of log that follow a backup which is kept
	keptDates     []dateRange // of the log that is kept
}

// keepDates records that the log from a backup up to a date is kept.
func (c *pruneSelection) keepDates(from *Manifest, until int64) {
	c.keptDates = append(c.keptDates, dateRange{min(from.Begun, until) - dateTolerance.Milliseconds(), until})
}

// selectForPruning applies the retention rules at the top of this file.
func selectForPruning(o PruneOptions, r retention, h *History, points []RestorePoint, logs map[uint32][]LogChunk) (c pruneSelection) {
	backups, needed := h.Backups, map[*Backup]bool{}
	var base, last *Backup
	for _, b := range backups {
		if !b.Whole() {
			continue
		}
		last = b
		if r.isOld(b) && !h.isAbandoned(b.Manifest) {
			base = b
		}
	}
	c.base = base
	after := false // true from the base on, or throughout if there is no base
	for _, b := range backups {
		after = after || base == nil || b == base
		needed[b] = after || b == last || !b.Whole() && resultOf(b.Fault) != objectDamaged
	}
	for _, b := range rollbackBackups(backups, o.Now) {
		needed[b] = true
	}
	need := logNeeds{}
	for _, m := range points {
		if o.RestorePoints && r.isOldRestorePoint(&m, base) && (base != nil && !m.follows(base.Manifest) || len(damagedAfter(backups, base)) == 0) {
			c.restorePoints = append(c.restorePoints, m)
			continue
		}
		for _, b := range h.possibleBases(&m) {
			from := cmp.Or(b.Manifest, &Manifest{}) // without a manifest, from the start of the log
			needed[b] = true
			need.keepBetween(from, &m)
			c.keepDates(from, m.Time)
		}
	}
	var oldest *Manifest
	after, keepsAllLog := base == nil, false
	for i, b := range backups {
		after = after || b == base
		over := !b.Ended.IsZero()
		since := b.startTime()
		if over {
			since = b.Ended
		}
		switch gone := over || errors.Is(b.Fault, ErrUnfinished); {
		case gone && o.Now.Sub(since).Abs() >= leftoverAge: // a date in the future must not keep it forever
			c.leftovers = append(c.leftovers, b)
			continue
		case !gone && !needed[b]:
			c.toExpire = append(c.toExpire, b)
		}
		switch {
		case !over && needed[b] && !after:
			if b.hasDamagedManifest() { // it might have expired now, and a restore from it may be in progress
				next := backups[i+slices.IndexFunc(backups[i:], (*Backup).Whole)].Manifest // at the latest, the base
				need.keepBetween(&Manifest{}, next.snapshots())
				c.keepDates(&Manifest{}, next.Ended)
			}
		case b.Manifest != nil:
			oldest = cmp.Or(oldest, b.Manifest)
			need.keepAfter(b.Manifest)
			c.keepDates(b.Manifest, never)
		case b.hasDamagedManifest() && oldest == nil:
			keepsAllLog = true
		}
	}
	if oldest == nil || keepsAllLog {
		c.keptDates = []dateRange{{0, never}}
		return c // without a manifest there is no way to tell which chunks are needed
	}
	first := slices.IndexFunc(backups, func(b *Backup) bool { return b.Whole() && needed[b] })
	for _, shard := range slices.Sorted(maps.Keys(logs)) {
		for _, s := range logs[shard] {
			if need.isNeeded(&s, oldest) {
				continue
			}
			c.log = append(c.log, s)
			last := min(s.Last, h.chainOf(shard).lastIndexOf(s.Term))
			if first >= 0 && last >= s.First && last > backups[first].Manifest.startOf(shard).Index {
				c.gaps = append(c.gaps, Gap{shard, s.First, last})
			}
		}
	}
	return c
}

// nameLayout is the format of the start time at the beginning of a backup's name.
const nameLayout = "20060102T150405Z"

// startTime returns the backup's start time from its manifest or, to the second, from its name.
func (b *Backup) startTime() time.Time {
	if b.Manifest != nil {
		return b.Manifest.Time()
	}
	t, _ := time.Parse(nameLayout, b.Name[:len(nameLayout)]) // backupNamePattern has matched the name
	return t
}

// baseBackup returns the newest intact backup that precedes the restore point and is not abandoned, or nil.
func (h *History) baseBackup(m *RestorePoint) *Backup {
	for _, b := range slices.Backward(h.Backups) {
		if b.Whole() && !h.isAbandoned(b.Manifest) && m.follows(b.Manifest) {
			return b
		}
	}
	return nil
}

// logNeeds accumulates the ranges of each shard's log that must be kept.
type logNeeds struct {
	afterIndex         map[uint32]uint64      // all entries after this index are needed
	minTerm            map[uint32]uint64      // entries of lower terms precede those backups, or are abandoned
	restorePointRanges map[uint32][][2]uint64 // ranges (low, high] needed for restore points
	// number of calls of keepAfter
	numBackups int
}

// keepAfter marks the log after a backup as needed. Backups must be passed oldest first.
func (n *logNeeds) keepAfter(m *Manifest) {
	if n.afterIndex == nil {
		n.afterIndex, n.minTerm = map[uint32]uint64{}, map[uint32]uint64{}
	}
	for _, s := range m.Shards {
		switch from, known := n.afterIndex[s.ID]; {
		case known:
			n.afterIndex[s.ID], n.minTerm[s.ID] = min(from, s.Index), min(n.minTerm[s.ID], s.Term)
		case n.numBackups > 0:
			n.afterIndex[s.ID] = 0 // the shard is newer than an earlier backup, so its whole log is needed
		default:
			n.afterIndex[s.ID], n.minTerm[s.ID] = s.Index, s.Term
		}
	}
	n.numBackups++
}

// needsOfAll returns the log that follows any backup with a manifest.
func needsOfAll(backups []*Backup) *logNeeds {
	need := &logNeeds{}
	for _, b := range backups {
		if b.Manifest != nil {
			need.keepAfter(b.Manifest)
		}
	}
	return need
}

// keepBetween marks the log from a backup to a restore point as needed.
func (n *logNeeds) keepBetween(b *Manifest, m *RestorePoint) {
	if n.restorePointRanges == nil {
		n.restorePointRanges = map[uint32][][2]uint64{}
	}
	for shard, at := range m.Shards {
		var from uint64
		if s := b.shard(shard); s != nil {
			from = s.Index
		}
		n.restorePointRanges[shard] = append(n.restorePointRanges[shard], [2]uint64{from, at.Index})
	}
}

// isNeeded reports whether a chunk must be kept. For a shard that no retained backup contains, chunks are kept unless
// the shard was removed before the oldest such backup, and they are more than leftoverAge older than that.
func (n *logNeeds) isNeeded(s *LogChunk, oldest *Manifest) bool {
	if slices.ContainsFunc(n.restorePointRanges[s.Shard], func(m [2]uint64) bool { return s.Last > m[0] && s.First <= m[1] }) {
		return true
	}
	if from, known := n.afterIndex[s.Shard]; known {
		return s.Last > from && s.Term >= n.minTerm[s.Shard]
	}
	return !oldest.hasRemoved(s.Shard) || s.Clock >= oldest.Begun-leftoverAge.Milliseconds()
}

// shard returns the shard with the given ID, or nil.
func (m *Manifest) shard(id uint32) *Shard {
	if i := slices.IndexFunc(m.Shards, func(s Shard) bool { return s.ID == id }); i >= 0 {
		return &m.Shards[i]
	}
	return nil
}
