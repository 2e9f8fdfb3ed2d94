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

// Names and manifests alone show what can be restored. An index and a term name an entry, and with it all that came before. So the log
// of a shard is put together backwards: from the entry of the highest term and index, each stretch is linked to the one before by the
// term that stands before its first entry.
//
//	run          stretches that are linked, and the backups whose last entry is among them
//	hole         between two runs: entries that are nowhere, or in no whole object
//	side branch  entries that are linked with none of that: a cluster that had lost them gave their indexes to others
//
// A shard can be restored to each entry of a run from its first backup on.

// History is what a place has of one cluster.
type History struct {
	Cluster string
	Backups []*Backup // whole or not, the oldest first
	Aside   []Aside
	shards  map[uint32][]run // the oldest first; the end of the last is the newest entry that there is
	place   *Place

	overlaps [][2]Stretch // chunks that share entries
	partial  bool         // the log is listed only as far as it was needed
}

// Aside is a stretch with entries that are not part of the history.
type Aside struct {
	Stretch
	Why string
}

// run is a part of a shard's log without a hole. It may be a backup alone.
type run struct {
	first, last  Position // of its entries; first is the one before the first stretch
	begun, clock int64    // the shard's clock there; begun only counts with a backup
	log          []Stretch
	bases        int // backups that stand in it
	aside        bool
}

// History finds what a place has of a cluster. It may be named by the beginning of its ID or by one of its backups, and has to be
// where there are several.
func (p *Place) History(ctx context.Context, clusterID, backup string) (*History, error) {
	h, err := p.Catalog(ctx, clusterID, backup)
	if err != nil {
		return nil, err
	}
	return h, h.listLog(ctx, nil, nil)
}

// Catalog is History without the listing of the whole log. Plan, Diff and ListSince list the parts that they need. Spans, Holes, Proof and
// CheckOverlaps need a History.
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
		return nil, fmt.Errorf("%s: %w; larder backup list shows those that there are", p.bucket.Describe(), ErrNoBackup)
	case 1:
		return p.catalogOf(clusters[0], all), nil
	}
	return nil, fmt.Errorf("%s %w: choose one with --cluster: %s", p.bucket.Describe(), ErrClusters, strings.Join(clusters, ", "))
}

// Histories finds what a place has of each cluster.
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

// Catalogs is Catalog for each cluster.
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

func (p *Place) catalogOf(clusterID string, all []*Backup) *History {
	h := &History{Cluster: clusterID, place: p, partial: true}
	for _, b := range all {
		if b.Cluster == clusterID {
			h.Backups = append(h.Backups, b)
		}
	}
	return h
}

// ListSince lists the log of a Catalog from the newest whole backup that is not later than a time, or all of it if there is no such backup.
func (h *History) ListSince(ctx context.Context, since time.Time) error {
	if !h.partial {
		return nil
	}
	return h.listLog(ctx, h.newestBackup(func(s *Shard) bool { return s.Clock <= since.UnixMilli() }), nil)
}

// ListFrom lists the log of a Catalog from a backup on, as Resume needs it.
func (h *History) ListFrom(ctx context.Context, backup string) error {
	b, err := h.base(backup, (*Backup).readable)
	if err != nil || !h.partial {
		return err
	}
	return h.listLog(ctx, b, nil)
}

// newestBackup returns the newest whole backup all of whose shards fit, or nil.
func (h *History) newestBackup(fits func(*Shard) bool) *Backup {
	for _, b := range slices.Backward(h.Backups) {
		if b.Whole() && !slices.ContainsFunc(b.Manifest.Shards, func(s Shard) bool { return !fits(&s) }) {
			return b
		}
	}
	return nil
}

