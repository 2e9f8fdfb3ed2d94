package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"
)

// Object names and manifests suffice to determine which states can be restored. An index and a term identify an entry
// and everything before it. A shard's log is therefore assembled backward, starting from the entry with the highest
// term and index: each chunk is linked to its predecessor by the term of the entry before its first.
//
//	run          a sequence of linked chunks, with the backups whose snapshots fall within it
//	hole         entries between two runs that are missing or only partially stored
//	side branch  entries that the cluster lost and replaced with others at the same indexes
//
// A shard can be restored to any entry of a run, from the run's first backup on.

// History describes the backups and the archived log of one cluster at a backup location.
type History struct {
	Cluster string
	Backups []*Backup // oldest first, including damaged and unfinished ones
	Aside   []Aside
	shards  map[uint32][]run // oldest first; the last run ends at the newest stored entry
	place   *Place

	overlaps    [][2]Stretch            // chunks that share entries
	clockErrors map[uint32][]ClockError // by shard
	corrections map[uint32][]correction // by shard
	timeline    timeline                // of the listed logs
	points      pointCache
	partial     bool // only part of the log has been listed, or none
}

// Aside is a log chunk that is excluded from the history, with the reason.
type Aside struct {
	Stretch
	Why string
}

// run is a contiguous part of a shard's log. It may consist of only a backup's snapshot.
type run struct {
	first, last          Position // first is the entry before the first chunk
	startClock, endClock int64    // the shard's clock at the first snapshot (0 if none) and at the end
	startIndex           uint64   // of that snapshot
	log                  []Stretch
	numBackups           int // number of backups whose snapshots fall within the run
	// the run is a snapshot on a side branch
	sideBranch bool
}

// History lists a cluster's backups and its whole archived log. If the location holds several clusters, one must be
// selected by a prefix of its ID or by the name of one of its backups.
func (p *Place) History(ctx context.Context, clusterID, backup string) (*History, error) {
	h, err := p.Catalog(ctx, clusterID, backup)
	if err != nil {
		return nil, err
	}
	return h, h.listLog(ctx, nil, nil)
}

// listClocks lists the corrections and the recorded errors of the shards' clocks.
func (h *History) listClocks(ctx context.Context) (err error) {
	if h.corrections, err = h.place.listCorrections(ctx, h.Cluster); err != nil {
		return err
	}
	h.clockErrors, err = h.place.listClockErrors(ctx, h.Cluster)
	return err
}

