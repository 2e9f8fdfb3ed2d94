package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"
)

// Target says which state of a cluster is wanted. Without anything it is the newest that there is.
type Target struct {
	Backup string    // the state of this backup; with one of the others, where to begin
	At     time.Time // the last moment that belongs to it
	Index  uint64    // the last entry that belongs to it, for a cluster of one shard
	Mark   string    // its name or its ID
	// KeepTTL has keys live as long after the restore as they would have after that state. Now is when it begins.
	KeepTTL bool
	Now     time.Time
}

// String tells the target in the words of larder restore.
func (t Target) String() string {
	text := "the newest state"
	switch {
	case !t.At.IsZero():
		text = "the moment " + Moment(t.At.UnixMilli())
	case t.Index > 0:
		text = fmt.Sprintf("entry %d", t.Index)
	case t.Mark != "":
		text = "mark " + t.Mark
	case t.Backup != "":
		text = "the backup alone"
	}
	if t.Backup != "" {
		text += ", from backup " + t.Backup
	}
	if t.KeepTTL {
		text += ", with times to live that go on"
	}
	return text
}

// Plan says how a state is restored: each shard from a backup on, by its log, up to a cut.
type Plan struct {
	Backup *Backup
	Shards []ShardPlan // as the backup's manifest has them
	Goal   Goal
	Exact  bool // the shards are cut at a mark
	place  *Place

	listedToCut bool  // the listing of the log stopped at the cut
	markTime    int64 // of the target's mark
}

// Goal is what of a plan has to stay the same when a restore goes on that was interrupted.
type Goal struct {
	Target string         `json:"target"` // what was asked for
	Cuts   map[uint32]Cut `json:"cuts"`   // by shard
	// Fixed says that the shards have come to their cuts, which are entries from then on.
	Fixed bool `json:"fixed,omitempty"`
	// Later is by how much deadlines are moved, milliseconds.
	Later int64 `json:"later,omitempty"`
	// UsersAt is the time whose ACL users are restored, in Unix milliseconds. With 0 they are the backup's.
	UsersAt int64 `json:"users_at,omitempty"`
}

// ShardPlan is a shard's part of a plan.
type ShardPlan struct {
	State *Shard // the backup's
	Log   []Stretch
	Cut   Cut
	// Clock is the greatest time that an entry up to the cut may be stamped with, as far as names tell, Unix milliseconds.
	Clock int64
	// Newest says that nothing after the cut is known of the shard.
	Newest bool
	rest   []Stretch // what the run has after the state, beyond the cut too
}

// Cut says where a shard's log ends for a restore. The zero value takes no entry at all.
type Cut struct {
	Index uint64 `json:"index,omitempty"` // of the last entry, if it is known
	Until int64  `json:"until,omitempty"` // or else the last moment with which an entry may be stamped, Unix milliseconds
}

// Errors of plans.
var (
	ErrNoMoment = errors.New("it cannot be restored")
	ErrBranch   = errors.New("the cluster had lost these entries, and gave their places to others")
)

// Plan finds out how a state can be restored, by names and manifests alone.
func (h *History) Plan(ctx context.Context, t Target) (*Plan, error) {
	if !t.Now.IsZero() && t.At.After(t.Now) {
		return nil, fmt.Errorf("%s: %w: it is still to come", t, ErrNoMoment)
	}
	p, err := h.plan(ctx, t)
	if err == nil {
		err = p.readable()
	}
	if err != nil {
		return nil, err
	}
	p.Goal = Goal{Target: t.String(), Cuts: map[uint32]Cut{}, UsersAt: p.usersAt(t)}
	for _, s := range p.Shards {
		p.Goal.Cuts[s.State.ID] = s.Cut
	}
	if t.KeepTTL {
		since := t.At.UnixMilli()
		if t.At.IsZero() {
			since = p.Clock()
		}
		p.Goal.Later = max(0, t.Now.UnixMilli()-since)
	}
	return p, nil
}

// isBackupAlone reports whether the target is the state of a backup, without the log after it.
func (t Target) isBackupAlone() bool {
	return t.Backup != "" && t.At.IsZero() && t.Index == 0 && t.Mark == ""
}

// usersAt returns Goal.UsersAt.
func (p *Plan) usersAt(t Target) int64 {
	switch {
	case t.isBackupAlone():
		return 0
	case !t.At.IsZero():
		return t.At.UnixMilli()
	case t.Mark != "":
		return p.markTime
	case t.Index > 0 || slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return !s.Newest }):
		return p.Clock()
	}
	return maxMarkTime // users may have changed after the last write
}

