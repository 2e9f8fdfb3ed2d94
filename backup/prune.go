package backup

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// To restore any moment since the horizon, a place has to keep of a cluster:
//
//	the base     the newest whole backup that was taken before the horizon, and all later ones, whole or not
//	the log      after the base
//	marks        each with the newest backup before it, and the log in between
//	in any case  the newest whole backup
//
// If a backup or a mark cannot be read, or only by a later release, its needs are unknown, and nothing is deleted.
//
// A backup ends in two steps. First its manifest gets another name, which says when that was: from then on there is no such backup. A
// run a day later deletes its parts, and the log that it needed. So a restore that has begun has time to end. Interrupted backups have
// no manifest either, and go the same way.

// PruneOptions say what is still needed.
type PruneOptions struct {
	Cluster string        // its whole ID
	Keep    time.Duration // back to which any moment can be restored; 0: forever
	Now     time.Time
	Marks   bool // marks from before that time are not needed any more
	DryRun  bool // nothing is deleted
}

// Pruned is what a run has deleted, or would delete.
type Pruned struct {
	Backups []string // can no longer be restored
	Parts   []string // backups that had ended, or were interrupted, of which the parts are gone
	Marks   []string
	Log     int   // objects with a part of a shard's log
	Bytes   int64 // that are free now
}

// leftoverAge is how old a backup without a manifest has to be: a younger one may still be taken, or restored.
const leftoverAge = 24 * time.Hour

// Prune deletes what is no longer needed of a cluster's backups and log.
func (p *Place) Prune(ctx context.Context, o PruneOptions) (done Pruned, err error) {
	if !isCluster.MatchString(o.Cluster) {
		return done, fmt.Errorf("%.50q is no cluster's ID", o.Cluster)
	}
	if o.Keep <= 0 {
		return done, nil
	}
	backups, err := p.List(ctx, o.Cluster)
	if err != nil {
		return done, err
	}
	for _, b := range backups {
		if b.Manifest == nil && !errors.Is(b.Fault, ErrUnfinished) && !errors.Is(b.Fault, ErrManifest) {
			return done, fmt.Errorf("nothing is deleted while a backup cannot be read, since it may need the log: %w", b.Fault)
		}
	}
	marks, err := p.Marks(ctx, o.Cluster)
	if err != nil {
		return done, fmt.Errorf("nothing is deleted while a mark cannot be read, since it may need it: %w", err)
	}
	logs := map[uint32][]Stretch{}
	for _, shard := range shardsOf(backups) {
		if logs[shard], err = p.logRange(ctx, o.Cluster, shard, 0, prunableUntil(o, backups, shard)); err != nil {
			return done, err
		}
	}
	c := choosePruned(o, backups, marks, logs)
	if c.leftovers, err = p.quiet(ctx, o.Now, c.leftovers); err != nil {
		return done, err
	}
	if done, err = p.remove(ctx, o, c); err == nil && !o.DryRun {
		err = p.PruneComplete(ctx, o.Cluster, o.Now, o.Now.Add(-o.Keep))
	}
	return done, err
}

// prunableUntil returns the end of the listing of a shard's log. Nothing is deleted after the oldest backup, or after the last one before the
// horizon. Without such a backup of the shard, the whole log is listed.
func prunableUntil(o PruneOptions, backups []*Backup, shard uint32) func(*Stretch) bool {
	var index uint64
	for _, b := range backups {
		if b.Whole() && b.Manifest.shard(shard) != nil && (index == 0 || b.until() <= o.Now.Add(-o.Keep).UnixMilli()) {
			index = max(index, b.Manifest.shard(shard).Index)
		}
	}
	return func(s *Stretch) bool { return index > 0 && s.First > index }
}

// quiet leaves out what is still being taken: some object of it is not a day old.
func (p *Place) quiet(ctx context.Context, now time.Time, leftovers []*Backup) (quiet []*Backup, err error) {
	for _, b := range leftovers {
		if !b.Ended.IsZero() { // that is a day ago
			quiet = append(quiet, b)
			continue
		}
		var last time.Time
		if err := p.bucket.again(ctx, func() error {
			for o, err := range p.bucket.List(ctx, folderOf(b.Cluster, b.Name)+"/", "") {
				if err != nil {
					return err
				}
				if o.Stored.After(last) {
					last = o.Stored
				}
			}
			return nil
		}); err != nil {
			return nil, err
		}
		if now.Sub(last) >= leftoverAge {
			quiet = append(quiet, b)
		}
	}
	return quiet, nil
}