// listLog lists the log from a backup on, up to the first chunk of each shard that isLast accepts. With a nil base it lists the whole log.
func (h *History) listLog(ctx context.Context, base *Backup, isLast func(*Stretch) bool) error {
	states, logs := map[uint32][]Shard{}, map[uint32][]Stretch{}
	for _, b := range h.Backups {
		if b.readable() {
			for _, s := range b.Manifest.Shards {
				states[s.ID] = append(states[s.ID], s)
				own, _ := b.Manifest.logOf(&s) // it was checked with the manifest
				logs[s.ID] = append(logs[s.ID], own...)
			}
		}
	}
	h.shards, h.Aside, h.overlaps = map[uint32][]run{}, nil, nil
	for shard, bases := range states {
		var index uint64
		if base != nil && base.Manifest.shard(shard) != nil {
			index = base.Manifest.shard(shard).Index
		}
		log, err := h.place.logAround(ctx, h.Cluster, shard, index, isLast)
		if err != nil {
			return err
		}
		h.overlaps = append(h.overlaps, overlapsOf(log)...)
		runs, aside := runsOf(append(log, logs[shard]...))
		h.shards[shard] = place(runs, bases)
		h.Aside = append(h.Aside, aside...)
	}
	slices.SortFunc(h.Aside, func(a, b Aside) int { return strings.Compare(a.Name(), b.Name()) })
	h.partial = base != nil
	return nil
}

// linked is a stretch; of an entry in pieces, all of them.
type linked struct {
	Stretch
	pieces []Stretch
}

// join puts the pieces of entries together.
func join(log []Stretch) (list []linked, aside []Aside) {
	type entry struct {
		at     Position
		pieces int
	}
	cut := map[entry][]Stretch{}
	for _, s := range log {
		if s.Pieces == 0 {
			list = append(list, linked{s, []Stretch{s}})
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
			list = append(list, linked{pieces[len(pieces)-1], pieces})
			continue
		}
		for _, s := range pieces {
			aside = append(aside, Aside{s, fmt.Sprintf("%d of the entry's %d pieces are there", len(pieces), e.pieces)})
		}
	}
	return list, aside
}