// Resume makes the plan again of which a restore has kept the backup's name and the goal.
func (h *History) Resume(backup string, g Goal) (*Plan, error) {
	b, err := h.base(backup, (*Backup).readable)
	if err != nil {
		return nil, err
	}
	p := Alone(b)
	p.Goal = g
	for i := range p.Shards {
		s := &p.Shards[i]
		r, newest := h.runOf(s.State)
		s.Log, s.Clock, s.Newest, s.Cut = r.log, r.clock, newest, g.Cuts[s.State.ID]
		if at := s.Cut.Until; at > 0 { // some of the log may have gone since the restore began
			if err := s.until(at, r); err != nil {
				return nil, fmt.Errorf("shard %d: the restore cannot go on: %w", s.State.ID, err)
			}
		}
		s.trim()
	}
	return p, p.readable()
}

// readable says whether the private keys are there that the backup takes.
func (p *Plan) readable() error {
	_, err := p.place.keys.open("backup "+p.Backup.Name, p.Backup.Manifest.Lock)
	return err
}

// Clock is the greatest time that an entry may be stamped with, Unix milliseconds.
func (p *Plan) Clock() (ms int64) {
	for _, s := range p.Shards {
		ms = max(ms, s.Clock)
	}
	return ms
}

func (h *History) plan(ctx context.Context, t Target) (*Plan, error) {
	var mark *Mark
	if t.Mark != "" {
		var err error
		if mark, err = h.place.Mark(ctx, h.Cluster, t.Mark); err != nil {
			return nil, err
		}
	}
	if t.isBackupAlone() {
		b, err := h.base(t.Backup, (*Backup).Whole)
		if err != nil {
			return nil, err
		}
		return Alone(b), nil
	}
	if h.partial {
		if p, err := h.planFromNewest(ctx, t, mark); p != nil || err != nil {
			return p, err
		}
		if err := h.listLog(ctx, nil, nil); err != nil { // to try the other backups, and to report the alternatives
			return nil, err
		}
	}
	var why error // the newest backup that would have to do does not
	for _, b := range slices.Backward(h.Backups) {
		if !b.Whole() || t.Backup != "" && b.Name != t.Backup {
			continue
		}
		p, err := h.from(b, t, mark)
		if err == nil {
			return p, nil
		}
		if why == nil || errors.Is(why, errEarlier) {
			why = err
		}
	}
	if t.Backup != "" {
		if _, err := h.base(t.Backup, (*Backup).Whole); err != nil {
			return nil, err
		}
	}
	if why == nil {
		last := h.Backups[len(h.Backups)-1]
		return nil, fmt.Errorf("%s: %w: none is whole, so that it takes a copy of one; backup %s: %w", h.place.bucket.Describe(), ErrNoBackup, last.Name, last.Fault)
	}
	return nil, fmt.Errorf("%s: %w: %w%s", t, ErrNoMoment, why, h.instead())
}

// planFromNewest plans with the newest backup before the target, and lists only the log between the two. It returns no plan if that backup does
// not lead to the target.
func (h *History) planFromNewest(ctx context.Context, t Target, mark *Mark) (*Plan, error) {
	precedes := func(*Shard) bool { return true }
	var isLast func(*Stretch) bool
	switch {
	case !t.At.IsZero():
		precedes = func(s *Shard) bool { return s.Clock <= t.At.UnixMilli() }
		isLast = func(s *Stretch) bool { return s.Clock > t.At.UnixMilli()+leadersDiffer }
	case t.Index > 0:
		precedes = func(s *Shard) bool { return s.Index <= t.Index }
		isLast = func(s *Stretch) bool { return s.Last > t.Index }
	case mark != nil:
		precedes = func(s *Shard) bool { return s.Index <= mark.Shards[s.ID].Index }
		isLast = func(s *Stretch) bool { return s.Last > mark.Shards[s.Shard].Index }
	}
	b := h.newestBackup(precedes)
	if t.Backup != "" {
		b, _ = h.base(t.Backup, (*Backup).Whole) // the caller reports why there is none
	}
	if b == nil {
		return nil, nil
	}
	if err := h.listLog(ctx, b, isLast); err != nil {
		return nil, err
	}
	p, err := h.from(b, t, mark)
	if err != nil {
		return nil, nil
	}
	p.listedToCut = isLast != nil
	return p, nil
}

// maxSpans is how many spans a message tells, the newest ones.
const maxSpans = 10

