package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// Target selects the state of a cluster to restore. The zero value selects the newest stored state.
type Target struct {
	Backup       string    // alone, this backup's state; with At, Index or RestorePoint, the backup to start from
	At           time.Time // the last point in time to include
	Choice       int       // which meaning of At, counted from 1, if it is ambiguous; see AmbiguousError
	Index        uint64    // the last entry to include; only for a cluster with one shard
	RestorePoint string    // the name or ID of a restore point
	// KeepTTL gives keys the same remaining TTL after the restore as they had in the restored state. Now is the time at
	// which the restore begins.
	KeepTTL bool
	Now     time.Time
}

// String describes the target. The text is persisted as Goal.Target and compared when a restore resumes, so it must not
// change between releases.
func (t Target) String() string {
	text := "the newest state"
	switch {
	case !t.At.IsZero():
		text = "the moment " + Moment(t.At.UnixMilli())
	case t.Index > 0:
		text = fmt.Sprintf("entry %d", t.Index)
	case t.RestorePoint != "":
		text = "mark " + t.RestorePoint
	case t.Backup != "":
		text = "the backup alone"
	}
	if t.Choice != 0 {
		text += fmt.Sprintf("#%d", t.Choice)
	}
	if t.Backup != "" {
		text += ", from backup " + t.Backup
	}
	if t.KeepTTL {
		text += ", with times to live that go on"
	}
	return text
}

// Plan describes a restore: for each shard, a backup's snapshot and the log to replay up to a cut.
type Plan struct {
	Backup   *Backup
	Shards   []ShardPlan // the shards that existed at the target, ordered by ID
	Goal     Goal
	Exact    bool // the cuts form a restore point, so the shards are mutually consistent
	location *Location

	anchor      anchor // has no shards if the target is a restore point or a backup
	logFault    error  // see Fault
	shortfall   error  // see Shortfall
	warnings    []string
	listedToCut bool // the listing of the log stopped at the cut
}

// Goal is the part of a plan that is persisted, so that an interrupted restore resumes with the same result.
type Goal struct {
	Target string         `json:"target"` // Target.String of the request
	Cuts   map[uint32]Cut `json:"cuts"`   // by shard
	// Ends has the last entry of each shard, as far as the plan has found it. It is nil for a backup without the archived log.
	Ends map[uint32]Position `json:"ends,omitempty"`
	// Fixed is true once all shards have reached their cuts. Cuts then holds indexes, not times.
	Fixed bool `json:"fixed,omitempty"`
	// Later is the number of milliseconds by which expiry times are postponed.
	Later int64 `json:"later,omitempty"`
	// UsersAt is the time in the name of the complete restore point whose ACL users are restored, in Unix milliseconds. UsersMark is
	// the ID of a named restore point that takes precedence. Without either, the users are the backup's.
	UsersAt   int64  `json:"users_at,omitempty"`
	UsersMark string `json:"users_mark,omitempty"`
	// Offsets has the right offsets of the shards, if the cluster's clock seems to have been wrong at the target.
	Offsets map[uint32]int64 `json:"offsets,omitempty"`
}

// ShardPlan is one shard's part of a Plan.
type ShardPlan struct {
	State *Shard // the snapshot in the backup; it has no parts for a shard that was added or emptied later
	// the chunks to replay
	Log []LogChunk
	Cut Cut
	// Clock is an upper bound, derived from object names, on the timestamps of the entries up to the cut, in Unix
	// milliseconds.
	Clock int64
	// Newest is true if no entry after the cut is stored.
	Newest bool
	// EndsBefore is the ID of a migration if the cut was moved back to before its handover, and otherwise 0.
	EndsBefore   uint64
	untrimmedLog []LogChunk // the listed chunks after the snapshot, including those beyond the cut
	runEnd       uint64     // unless it is 0: the entries of the chunks after this index are abandoned
	intactIndex  uint64     // if damage has kept the cut from getting an index: the last entry before that
}

// Cut specifies where log replay ends for one shard. The zero value includes no entries.
type Cut struct {
	Index uint64 `json:"index,omitempty"` // the last index to include, if known
	Until int64  `json:"until,omitempty"` // otherwise the last timestamp to include, Unix milliseconds
	// If the shard's clock was corrected, Until applies only between two corrections. The entries before the index EraFirst are
	// included, and those from EraEnd on are not, unless that is 0.
	EraFirst uint64 `json:"era_first,omitempty"`
	EraEnd   uint64 `json:"era_end,omitempty"`
}

