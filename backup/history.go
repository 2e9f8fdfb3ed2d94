package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// History describes the backups and the archived log of one cluster at a backup location.
type History struct {
	Cluster  string
	Backups  []*Backup // oldest first, including damaged and unfinished ones
	Aside    []Aside
	chains   map[uint32]*chain
	location *Location

	overlaps    [][2]LogChunk           // chunks that share entries
	clockErrors map[uint32][]ClockError // by shard
	corrections map[uint32][]correction // by shard
	timeline    timeline                // of the listed logs
	points      pointCache
	witnesses   []RestorePoint // restore points that were stored before the log was listed
	partial     bool           // only part of the log has been listed, or none
}

// History lists a cluster's backups and its whole archived log. If the location holds several clusters, one must be
// selected by a prefix of its ID or by the name of one of its backups.
func (p *Location) History(ctx context.Context, clusterID, backup string) (*History, error) {
	h, err := p.Catalog(ctx, clusterID, backup)
	if err != nil {
		return nil, err
	}
	return h, h.listLog(ctx, nil, nil)
}

// listClocks lists the corrections and the recorded errors of the shards' clocks.
func (h *History) listClocks(ctx context.Context) (err error) {
	if h.corrections, err = h.location.listCorrections(ctx, h.Cluster); err != nil {
		return err
	}
	h.clockErrors, err = h.location.listClockErrors(ctx, h.Cluster)
	return err
}