// instead tells what can be restored, as the end of a message.
func (h *History) instead() (text string) {
	spans := h.Spans()
	for _, s := range spans[max(0, len(spans)-maxSpans):] {
		text += fmt.Sprintf("\nthere is every moment from %s to %s", Moment(s.From), Moment(s.To))
	}
	return text
}

// base is a backup by its name, which has to be good enough.
func (h *History) base(name string, good func(*Backup) bool) (*Backup, error) {
	i := slices.IndexFunc(h.Backups, func(b *Backup) bool { return b.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("%.50q: %w; larder backup list shows those that there are", name, ErrNoBackup)
	}
	if b := h.Backups[i]; !good(b) {
		return nil, fmt.Errorf("backup %s cannot be restored: %w%s", b.Name, b.Fault, b.Instead(h.Backups))
	}
	return h.Backups[i], nil
}

// Alone is the plan that restores a backup as it is: several shards as of its mark.
func Alone(b *Backup) *Plan {
	p := &Plan{Backup: b, place: b.place, Goal: Goal{Target: Target{Backup: b.Name}.String(), Cuts: map[uint32]Cut{}}}
	for i := range b.Manifest.Shards {
		s := &b.Manifest.Shards[i]
		one := ShardPlan{State: s, Clock: s.Clock, Cut: Cut{Index: s.Mark.Index}}
		one.Log, _ = b.Manifest.logOf(s) // it was checked with the manifest
		if n := len(one.Log); n > 0 {
			one.Clock = max(one.Clock, one.Log[n-1].Clock)
		}
		one.rest = one.Log
		p.Shards = append(p.Shards, one)
		p.Goal.Cuts[s.ID] = one.Cut
	}
	p.Exact = b.Manifest.Marked != 0
	return p
}

// errEarlier says that a backup is later than what is wanted.
var errEarlier = errors.New("it is earlier than the first backup")

// from plans with a backup.
func (h *History) from(b *Backup, t Target, mark *Mark) (*Plan, error) {
	p := Alone(b)
	if t.Index > 0 && len(p.Shards) > 1 {
		return nil, fmt.Errorf("there are %d shards, and each counts its entries: say a moment or a mark", len(p.Shards))
	}
	limit := h.span(b) // where nothing else is said, no shard goes further than the first hole
	for i := range p.Shards {
		s := &p.Shards[i]
		r, newest := h.runOf(s.State)
		if r.aside && t.Backup == "" {
			return nil, fmt.Errorf("backup %s, shard %d: %w", b.Name, s.State.ID, ErrBranch)
		}
		s.Log, s.Clock, s.Newest, s.Cut = r.log, r.clock, newest, Cut{Index: r.last.Index}
		var err error
		switch {
		case !t.At.IsZero():
			err = s.until(t.At.UnixMilli(), r)
		case t.Index > 0:
			err = s.upTo(Position{Index: t.Index}, r)
		case mark != nil:
			at, ok := mark.Shards[s.State.ID]
			if !ok {
				return nil, fmt.Errorf("mark %s says nothing of shard %d", mark.Name, s.State.ID)
			}
			err = s.upTo(at, r)
		case !limit.Newest && r.clock > limit.To:
			s.Cut, s.Newest, s.Clock = Cut{Until: limit.To}, false, limit.To
		}
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", s.State.ID, err)
		}
		s.trim()
	}
	if mark != nil {
		p.markTime = mark.Time
	}
	p.Exact = mark != nil || b.Manifest.Marked != 0 && !slices.ContainsFunc(p.Shards, func(s ShardPlan) bool { return s.Cut.Index != s.State.Mark.Index })
	if mark != nil && len(mark.Shards) > len(p.Shards) {
		return nil, fmt.Errorf("mark %s is of %d shards, backup %s of %d", mark.Name, len(mark.Shards), b.Name, len(p.Shards))
	}
	return p, nil
}

// ErrUnproven says that there is nothing to compare a backup with.
var ErrUnproven = errors.New("nothing can be compared")

// Proof plans to make the state of the last whole backup out of the one before and the log.
func (h *History) Proof() (last *Backup, p *Plan, err error) {
	var before *Backup
	for _, b := range h.Backups {
		if b.Whole() {
			before, last = last, b
		}
	}
	if before == nil {
		return nil, nil, fmt.Errorf("%w: it takes two whole backups, and the log between them", ErrUnproven)
	}
	m := &Mark{Name: "of backup " + last.Name, Shards: map[uint32]Position{}}
	for _, s := range last.Manifest.Shards {
		m.Shards[s.ID] = Position{Index: s.Index, Term: s.Term}
	}
	if p, err = h.from(before, Target{Backup: before.Name}, m); err == nil {
		err = p.readable()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%w: from backup %s to %s: %w", ErrUnproven, before.Name, last.Name, err)
	}
	return last, p, nil
}