// Errors for a target that cannot be restored.
var (
	ErrNoMoment = errors.New("it cannot be restored")
	ErrBranch   = errors.New("the cluster lost these entries and replaced them with others")
)

// request is a target whose restore point or date has been looked up.
type request struct {
	Target
	restorePoint *RestorePoint // nil unless Target.RestorePoint is set
	at           *instant      // nil unless Target.At is set
	// shard is the only shard to restore, or 0 for all.
	shard uint32
}

// Plan determines how to restore the target. It reads no snapshot, and of the log only the part after the last
// restore point. The error wraps ErrNoMoment if the stored data does not reach the target, an AmbiguousError if its date has several
// meanings, and ErrLocked if the private key for the backup is missing. It also fails rather than omit the writes of a backup that
// is damaged or unreadable (plan_skipped.go), or those after a hole in the log (plan_complete.go).
func (h *History) Plan(ctx context.Context, t Target) (*Plan, error) {
	h.points.listed = dateRange{}
	q, err := h.lookUp(ctx, t)
	if err != nil {
		return nil, err
	}
	p, err := h.findConfirmedPlan(ctx, q)
	if err == nil {
		err = p.checkStorage(ctx)
	}
	if err == nil {
		err = p.checkKeys()
	}
	if err == nil {
		err = h.checkHandovers(ctx, p, t)
	}
	if err == nil {
		err = h.checkSkipped(ctx, p, q)
	}
	if err == nil {
		err = h.checkComplete(ctx, p, q)
	}
	if err != nil {
		return nil, err
	}
	p.Goal = Goal{Target: t.String(), Cuts: map[uint32]Cut{}}
	for _, s := range p.Shards {
		p.Goal.Cuts[s.State.ID] = s.Cut
	}
	if !t.isBackupAlone() {
		p.Goal.Ends = p.Ends()
	}
	h.planTimes(p, q)
	if err := h.planUsers(ctx, p, q); err != nil {
		return nil, err
	}
	return p, nil
}

// findConfirmedPlan calls findPlan. If the listed logs do not reach a restore point, which may just be newer than the listing, it lists
// them again. The restore point then proves that entries are missing, or that the plan has followed an abandoned branch.
func (h *History) findConfirmedPlan(ctx context.Context, q request) (*Plan, error) {
	p, err := h.findPlan(ctx, q)
	if err != nil || p.anchor.missed == nil {
		return p, err
	}
	if err := h.addWitness(ctx, p.anchor.missed); err != nil {
		return nil, err
	}
	return h.findPlan(ctx, q)
}

// addWitness makes the chains allow for a restore point that is already stored.
func (h *History) addWitness(ctx context.Context, m *RestorePoint) error {
	h.witnesses = append(h.witnesses, *m)
	if h.partial { // findPlan lists what it needs
		return nil
	}
	return h.listLog(ctx, nil, nil)
}

// lookUp reads the target's restore point, or resolves its date.
func (h *History) lookUp(ctx context.Context, t Target) (q request, err error) {
	q.Target = t
	if t.RestorePoint != "" {
		q.restorePoint, err = h.location.RestorePoint(ctx, h.Cluster, t.RestorePoint)
	}
	if err != nil || t.At.IsZero() {
		return q, err
	}
	if h.partial {
		if err = h.listClocks(ctx); err == nil && len(h.corrections) > 0 {
			err = h.listLog(ctx, nil, nil)
		}
		if err != nil {
			return q, err
		}
	}
	at, err := h.resolve(t)
	if err != nil {
		return q, fmt.Errorf("%s: %w", t, err)
	}
	q.at = &at
	return q, nil
}

// CheckRestorePoint returns an error unless an intact backup and the stored log lead to a restore point. It needs no private key.
func (h *History) CheckRestorePoint(ctx context.Context, m *RestorePoint) error {
	_, err := h.findPlan(ctx, request{Target: Target{RestorePoint: m.Name}, restorePoint: m})
	return err
}

// lastInstant returns the instant of the plan's latest cut.
func (h *History) lastInstant(p *Plan) instant {
	last := instant{time: -never}
	for _, s := range p.Shards {
		if at := h.timeline.instantOf(s.State.ID, max(s.lastIndex(), s.State.Index), s.Clock); at.time > last.time {
			last = at
		}
	}
	return last
}