// remove deletes what was chosen: manifests first, and parts last, which name the shards whose log goes with them.
func (p *Place) remove(ctx context.Context, o PruneOptions, c chosen) (done Pruned, err error) {
	del := func(names ...string) error {
		if o.DryRun {
			return nil
		}
		return p.bucket.remove(ctx, names...)
	}
	for _, m := range c.marks {
		if err := del(path.Join(o.Cluster, markFolder, m.ID()+markSuffix)); err != nil {
			return done, err
		}
		done.Marks = append(done.Marks, m.ID())
	}
	for _, b := range c.ended {
		if !o.DryRun {
			if err := p.end(ctx, b, o.Now); err != nil {
				return done, err
			}
		}
		done.Backups = append(done.Backups, b.Name)
	}
	for some := range slices.Chunk(c.log, deletedAtOnce) {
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

// end takes the manifest away from where backups have it.
func (p *Place) end(ctx context.Context, b *Backup, now time.Time) error {
	folder := folderOf(b.Cluster, b.Name) + "/"
	text, err := p.bucket.get(ctx, folder+manifestName, nil)
	if errors.Is(err, ErrNotFound) { // another run has ended it just now
		return nil
	}
	if err != nil {
		return fmt.Errorf("backup %s cannot be ended: %w", b.Name, err)
	}
	if err := p.bucket.put(ctx, folder+endedName(now), text); err != nil && ctx.Err() != nil {
		return fmt.Errorf("backup %s cannot be ended: %w", b.Name, err)
	} // a place that takes nothing more may be full: it would stay so if nothing went for that
	return p.bucket.remove(ctx, folder+manifestName)
}

// deletedAtOnce is how many objects one call deletes.
const deletedAtOnce = 1000

// chosen is what is not needed.
type chosen struct {
	ended     []*Backup // their manifests get another name
	leftovers []*Backup // without a manifest: all of them goes
	marks     []Mark
	log       []Stretch
}

// choosePruned finds what is not needed. The backups are the cluster's, the oldest first.
func choosePruned(o PruneOptions, backups []*Backup, marks []Mark, logs map[uint32][]Stretch) (c chosen) {
	horizon := o.Now.Add(-o.Keep).UnixMilli()
	needed := map[*Backup]bool{}
	var base, last *Backup
	for _, b := range backups {
		if !b.Whole() {
			continue
		}
		last = b
		if b.until() <= horizon && !b.aside(logs) {
			base = b
		}
	}
	after := false // the base, or all where there is none
	for _, b := range backups {
		after = after || base == nil || b == base
		needed[b] = after || b == last || !b.Whole() && !errors.Is(b.Fault, ErrDamaged) && !errors.Is(b.Fault, ErrManifest)
	}
	need := logNeeds{}
	for _, m := range marks {
		if o.Marks && m.Time < horizon {
			c.marks = append(c.marks, m)
			continue
		}
		if b := m.base(backups, logs); b != nil {
			needed[b] = true
			need.upTo(b.Manifest, &m)
		}
	}
	var oldest *Manifest
	for _, b := range backups {
		over := !b.Ended.IsZero()
		since := b.begun()
		if over {
			since = b.Ended
		}
		switch gone := over || errors.Is(b.Fault, ErrUnfinished); {
		case gone && o.Now.Sub(since) >= leftoverAge:
			c.leftovers = append(c.leftovers, b)
			continue
		case !gone && !needed[b]:
			c.ended = append(c.ended, b)
		}
		if b.Manifest != nil && (over || !needed[b] || base == nil || !b.begun().Before(base.begun())) {
			if oldest == nil {
				oldest = b.Manifest
			}
			need.after(b.Manifest)
		}
	}
	if oldest == nil {
		return c // without a backup, nobody knows what the log is for
	}
	for _, shard := range shardsOf(backups) {
		for _, s := range logs[shard] {
			if !need.has(&s, oldest) {
				c.log = append(c.log, s)
			}
		}
	}
	return c
}

// until is the moment from which on the backup is a base: no entry in it is stamped with a later time.
func (b *Backup) until() int64 {
	until := b.Manifest.Ended
	for _, s := range b.Manifest.Shards {
		until = max(until, s.Clock)
	}
	return until
}

// nameLayout is how the beginning of a backup's name tells when that was begun.
const nameLayout = "20060102T150405Z"

// begun is when the backup was begun, as the manifest says, or else to the second, as its name does.
func (b *Backup) begun() time.Time {
	if b.Manifest != nil {
		return b.Manifest.Time()
	}
	t, _ := time.Parse(nameLayout, b.Name[:len(nameLayout)]) // isName has seen it
	return t
}

// aside says that the cluster lost entries which the backup has, and gave their indexes to others: the log does not go on from it.
// Of several entries with an index, the one of the highest term holds.
func (b *Backup) aside(logs map[uint32][]Stretch) bool {
	return slices.ContainsFunc(b.Manifest.Shards, func(s Shard) bool {
		return slices.ContainsFunc(logs[s.ID], func(l Stretch) bool { return l.First <= s.Index && s.Index <= l.Last && l.Term > s.Term })
	})
}

// base is the newest backup from which the log leads to the mark.
func (m *Mark) base(backups []*Backup, logs map[uint32][]Stretch) *Backup {
	for _, b := range slices.Backward(backups) {
		if b.Whole() && !b.aside(logs) && !slices.ContainsFunc(b.Manifest.Shards, func(s Shard) bool { return s.Index > m.Shards[s.ID].Index }) {
			return b
		}
	}
	return nil
}

// logNeeds is which entries of the shards' logs are needed.
type logNeeds struct {
	from  map[uint32]uint64      // after this one all are
	marks map[uint32][][2]uint64 // after the first, up to the second
	bases int
}

// after wants the log to lead on from a backup.
func (n *logNeeds) after(m *Manifest) {
	if n.from == nil {
		n.from = map[uint32]uint64{}
	}
	for _, s := range m.Shards {
		switch from, known := n.from[s.ID]; {
		case !known && n.bases > 0:
			n.from[s.ID] = 0 // it is younger than an older backup, from which its log leads here
		case !known || s.Index < from:
			n.from[s.ID] = s.Index
		}
	}
	n.bases++
}

// upTo wants the log to lead from a backup to a mark.
func (n *logNeeds) upTo(b *Manifest, m *Mark) {
	if n.marks == nil {
		n.marks = map[uint32][][2]uint64{}
	}
	for shard, at := range m.Shards {
		var from uint64
		if s := b.shard(shard); s != nil {
			from = s.Index
		}
		n.marks[shard] = append(n.marks[shard], [2]uint64{from, at.Index})
	}
}

// has says whether a stretch is needed. Of a shard that no backup knows, what is older than the oldest one is not.
func (n *logNeeds) has(s *Stretch, oldest *Manifest) bool {
	if slices.ContainsFunc(n.marks[s.Shard], func(m [2]uint64) bool { return s.Last > m[0] && s.First <= m[1] }) {
		return true
	}
	if from, known := n.from[s.Shard]; known {
		return s.Last > from
	}
	return s.Clock >= oldest.Begun-leftoverAge.Milliseconds()
}

func (m *Manifest) shard(id uint32) *Shard {
	if i := slices.IndexFunc(m.Shards, func(s Shard) bool { return s.ID == id }); i >= 0 {
		return &m.Shards[i]
	}
	return nil
}

// shardsOf lists the shards that backups know, by their manifests or by what is left of their parts.
func shardsOf(backups []*Backup) (ids []uint32) {
	for _, b := range backups {
		if b.Manifest != nil {
			for _, s := range b.Manifest.Shards {
				ids = append(ids, s.ID)
			}
			continue
		}
		for name := range b.objects {
			if number, is := strings.CutPrefix(path.Base(path.Dir(name)), "shard-"); is {
				if id, err := strconv.ParseUint(number, 10, 32); err == nil {
					ids = append(ids, uint32(id))
				}
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