func comparePositions(p, q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

func (s *Stretch) end() Position { return Position{Index: s.Last, Term: s.Term} }

// runsOf puts the stretches of a shard's log together, the oldest run first.
func runsOf(log []Stretch) (runs []run, aside []Aside) {
	left, aside := join(log)
	for len(left) > 0 {
		r := newestRun(left)
		older := left[:0]
		for _, l := range left {
			term, known := r.termAt(l.Last)
			switch {
			case known && term == l.Term: // it is part of the run, or nothing new
			case !known && l.Last < r.first.Index && l.Term <= r.first.Term:
				older = append(older, l)
			default:
				for _, s := range l.pieces {
					aside = append(aside, Aside{s, "a side branch: the cluster had lost these entries, and went on with others"})
				}
			}
		}
		left = older
		runs = append(runs, r)
	}
	slices.Reverse(runs)
	return runs, aside
}

// newestRun follows the links backwards from the newest entry.
func newestRun(left []linked) (r run) {
	// Of a term, those that begin first stand at the front; reach is the one up to there that goes furthest.
	slices.SortFunc(left, func(a, b linked) int { return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.First, b.First)) })
	reach := make([]int, len(left))
	newest := 0
	for i := range left {
		reach[i] = i
		if i > 0 && left[i-1].Term == left[i].Term && left[reach[i-1]].Last >= left[i].Last {
			reach[i] = reach[i-1]
		}
		if comparePositions(left[i].end(), left[newest].end()) > 0 {
			newest = i
		}
	}
	r.last, r.clock = left[newest].end(), left[newest].Clock
	for at := newest; ; {
		l := &left[at]
		for _, s := range slices.Backward(l.pieces) {
			r.log = append(r.log, s)
		}
		r.first = Position{Index: l.First - 1, Term: l.Before}
		// The last one that begins at or before the entry that is wanted, among those of its term.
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

// termAt is the term of an entry of the run.
func (r *run) termAt(index uint64) (term uint64, ok bool) {
	if index == r.first.Index {
		return r.first.Term, true
	}
	// Where stretches overlap, the later one has the say.
	i := sort.Search(len(r.log), func(i int) bool { return r.log[i].First > index }) - 1
	if i < 0 || index > r.last.Index {
		return 0, false
	}
	return r.log[i].Term, true
}

func (r *run) has(at Position) bool {
	term, ok := r.termAt(at.Index)
	return ok && term == at.Term
}

// place puts the states of backups into the runs. Those that are linked with none are runs of their own.
func place(runs []run, states []Shard) []run {
	for _, s := range states {
		at := Position{Index: s.Index, Term: s.Term}
		i := slices.IndexFunc(runs, func(r run) bool { return r.has(at) })
		if i < 0 {
			aside := slices.ContainsFunc(runs, func(r run) bool { _, known := r.termAt(s.Index); return known })
			runs = append(runs, run{first: at, last: at, clock: s.Clock, aside: aside})
			i = len(runs) - 1
		}
		r := &runs[i]
		if r.bases == 0 || s.Clock < r.begun {
			r.begun = s.Clock
		}
		r.bases++
		r.clock = max(r.clock, s.Clock)
	}
	slices.SortFunc(runs, func(a, b run) int { return comparePositions(a.last, b.last) })
	return runs
}

// runOf is the run that a backup's state stands in, and whether nothing newer is known of the shard.
func (h *History) runOf(s *Shard) (r *run, newest bool) {
	runs := h.shards[s.ID]
	for i := range runs {
		if runs[i].has(Position{Index: s.Index, Term: s.Term}) {
			return &runs[i], i == len(runs)-1
		}
	}
	return nil, false
}

// Span is a time within which a cluster can be restored to every moment.
type Span struct {
	From, To int64  // Unix milliseconds
	Backup   string // the oldest one that it takes
	// Newest says that nothing later is known: what may come after To was not stored yet, or never was.
	Newest bool
}

// Spans are the times that can be restored, the oldest first. A backup without a log is a moment.
func (h *History) Spans() (list []Span) {
	for _, b := range h.Backups {
		if !b.Whole() {
			continue
		}
		s := h.span(b)
		if n := len(list); n > 0 && s.From <= list[n-1].To {
			list[n-1].To, list[n-1].Newest = max(list[n-1].To, s.To), list[n-1].Newest || s.Newest
			continue
		}
		list = append(list, s)
	}
	return list
}

// span is what can be restored with a backup: from when all shards were in it until the first of them has a hole.
func (h *History) span(b *Backup) Span {
	s := Span{Backup: b.Name, Newest: true}
	var end, hole int64
	for i := range b.Manifest.Shards {
		state := &b.Manifest.Shards[i]
		r, newest := h.runOf(state)
		s.From, end = max(s.From, state.Clock), max(end, r.clock)
		if !newest && (hole == 0 || r.clock < hole) {
			s.Newest, hole = false, r.clock
		}
	}
	if s.To = end; !s.Newest {
		s.To = hole
	}
	s.To = max(s.To, s.From)
	return s
}

// Needs says for each shard at which entry a backup has to stand, or at a later one, so that its newest state can be restored.
func (h *History) Needs() map[uint32]uint64 {
	needs := map[uint32]uint64{}
	for shard, runs := range h.shards {
		for _, r := range slices.Backward(runs) {
			if !r.aside {
				needs[shard] = r.first.Index
				break
			}
		}
	}
	return needs
}

// Hole is a part of a shard's log that is not there, between two entries that are.
type Hole struct {
	Shard       uint32
	After, Next Position
	From, To    int64 // the shard's clock there; a To of 0: no backup follows, and the log after the hole is of no use
}

// Holes are what is missing of the log between what is there.
func (h *History) Holes() (list []Hole) {
	for shard, runs := range h.shards {
		logged := false
		for i := range runs {
			r := &runs[i]
			if i > 0 && (logged || r.bases == 0) && !runs[i-1].aside && !r.aside { // or the log was not kept before
				list = append(list, Hole{Shard: shard, After: runs[i-1].last, Next: r.first, From: runs[i-1].clock, To: r.begun})
			}
			logged = logged || slices.ContainsFunc(r.log, func(s Stretch) bool { return s.Backup == "" })
		}
	}
	slices.SortFunc(list, func(a, b Hole) int { return cmp.Or(cmp.Compare(a.Shard, b.Shard), comparePositions(a.After, b.After)) })
	return list
}