// planTimes sets Goal.Offsets and Goal.Later, which determine how much of their TTLs the restored keys have left.
func (h *History) planTimes(p *Plan, q request) {
	at := h.lastInstant(p)
	rightDate := at.date
	if q.at != nil {
		at, rightDate = *q.at, q.At.UnixMilli()
	}
	if rightDate == at.date && !q.Now.IsZero() {
		rightDate += h.timeline.setback(at, q.Now.UnixMilli())
	}
	if rightDate != at.date {
		p.Goal.Offsets = map[uint32]int64{}
		for _, s := range p.Shards {
			e := h.timeline.eraAt(s.State.ID, max(s.lastIndex(), s.State.Index))
			p.Goal.Offsets[s.State.ID] = e.offset + rightDate - (at.time + e.shift)
		}
	}
	if q.KeepTTL {
		p.Goal.Later = max(0, q.Now.UnixMilli()-rightDate)
	}
}

// isBackupAlone reports whether the target is the state of a backup, without the log after it.
func (t Target) isBackupAlone() bool {
	return t.Backup != "" && t.At.IsZero() && t.Index == 0 && t.RestorePoint == ""
}

// Resume rebuilds the plan of an interrupted restore from its backup's name and its goal. The backup may have expired
// since.
func (h *History) Resume(backup string, g Goal) (*Plan, error) {
	b, err := h.findBackup(backup, (*Backup).isReadable)
	if err != nil {
		return nil, err
	}
	p := Alone(b)
	isAlone := g.Ends == nil && (len(g.Cuts) == 0 || maps.Equal(g.Cuts, p.Goal.Cuts)) // the first releases stored no cuts
	p.Goal = g
	if isAlone {
		return p, p.checkKeys()
	}
	p.Shards = nil
	for _, shard := range slices.Sorted(maps.Keys(g.Cuts)) {
		end := g.Ends[shard]
		s, r, err := h.newShardPlan(b.Manifest, shard, end.Index)
		if err == nil && end.Index > 0 {
			err = s.cutAtEntry(end, r)
		}
		s.Cut = g.Cuts[shard]
		if err == nil && s.Cut.Until > 0 { // the goal of an earlier release, or of a damaged log
			err = s.cutAtTime(s.Cut, r)
		}
		if err != nil {
			return nil, fmt.Errorf("shard %d: the restore cannot be resumed: %w", shard, err)
		}
		s.trimLog()
		p.Shards = append(p.Shards, s)
	}
	return p, p.checkKeys()
}

// checkKeys returns an error if the backup is encrypted and no available private key decrypts it.
func (p *Plan) checkKeys() error {
	_, err := p.location.keys.decrypt("backup "+p.Backup.Name, p.Backup.Manifest.Lock)
	if err == nil {
		_, err = p.Metadata() // fail before any data is restored
	}
	return err
}

// Ends returns the last entry of each shard that the plan is known to include.
func (p *Plan) Ends() map[uint32]Position {
	ends := map[uint32]Position{}
	for i := range p.Shards {
		ends[p.Shards[i].State.ID] = p.Shards[i].End()
	}
	return ends
}

// Origin returns the origin of the cluster that the plan restores.
func (p *Plan) Origin() metadata.Origin {
	o := metadata.Origin{Cluster: p.Backup.Cluster, Shards: map[uint32]metadata.Position{}}
	for shard, at := range p.Ends() {
		o.Shards[shard] = metadata.Position(at)
	}
	return o
}

// End returns the last entry that the cut is known to include.
func (s *ShardPlan) End() Position {
	for _, chunk := range slices.Backward(s.Log) {
		if s.State.Index < s.lastIndex() && chunk.First <= s.lastIndex() {
			return Position{Index: s.lastIndex(), Term: chunk.Term}
		}
	}
	return s.State.position()
}

// Clock returns the highest ShardPlan.Clock of the plan.
func (p *Plan) Clock() (ms int64) {
	for _, s := range p.Shards {
		ms = max(ms, s.Clock)
	}
	return ms
}

// unsuitableError is the reason why one backup does not lead to a target. Another one may.
type unsuitableError struct{ error }

func (e unsuitableError) Unwrap() error { return e.error }

func isUnsuitable(err error) bool {
	_, is := errors.AsType[unsuitableError](err)
	return is
}