// Catalog is like History but does not list the log. Plan, Diff and ListSince list the parts that they need. Spans,
// Holes, Proof and CheckOverlaps require a full History. The error wraps ErrNoBackup if no cluster matches, and
// ErrClusters if several do.
func (p *Place) Catalog(ctx context.Context, clusterID, backup string) (*History, error) {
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
func (p *Place) Histories(ctx context.Context, clusterID string) (list []*History, err error) {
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
func (p *Place) Catalogs(ctx context.Context, clusterID string) (list []*History, err error) {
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
func (p *Place) catalogOf(clusterID string, all []*Backup) *History {
	h := &History{Cluster: clusterID, place: p, points: pointCache{place: p, cluster: clusterID}, partial: true}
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
func (h *History) listLog(ctx context.Context, base *Backup, isLast func(*Stretch) bool) error {
	states, logs := map[uint32][]Shard{}, map[uint32][]Stretch{}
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
	h.shards, h.Aside, h.overlaps = map[uint32][]run{}, nil, nil
	for shard, bases := range states {
		var index uint64
		if base != nil {
			if base.Manifest.hasRemoved(shard) {
				continue
			}
			index = base.Manifest.startOf(shard).Index
		}
		log, err := h.place.logAround(ctx, h.Cluster, shard, index, isLast)
		if err != nil {
			return err
		}
		h.overlaps = append(h.overlaps, overlapsOf(log)...)
		runs, aside := buildRuns(append(log, logs[shard]...))
		h.shards[shard] = attachSnapshots(runs, bases)
		h.Aside = append(h.Aside, aside...)
	}
	slices.SortFunc(h.Aside, func(a, b Aside) int { return strings.Compare(a.Name(), b.Name()) })
	h.partial = base != nil
	if err := h.listClocks(ctx); err != nil { // afterwards, because a correction is stored before its chunk
		return err
	}
	return h.buildTimeline(ctx)
}

// segment is the unit from which runs are built: one chunk of whole entries, or all pieces of one large entry.
type segment struct {
	Stretch
	pieces []Stretch
}

// joinPieces groups chunks into segments. The pieces of an incomplete entry are returned in aside.
func joinPieces(log []Stretch) (list []segment, aside []Aside) {
	type entry struct {
		at     Position
		pieces int
	}
	cut := map[entry][]Stretch{}
	for _, s := range log {
		if s.Pieces == 0 {
			list = append(list, segment{s, []Stretch{s}})
			continue
		}
		e := entry{Position{Index: s.First, Term: s.Term}, s.Pieces}
		if !slices.ContainsFunc(cut[e], func(other Stretch) bool { return other.Piece == s.Piece }) {
			cut[e] = append(cut[e], s)
		}
	}
	for e, pieces := range cut {
		slices.SortFunc(pieces, func(a, b Stretch) int { return a.Piece - b.Piece })
		if len(pieces) == e.pieces {
			list = append(list, segment{pieces[len(pieces)-1], pieces})
			continue
		}
		for _, s := range pieces {
			aside = append(aside, Aside{s, fmt.Sprintf("only %d of the entry's %d pieces are stored", len(pieces), e.pieces)})
		}
	}
	return list, aside
}

func (s *Stretch) lastPosition() Position { return Position{Index: s.Last, Term: s.Term} }

// buildRuns links a shard's chunks into runs, oldest first. It returns side branches and incomplete entries in aside.
func buildRuns(log []Stretch) (runs []run, aside []Aside) {
	left, aside := joinPieces(log)
	for len(left) > 0 {
		r := newestRun(left)
		older := left[:0]
		for _, l := range left {
			term, known := r.termAt(l.Last)
			switch {
			case known && term == l.Term: // part of the run, or a duplicate
			case !known && l.Last < r.first.Index && l.Term <= r.first.Term:
				older = append(older, l)
			default:
				for _, s := range l.pieces {
					aside = append(aside, Aside{s, "a side branch: the cluster lost these entries and continued with different ones"})
				}
			}
		}
		left = older
		runs = append(runs, r)
	}
	slices.Reverse(runs)
	return runs, aside
}

// newestRun builds the run that ends at the newest entry by following links backward. It sorts left, which must not be
// empty.
func newestRun(left []segment) (r run) {
	// Sort by term and first index. reach[i] is the segment of the same term, at or before i, that extends furthest.
	slices.SortFunc(left, func(a, b segment) int { return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.First, b.First)) })
	reach := make([]int, len(left))
	newest := 0
	for i := range left {
		reach[i] = i
		if i > 0 && left[i-1].Term == left[i].Term && left[reach[i-1]].Last >= left[i].Last {
			reach[i] = reach[i-1]
		}
		if comparePositions(left[i].lastPosition(), left[newest].lastPosition()) > 0 {
			newest = i
		}
	}
	r.last, r.endClock = left[newest].lastPosition(), left[newest].Clock
	for at := newest; ; {
		l := &left[at]
		for _, s := range slices.Backward(l.pieces) {
			r.log = append(r.log, s)
		}
		r.first = Position{Index: l.First - 1, Term: l.Before}
		// Find the last segment with the predecessor's term that begins at or before the predecessor.
		i := sort.Search(len(left), func(i int) bool {
			return left[i].Term > r.first.Term || left[i].Term == r.first.Term && left[i].First > r.first.Index
		}) - 1
		if r.first.Index == 0 || i < 0 || left[i].Term != r.first.Term || left[reach[i]].Last < r.first.Index {
			break
		}
		at = reach[i]
	}
	slices.Reverse(r.log)
	return r
}

// termAt returns the term of the entry at index. ok is false if the index is outside the run.
func (r *run) termAt(index uint64) (term uint64, ok bool) {
	if index == r.first.Index {
		return r.first.Term, true
	}
	i := r.chunkOf(index)
	if i < 0 || index > r.last.Index {
		return 0, false
	}
	return r.log[i].Term, true
}

// chunkOf returns the index in r.log of the last chunk that begins at or before an entry, or -1. Where chunks overlap, the later one
// takes precedence.
func (r *run) chunkOf(index uint64) int {
	return sort.Search(len(r.log), func(i int) bool { return r.log[i].First > index }) - 1
}

// contains reports whether the run has an entry with the given index and term.
func (r *run) contains(at Position) bool {
	term, ok := r.termAt(at.Index)
	return ok && term == at.Term
}

// attachSnapshots assigns each backup's snapshot to the run that contains its last entry, or to a new run if there is
// none. It returns the runs, oldest first.
func attachSnapshots(runs []run, states []Shard) []run {
	for _, s := range states {
		at := Position{Index: s.Index, Term: s.Term}
		i := slices.IndexFunc(runs, func(r run) bool { return r.contains(at) })
		if i < 0 {
			aside := slices.ContainsFunc(runs, func(r run) bool { _, known := r.termAt(s.Index); return known })
			runs = append(runs, run{first: at, last: at, endClock: s.Clock, sideBranch: aside})
			i = len(runs) - 1
		}
		r := &runs[i]
		if r.numBackups == 0 || s.Index < r.startIndex {
			r.startClock, r.startIndex = s.Clock, s.Index
		}
		r.numBackups++
		if at == r.last {
			r.endClock = max(r.endClock, s.Clock)
		}
	}
	slices.SortFunc(runs, func(a, b run) int { return comparePositions(a.last, b.last) })
	return runs
}

// runOf returns the run that contains a backup's snapshot, and whether it is the shard's newest run.
func (h *History) runOf(s *Shard) (r *run, newest bool) {
	runs := h.shards[s.ID]
	for i := range runs {
		if runs[i].contains(Position{Index: s.Index, Term: s.Term}) {
			return &runs[i], i == len(runs)-1
		}
	}
	return nil, false
}

// Needs returns, for each shard, the lowest index that a backup must have for the shard's newest stored entry to be
// restorable.
func (h *History) Needs() map[uint32]uint64 {
	needs := map[uint32]uint64{}
	for shard, runs := range h.shards {
		for _, r := range slices.Backward(runs) {
			if !r.sideBranch && h.backupWithout(shard) == nil {
				needs[shard] = r.first.Index
				break
			}
		}
	}
	return needs
}

// Hole is a gap in a shard's archived log between two stored entries.
type Hole struct {
	Shard       uint32
	After, Next Position
	From, To    int64 // the shard's clock; To is 0 if no backup follows, which makes the later log unusable
}

// hasArchivedLog reports whether the run has chunks other than those of backups.
func (r *run) hasArchivedLog() bool {
	return slices.ContainsFunc(r.log, func(s Stretch) bool { return s.Backup == "" })
}

// Holes returns the gaps in the archived logs, ordered by shard and position.
func (h *History) Holes() (list []Hole) {
	for shard, runs := range h.shards {
		for len(runs) > 0 && !runs[len(runs)-1].hasArchivedLog() { // the log before the last backups may still await its upload
			runs = runs[:len(runs)-1]
		}
		logged := false
		for i := range runs {
			r := &runs[i]
			if i > 0 && (logged || r.numBackups == 0) && !runs[i-1].sideBranch && !r.sideBranch { // a gap before archiving began is not a hole
				hole := Hole{Shard: shard, After: runs[i-1].last, Next: r.first, From: runs[i-1].endClock, To: r.startClock}
				if b := h.backupWithout(shard); hole.To == 0 && b != nil {
					hole.To = b.Manifest.lastClock()
				}
				list = append(list, hole)
			}
			logged = logged || r.hasArchivedLog()
		}
	}
	slices.SortFunc(list, func(a, b Hole) int { return cmp.Or(cmp.Compare(a.Shard, b.Shard), comparePositions(a.After, b.After)) })
	return list
}