// until cuts the log at a moment.
func (s *ShardPlan) until(at int64, r *run) error {
	switch {
	case s.State.Clock > at:
		return errEarlier
	case at > r.clock && !s.Newest:
		return fmt.Errorf("the log has a hole after entry %d, of %s", r.last.Index, Moment(r.clock))
	}
	s.Cut, s.Newest, s.Clock = Cut{Until: at}, s.Newest && at >= r.clock, min(at, r.clock)
	return nil
}

// upTo cuts the log at an entry; a term of 0: whichever has the index.
func (s *ShardPlan) upTo(at Position, r *run) error {
	term, ok := r.termAt(at.Index)
	switch {
	case s.State.Index > at.Index:
		return errEarlier
	case !ok && s.Newest:
		return fmt.Errorf("the log ends at entry %d, of %s", r.last.Index, Moment(r.clock))
	case !ok:
		return fmt.Errorf("the log has a hole after entry %d, of %s", r.last.Index, Moment(r.clock))
	case at.Term != 0 && at.Term != term:
		return fmt.Errorf("entry %d of term %d: %w", at.Index, at.Term, ErrBranch)
	}
	s.Cut, s.Newest = Cut{Index: at.Index}, s.Newest && at.Index == r.last.Index
	return nil
}

// leadersDiffer is how much the clocks of two leaders may differ for the list of names, milliseconds: one without a write has its own
// time in a name. Readers stop at the cut.
const leadersDiffer = 2000

// trim leaves out stretches that end before the backup's state or begin after the cut.
func (s *ShardPlan) trim() {
	from := 0
	for i, l := range s.Log {
		if l.Piece < 2 && l.First <= s.State.Index+1 { // where stretches overlap, the later one has the say
			from = i
		}
	}
	if len(s.Log) == 0 || s.Log[len(s.Log)-1].Last <= s.State.Index {
		s.Log = nil
		return
	}
	s.Log = s.Log[from:]
	if s.rest = s.Log; s.Cut == (Cut{}) {
		s.Log = nil
	}
	late := false
	for i, l := range s.Log {
		if l.Piece < 2 && (late || s.Cut.Index > 0 && l.First > s.Cut.Index) {
			s.Log = s.Log[:i]
			break
		}
		// Where the next one has the say about the last entries, the name has the clock of others. So it may where a backup
		// of an early release has a stretch before another term.
		replaced := i+1 < len(s.Log) && (s.Log[i+1].First <= l.Last || l.Backup != "" && s.Log[i+1].Term != l.Term)
		late = s.Cut.Until > 0 && l.Clock > s.Cut.Until+leadersDiffer && !replaced
	}
	if s.Cut.Index > 0 && len(s.Log) > 0 {
		s.Clock = max(s.State.Clock, s.Log[len(s.Log)-1].Clock)
	}
}

// Size is how many bytes are read, those of the log included.
func (p *Plan) Size() (n int64) {
	for _, s := range p.Shards {
		n += s.State.Size()
		for _, l := range s.Log {
			n += l.Size
		}
	}
	return n
}

// Entries reads a shard's entries after the one at index, each once, up to the cut.
func (p *Plan) Entries(ctx context.Context, s *ShardPlan, index uint64) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for e, err := range p.place.Entries(ctx, s.Log, index, s.State.Clock) {
			if err == nil && !s.Cut.takes(&e) || !yield(e, err) {
				return
			}
		}
	}
}

// Beyond reads all entries after the one at index that are linked with it, whatever the cut.
func (p *Plan) Beyond(ctx context.Context, s *ShardPlan, index uint64) iter.Seq2[Entry, error] {
	if !p.listedToCut {
		return p.place.Entries(ctx, s.rest, index, s.State.Clock)
	}
	log, err := p.place.LogSince(ctx, p.Backup.Cluster, s.State.ID, s.State.Index)
	if err != nil {
		return func(yield func(Entry, error) bool) { yield(Entry{}, err) }
	}
	whole := ShardPlan{State: s.State}
	runs, _ := runsOf(append(log, s.rest...))
	for _, r := range runs {
		if r.has(Position{Index: s.State.Index, Term: s.State.Term}) {
			whole.Log = r.log
		}
	}
	whole.trim()
	return p.place.Entries(ctx, whole.rest, index, s.State.Clock)
}