// findPlan returns a plan that starts from the newest intact backup from which the target can be reached.
func (h *History) findPlan(ctx context.Context, q request) (*Plan, error) {
	if q.isBackupAlone() {
		return h.planAlone(ctx, q)
	}
	if h.partial {
		if p, err := h.planFromNewest(ctx, q); !isUnsuitable(err) {
			return p, err
		}
		if err := h.listLog(ctx, nil, nil); err != nil { // to try the other backups, and to report the alternatives
			return nil, err
		}
	}
	var why error // the error of the newest backup that precedes the target
	for _, b := range slices.Backward(h.Backups) {
		if !b.Whole() || q.Backup != "" && b.Name != q.Backup {
			continue
		}
		p, err := h.planFrom(ctx, b, q)
		if !isUnsuitable(err) {
			return p, err
		}
		if errors.Is(err, ErrBranch) && q.restorePoint == nil {
			err = fmt.Errorf("%w; --backup %s restores it nevertheless", err, b.Name)
		}
		if why == nil || errors.Is(why, errBeforeBackup) || errors.Is(why, ErrBranch) && !errors.Is(err, errBeforeBackup) {
			why = err
		}
	}
	if q.Backup != "" {
		if _, err := h.findBackup(q.Backup, (*Backup).Whole); err != nil {
			return nil, err
		}
	}
	if why == nil {
		last := h.Backups[len(h.Backups)-1]
		return nil, fmt.Errorf("%s: %w: no backup is complete, so a copy from elsewhere is needed; backup %s: %w", h.location.bucket.Describe(), ErrNoBackup, last.Name, last.Fault)
	}
	if errors.Is(why, errWrongClock) { // the spans would have the wrong dates
		return nil, fmt.Errorf("%s: %w: %w", q.Target, ErrNoMoment, why)
	}
	return nil, fmt.Errorf("%s: %w: %w%s", q.Target, ErrNoMoment, why, h.restorableHint())
}

// planAlone returns the plan for a backup without the log after it.
func (h *History) planAlone(ctx context.Context, q request) (*Plan, error) {
	b, err := h.findBackup(q.Backup, (*Backup).Whole)
	if err == nil && h.partial && !q.Now.IsZero() { // planTimes needs the timeline
		if err = h.listClocks(ctx); err == nil && len(h.corrections) > 0 {
			err = h.listLog(ctx, b, nil)
		}
	}
	if err != nil {
		return nil, err
	}
	return Alone(b), nil
}

// planFromNewest plans with the newest backup before the target, and lists only the log between the two.
func (h *History) planFromNewest(ctx context.Context, q request) (*Plan, error) {
	precedes := func(*Shard) bool { return true }
	var isLast func(*LogChunk) bool
	switch {
	case q.at != nil: // no clock was corrected, or lookUp would have listed the whole log
		precedes = func(s *Shard) bool { return s.Clock <= q.at.date }
		isLast = func(s *LogChunk) bool { return s.Clock-maxClockSkew > q.at.date }
	case q.Index > 0:
		precedes = func(s *Shard) bool { return s.Index <= q.Index }
		isLast = func(s *LogChunk) bool { return s.Last > q.Index }
	case q.restorePoint != nil:
		precedes = func(s *Shard) bool { at, ok := q.restorePoint.Shards[s.ID]; return !ok || s.Index <= at.Index }
		isLast = func(s *LogChunk) bool { return s.Last > q.restorePoint.Shards[s.Shard].Index }
	}
	b := h.newestBackup(precedes)
	if q.Backup != "" {
		b, _ = h.findBackup(q.Backup, (*Backup).Whole) // the caller reports a missing or damaged backup
	}
	if b == nil {
		return nil, unsuitableError{errBeforeBackup}
	}
	if isLast != nil && b.Manifest.FeatureLevel < recordsLevel {
		return nil, unsuitableError{errors.New("only the whole log shows an unrecorded branch that abandons the target")}
	}
	if err := h.listLog(ctx, b, isLast); err != nil {
		return nil, err
	}
	p, err := h.planFrom(ctx, b, q)
	if err != nil {
		return nil, err
	}
	p.listedToCut = isLast != nil
	return p, nil
}

// maxSpans limits restorableHint to the newest spans.
const maxSpans = 10

// restorableHint returns a suffix for an error message that lists the restorable intervals.
func (h *History) restorableHint() (text string) {
	spans := h.Spans()
	for _, s := range spans[max(0, len(spans)-maxSpans):] {
		text += fmt.Sprintf("\nany time from %s to %s can be restored", Moment(s.From), Moment(s.To))
	}
	return text
}