// Catalog is like History but does not list the log. Plan, Diff and ListSince list the parts that they need. Spans,
// Holes, Proof and CheckOverlaps require a full History. The error wraps ErrNoBackup if no cluster matches, and
// ErrClusters if several do.
func (p *Location) Catalog(ctx context.Context, clusterID, backup string) (*History, error) {
	all, err := p.List(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	var clusters []string
	for _, b := range all {
		if strings.HasPrefix(b.Cluster, clusterID) && (backup == "" || b.Name == backup) && !slices.Contains(clusters, b.Cluster) {
			clusters = append(clusters, b.Cluster)
		}
	}
	switch len(clusters) {
	case 0:
		return nil, fmt.Errorf("%s: %w; larder backup list shows the available backups", p.bucket.Describe(), ErrNoBackup)
	case 1:
		return p.catalogOf(clusters[0], all), nil
	}
	return nil, fmt.Errorf("%s %w: choose one with --cluster: %s", p.bucket.Describe(), ErrClusters, strings.Join(clusters, ", "))
}

// Histories returns the History of each cluster whose ID begins with clusterID.
func (p *Location) Histories(ctx context.Context, clusterID string) (list []*History, err error) {
	if list, err = p.Catalogs(ctx, clusterID); err != nil {
		return nil, err
	}
	for _, h := range list {
		if err := h.listLog(ctx, nil, nil); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// Catalogs returns the Catalog of each cluster whose ID begins with clusterID.
func (p *Location) Catalogs(ctx context.Context, clusterID string) (list []*History, err error) {
	all, err := p.List(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	for i, b := range all {
		if i == 0 || all[i-1].Cluster != b.Cluster {
			list = append(list, p.catalogOf(b.Cluster, all))
		}
	}
	return list, nil
}

// catalogOf returns a History with the given cluster's backups from all, and no log.
func (p *Location) catalogOf(clusterID string, all []*Backup) *History {
	h := &History{Cluster: clusterID, location: p, points: pointCache{location: p, cluster: clusterID}, partial: true}
	for _, b := range all {
		if b.Cluster == clusterID {
			h.Backups = append(h.Backups, b)
		}
	}
	return h
}

// ListSince lists the log of a Catalog from the newest intact backup before which no entry is dated after since, or all of it if
// there is no such backup.
func (h *History) ListSince(ctx context.Context, since time.Time) error {
	if !h.partial {
		return nil
	}
	if err := h.listClocks(ctx); err != nil {
		return err
	}
	return h.listLog(ctx, h.newestBackup(func(s *Shard) bool {
		dates := dateRange{s.Clock, s.Clock}
		dates.extendOver(h.corrections[s.ID], 0, s.Index)
		return dates.to <= since.UnixMilli()
	}), nil)
}

// ListFrom lists the log of a Catalog from the named backup on, as Resume requires.
func (h *History) ListFrom(ctx context.Context, backup string) error {
	b, err := h.findBackup(backup, (*Backup).isReadable)
	if err != nil || !h.partial {
		return err
	}
	return h.listLog(ctx, b, nil)
}

// newestBackup returns the newest intact backup whose shards all satisfy fits, or nil.
func (h *History) newestBackup(fits func(*Shard) bool) *Backup {
	for _, b := range slices.Backward(h.Backups) {
		if b.Whole() && !slices.ContainsFunc(b.Manifest.Shards, func(s Shard) bool { return !fits(&s) }) {
			return b
		}
	}
	return nil
}

// listLog lists each shard's log from the base backup up to the first chunk that isLast accepts, and rebuilds the runs
// and the timeline. A nil base starts at the beginning, and a nil isLast continues to the end.
func (h *History) listLog(ctx context.Context, base *Backup, isLast func(*LogChunk) bool) error {
	states, logs := map[uint32][]Shard{}, map[uint32][]LogChunk{}
	for _, b := range h.Backups {
		if b.isReadable() {
			for _, s := range b.Manifest.Shards {
				states[s.ID] = append(states[s.ID], s)
				own, _ := b.Manifest.logOf(&s) // validated with the manifest
				logs[s.ID] = append(logs[s.ID], own...)
			}
		}
	}
	if err := h.addEmptyStates(ctx, states); err != nil {
		return err
	}
	branches, err := h.location.listBranches(ctx, h.Cluster) // first, so that a branch's parent is listed if it is stored
	if err != nil {
		return err
	}
	h.chains, h.Aside, h.overlaps = map[uint32]*chain{}, nil, nil
	for shard, bases := range states {
		var index uint64
		if base != nil {
			if base.Manifest.hasRemoved(shard) {
				continue
			}
			index = lastSurviving(base.Manifest.startOf(shard).position(), branches[shard])
		}
		log, err := h.location.logAround(ctx, h.Cluster, shard, index, isLast)
		if err != nil {
			return err
		}
		h.overlaps = append(h.overlaps, overlapsOf(log)...)
		objects := shardObjects{log: append(log, logs[shard]...), snapshots: bases, branches: branches[shard]}
		for _, m := range h.witnesses {
			objects.logged = append(objects.logged, m.Shards[shard])
		}
		h.chains[shard] = planChain(objects)
		h.Aside = append(h.Aside, h.chains[shard].aside...)
	}
	slices.SortFunc(h.Aside, func(a, b Aside) int { return strings.Compare(a.Name(), b.Name()) })
	h.partial = base != nil
	if err := h.listClocks(ctx); err != nil { // afterwards, because a correction is stored before its chunk
		return err
	}
	return h.buildTimeline(ctx)
}

// chainOf returns a shard's chain, which is empty if nothing of the shard is listed.
func (h *History) chainOf(shard uint32) *chain {
	if c := h.chains[shard]; c != nil {
		return c
	}
	return &chain{}
}

// runOf returns the run that contains a backup's snapshot, or nil if that is abandoned.
func (h *History) runOf(s *Shard) *run { return h.chainOf(s.ID).runOf(s.position()) }

// abandons reports whether one of the positions is on an abandoned branch.
func (h *History) abandons(positions map[uint32]Position) bool {
	for shard, at := range positions {
		if h.chainOf(shard).abandons(at) {
			return true
		}
	}
	return false
}

// isAbandoned reports whether a backup has writes that the cluster has continued without.
func (h *History) isAbandoned(m *Manifest) bool { return h.abandons(m.snapshots().Shards) }

// Needs returns, for each shard, the lowest index that a backup must have for the shard's newest stored entry to be
// restorable. It exceeds the index of the newest backup if that is abandoned.
func (h *History) Needs() map[uint32]uint64 {
	needs, newest := map[uint32]uint64{}, h.newestBackup(func(*Shard) bool { return true })
	for shard, c := range h.chains {
		if len(c.runs) == 0 || h.backupWithout(shard) != nil {
			continue
		}
		needs[shard] = c.runs[len(c.runs)-1].first.Index
		if newest == nil {
			continue
		}
		if at := newest.Manifest.startOf(shard).position(); c.abandons(at) {
			needs[shard] = max(needs[shard], at.Index+1)
		}
	}
	return needs
}