// findBackup returns the named backup. It fails if there is none or isUsable rejects it.
func (h *History) findBackup(name string, isUsable func(*Backup) bool) (*Backup, error) {
	i := slices.IndexFunc(h.Backups, func(b *Backup) bool { return b.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("%.50q: %w; larder backup list shows the available backups", name, ErrNoBackup)
	}
	if b := h.Backups[i]; !isUsable(b) {
		return nil, fmt.Errorf("backup %s cannot be restored: %w%s", b.Name, b.Fault, b.Instead(h.Backups))
	}
	return h.Backups[i], nil
}

// Alone returns the plan that restores a backup without any archived log. Several shards are restored to the backup's
// own restore point.
func Alone(b *Backup) *Plan {
	p := &Plan{Backup: b, location: b.location, Goal: Goal{Target: Target{Backup: b.Name}.String(), Cuts: map[uint32]Cut{}}}
	for i := range b.Manifest.Shards {
		s := &b.Manifest.Shards[i]
		one := ShardPlan{State: s, Clock: s.Clock, Cut: Cut{Index: s.RestorePoint.Index}}
		one.Log, _ = b.Manifest.logOf(s) // validated with the manifest
		if n := len(one.Log); n > 0 {
			one.Clock = one.Log[n-1].Clock
		}
		one.untrimmedLog = one.Log
		p.Shards = append(p.Shards, one)
		p.Goal.Cuts[s.ID] = one.Cut
	}
	p.Exact = b.Manifest.Marked != 0
	return p
}

// ErrUnproven means that the newest backup cannot be rebuilt from an earlier one for comparison.
var ErrUnproven = errors.New("the backups cannot be compared")

// Proof returns the newest intact backup, and a plan that rebuilds its snapshots from the previous intact backup and
// the archived log. Comparing the two verifies the log. Abandoned backups do not count.
func (h *History) Proof() (last *Backup, p *Plan, err error) {
	var before *Backup
	for _, b := range h.Backups {
		if b.Whole() && !h.isAbandoned(b.Manifest) {
			before, last = last, b
		}
	}
	if before == nil {
		return nil, nil, fmt.Errorf("%w: two complete backups and the log between them are required", ErrUnproven)
	}
	if p, err = h.planToRestorePoint(before, request{Target: Target{Backup: before.Name}, restorePoint: last.Manifest.snapshots()}); err == nil {
		err = p.checkKeys()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%w: from backup %s to %s: %w", ErrUnproven, before.Name, last.Name, err)
	}
	return last, p, nil
}

// Size returns the number of bytes that the restore reads, including the log.
func (p *Plan) Size() (n int64) {
	for _, s := range p.Shards {
		for _, part := range s.State.Parts {
			n += part.Size
		}
		for _, l := range s.Log { // includes the backup's own chunks, if they are replayed
			n += l.Size
		}
	}
	return n
}

// Entries yields a shard's entries after index, up to the cut.
func (p *Plan) Entries(ctx context.Context, s *ShardPlan, index uint64) iter.Seq2[Entry, error] {
	return takeWhile(p.location.Entries(ctx, s.Log, index, s.State.Clock), func(e *Entry) bool { return s.survives(e) && s.Cut.includes(e) })
}

// survives reports whether an entry of the plan's chunks is on the trunk.
func (s *ShardPlan) survives(e *Entry) bool { return s.runEnd == 0 || e.Index <= s.runEnd }

// takeWhile yields errors, and the entries before the first one that isIncluded rejects.
func takeWhile(entries iter.Seq2[Entry, error], isIncluded func(*Entry) bool) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for e, err := range entries {
			if err == nil && !isIncluded(&e) || !yield(e, err) {
				return
			}
		}
	}
}

// Beyond is like Entries, but ignores the cut and continues to the end of the contiguous log.
func (p *Plan) Beyond(ctx context.Context, s *ShardPlan, index uint64) iter.Seq2[Entry, error] {
	if !p.listedToCut {
		return takeWhile(p.location.Entries(ctx, s.untrimmedLog, index, s.State.Clock), s.survives)
	}
	log, err := p.location.LogSince(ctx, p.Backup.Cluster, s.State.ID, s.State.Index)
	if err != nil {
		return func(yield func(Entry, error) bool) { yield(Entry{}, err) }
	}
	whole := ShardPlan{State: s.State}
	if r := planChain(shardObjects{log: append(log, s.untrimmedLog...)}).runOf(s.State.position()); r != nil {
		whole.Log, whole.runEnd = r.log, r.last.Index
	}
	whole.trimLog()
	return takeWhile(p.location.Entries(ctx, whole.untrimmedLog, index, s.State.Clock), whole.survives)
}
