package node

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/lock"
)

// A standby cluster follows another cluster, its source, by reading the log that the source archives at its backup-to.
// The two clusters share nothing but that location. Each shard stores its position in the source's log
// (keyspace.Followed), so its state, not the configuration, determines whether it follows.
//
//	search   each node finds the newest complete restore point (backup/standby.go) that is at least follow-delay old,
//	         and up to which the logs of the shards that it leads are archived (standby_search.go)
//	decide   the meta group's leader picks a restore point that all shards can reach, applies its users
//	         (standby_users.go), and records it in the cluster metadata (standby_shards.go)
//	advance  each shard's leader proposes the source's entries up to that restore point (engine/follow.go)
//	promote  all shards stop following at the same restore point, and accept writes (standby_promote.go)
//
// Until the promotion, clients can only read. The standby neither expires nor evicts keys; the source's log deletes
// them.

const (
	standbyPollInterval = time.Second
	standbyMaxBackoff   = 30 * time.Second
	standbyBatchBytes   = 1 << 20 // bytes of source entries per local log entry
	// source entries per local log entry
	standbyBatchEntries = 10_000
	standbyConcurrency  = 4 // shards that advance concurrently
	// between checks whether held writes may continue
	standbyHeldPollInterval = 10 * time.Millisecond
	standbyRoundTimeout     = 5 * time.Minute // covers downloading and applying the entries of a round
	standbySourceTimeout    = 5 * time.Minute // time without a new restore point until an error is reported
)

// standby is a node's state in a standby cluster. The node works in rounds; see advanceAndSearch. A promotion starts
// with a hold, which makes every node search once more and then keep its position.
type standby struct {
	rounds sync.WaitGroup
	// a round is running
	busy     atomic.Bool
	wake     chan struct{} // wakes followSource: the metadata has a new restore point, or a promotion begins
	progress chan struct{} // wakes coordinateStandby: a local shard has progress to report

	applying       atomic.Bool            // entries from a directly followed node are being applied (standby_direct.go)
	ending         atomic.Bool            // endFollowing is running
	fetching       atomic.Bool            // fetchRestorePoint is running
	lastFailure    atomic.Pointer[string] // error of the last round; nil if it succeeded
	stalled        atomic.Bool            // that error is errNoRestorePoints, which needs no backoff
	location       atomic.Pointer[sourceLocation]
	directCaughtUp atomic.Pointer[backup.Mark] // the last time at which a directly followed node had nothing after this position

	overdueRequests atomic.Int32  // see standby_requests.go
	appliedBatches  atomic.Uint64 // number of batches of source entries applied

	mu struct {
		lock.Leaf
		holds      uint64            // number of the latest hold
		heldUntil  time.Duration     // uptime at which that hold expires
		holdFailed bool              // its last round failed
		checked    map[uint32]uint64 // by shard: the last hold during which a search succeeded

		nextMarks    map[uint32]int64 // cluster.StandbyShard.Next by shard
		unreachable  string           // cluster.StandbyShard.Unreachable
		usersProblem string           // cluster.StandbyShard.UsersError
		stalledSince time.Duration    // uptime since which restore points exist but none is reachable; otherwise 0
	}
}

// activeHold returns the number of the promotion hold that is active at the uptime now, or 0 if there is none.
func (s *standby) activeHold(now time.Duration) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now >= s.mu.heldUntil {
		return 0
	}
	return s.mu.holds
}

// recordChecked records that a search for these shards has succeeded during the given hold, and forgets all other
// shards.
func (s *standby) recordChecked(shards map[uint32]backup.Position, hold uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.checked = map[uint32]uint64{}
	for shard := range shards {
		s.mu.checked[shard] = hold
	}
}

// isChecked reports whether a search for all these shards has succeeded during a hold.
func (s *standby) isChecked(shards map[uint32]backup.Position, hold uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for shard := range shards {
		if s.mu.checked[shard] != hold {
			return false
		}
	}
	return hold != 0
}

// lastError returns the value of INFO's standby_last_error.
func (s *standby) lastError() string {
	if text := s.lastFailure.Load(); text != nil && s.overdueRequests.Load() == 0 {
		return *text
	}
	if s.overdueRequests.Load() > 0 {
		return errSourceUnresponsive.Error()
	}
	return ""
}

// notify signals a wake-up channel of capacity 1 without blocking.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sourceLocation is the source's opened backup location, with the follow-from value that it was opened for.
type sourceLocation struct {
	*backup.Follower
	from string
}

// clusterSuffix matches the suffix of follow-from and restore-from that selects one of several clusters at a backup
// location.
var clusterSuffix = regexp.MustCompile(`#([0-9a-f]{1,40})$`)

// PlaceOf splits a follow-from or restore-from value into the backup location and an optional cluster ID prefix.
func PlaceOf(text string) (place, clusterID string) {
	if m := clusterSuffix.FindStringSubmatch(text); m != nil {
		return strings.TrimSuffix(text, m[0]), m[1]
	}
	return text, ""
}

// sourceClusterID returns the ID of the cluster that this one follows, or "" if it is not a standby.
func (n *Node) sourceClusterID() string {
	if v := n.Member.View(); v != nil {
		return v.Document.Source
	}
	return ""
}

// followSource runs standby rounds one at a time, with backoff after failures, until ctx ends. After a promotion it
// makes the local shards stop following.
func (n *Node) followSource(ctx context.Context) {
	s := &n.standby
	fails, next := 0, time.Time{}
	endRound, roundHold := context.CancelFunc(func() {}), uint64(0)
	for range Every(ctx, standbyPollInterval, s.wake) {
		source := n.sourceClusterID()
		if source != "" && n.promotion() != nil {
			endRound() // the source may be gone and the round hung
			if s.ending.CompareAndSwap(false, true) {
				s.rounds.Go(func() {
					defer s.ending.Store(false)
					n.endFollowing(Shortly(ctx, standbyPollInterval*10))
				})
			}
			continue
		}
		hold := s.activeHold(n.uptime())
		if hold != 0 && hold != roundHold {
			endRound() // the round started before the hold, and may be hung
		}
		if source == "" || time.Now().Before(next) && hold == 0 || !s.busy.CompareAndSwap(false, true) {
			continue
		}
		if s.lastFailure.Load() == nil || s.stalled.Load() {
			fails = 0
		} else if fails++; fails > 1 {
			next = time.Now().Add(min(standbyPollInterval<<min(fails, 10), standbyMaxBackoff))
		}
		round, cancel := context.WithTimeout(ctx, standbyRoundTimeout)
		endRound, roundHold = cancel, hold
		s.rounds.Go(func() {
			defer s.busy.Store(false)
			defer cancel()
			n.runStandbyRound(round, source, hold)
		})
	}
	ended := make(chan struct{})
	go func() {
		s.rounds.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(remoteStopTimeout): // I/O on an unreachable file system cannot be cancelled
		n.log.Warn("follow-from does not answer: the node stops without waiting for it")
	}
}

// runStandbyRound runs one round and records its result.
func (n *Node) runStandbyRound(ctx context.Context, source string, hold uint64) {
	s := &n.standby
	batches := s.appliedBatches.Load()
	err := n.advanceAndSearch(ctx, source, hold)
	if errors.Is(err, errPromotionHold) || errors.Is(ctx.Err(), context.Canceled) || ctx.Err() != nil && err == nil {
		return
	}
	if ctx.Err() != nil && s.appliedBatches.Load() != batches {
		err = nil // a long backlog takes several rounds
	}
	n.recordFollowResult(source, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if hold == s.mu.holds {
		s.mu.holdFailed = err != nil && !errors.Is(err, errNoRestorePoints) && !errors.Is(err, errLogLate)
	}
}

// recordFollowResult stores the result of a round, and logs it if it differs from the previous one.
func (n *Node) recordFollowResult(source string, err error) {
	s := &n.standby
	before := s.lastFailure.Load()
	s.stalled.Store(errors.Is(err, errNoRestorePoints))
	if err == nil {
		if s.lastFailure.Store(nil); before != nil {
			n.log.Info("the standby cluster follows its source again", "source", source)
		}
		return
	}
	text := oneLine(err.Error())
	if s.lastFailure.Store(&text); before == nil || *before != text {
		n.log.Warn("the standby cluster does not follow its source: reads return an older state", "source", source, "error", err)
	}
}

// Reasons why a standby cluster cannot follow its source.
var (
	errNoFollowFrom       = errors.New("follow-from is not set: it names the backup-to of the source")
	errNoRestorePoints    = errors.New("the source has stored no complete restore points")
	errStandbyDiverged    = errors.New("the standby cannot continue: it keeps its data and can be promoted; create a new standby beside it")
	errSourceUnresponsive = errors.New("follow-from does not answer")
	errNotApplied         = errors.New("the entry was not applied")
)

// advanceAndSearch does the work of a round: it advances the shards that this node leads to the restore point in the
// metadata, and searches for the next one. hold is the number of the active promotion hold, or 0.
func (n *Node) advanceAndSearch(ctx context.Context, source string, hold uint64) error {
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true})
	if api := DirectSource(n.config.Load().Backup.FollowFrom, n.options.Network); api != nil {
		return n.followDirect(ctx, source, api, hold)
	}
	follower, err := n.openSourceLocation(ctx, source)
	if err != nil {
		return err
	}
	mark := n.Member.View().Document.Mark
	if mark == nil {
		return nil // the cluster has just been promoted
	}
	if err := n.forEachLedShard(func(sh *Shard) error { return n.advanceShard(ctx, sh, follower, mark) }); err != nil {
		return err
	}
	if n.standby.isChecked(n.ledPositions(), hold) {
		return nil // a promotion must not chase a source that is still running
	}
	return n.searchRestorePoint(ctx, follower, mark, hold)
}

// forEachLedShard calls do for each shard that this node leads, up to standbyConcurrency at a time, and joins the
// errors.
func (n *Node) forEachLedShard(do func(sh *Shard) error) error {
	local := n.Local()
	errs, room := make([]error, len(local)), make(chan struct{}, standbyConcurrency)
	var working sync.WaitGroup
	for i, sh := range local {
		if _, leads := sh.Group.Leadership(); leads {
			room <- struct{}{}
			working.Go(func() {
				defer func() { <-room }()
				errs[i] = do(sh)
			})
		}
	}
	working.Wait()
	return errors.Join(errs...)
}

// openSourceLocation returns a follower for the backup location that follow-from names, opening it if necessary.
func (n *Node) openSourceLocation(ctx context.Context, source string) (*backup.Follower, error) {
	from := n.config.Load().Backup.FollowFrom
	if from == "" {
		return nil, errNoFollowFrom
	}
	if p := n.standby.location.Load(); p != nil && p.from == from {
		return p.Follower, nil
	}
	at, _ := PlaceOf(from)
	bucket, err := OpenBucket(at)
	if err != nil {
		return nil, err
	}
	place, err := backup.Open(ctx, watchedBucket{bucket, n})
	if err == nil {
		err = place.Unlock("")
	}
	if err == nil {
		err = checkHasSource(ctx, place, source)
	}
	if err != nil {
		return nil, err
	}
	follower := &backup.Follower{Place: place, Cluster: source}
	n.standby.location.Store(&sourceLocation{follower, from})
	return follower, nil
}

// advanceShard applies the source's entries up to a restore point to a shard that this node leads.
func (n *Node) advanceShard(ctx context.Context, sh *Shard, follower *backup.Follower, mark *cluster.StandbyMark) error {
	to, known := mark.Shards[sh.ID]
	if !known {
		return nil // the shard is still at the backup's state, or is about to be removed
	}
	at := sh.Engine.Keys().Following()
	if at == nil {
		at = n.startFollowing(ctx, sh)
	}
	if at == nil || to.Index <= at.Index {
		return nil
	}
	entries, err := follower.Entries(ctx, sh.ID, backup.Position{Index: at.Index, Term: at.Term}, at.Clock, backup.Position(to))
	if err != nil {
		return err
	}
	next, part, size := *at, []engine.Foreign{}, 0
	for e, err := range entries {
		if err != nil {
			return err
		}
		if e.Data != nil {
			if err := engine.CheckForeign(e.Data); err != nil {
				return fmt.Errorf("shard %d, entry %d of the source: %w", sh.ID, e.Index, err)
			}
			h, _, _ := engine.DecodeHeader(e.Data)
			next.Clock = max(next.Clock, h.Clock)
			part, size = append(part, engine.Foreign{Index: e.Index, Term: e.Term, Data: e.Data}), size+len(e.Data)
		}
		next.Index, next.Term, next.Beyond = e.Index, e.Term, true
		if e.Index == to.Index {
			next.Moment, next.Beyond = mark.Time, false
		}
		if e.Index == to.Index || size >= standbyBatchBytes || len(part) >= standbyBatchEntries {
			if err := sh.applySourceEntries(ctx, at, part, next); err != nil {
				return err
			}
			at, part, size = new(next), nil, 0
		}
	}
	notify(n.standby.progress)
	return nil
}

// startFollowing makes a shard follow the source's log from its first entry, for a shard that the source created after
// this standby was set up. It returns the shard's position, or nil if the shard cannot start yet.
func (n *Node) startFollowing(ctx context.Context, sh *Shard) *keyspace.Followed {
	v := n.Member.View()
	if s := v.Shard(sh.ID); s == nil || !s.Born || v.Document.Mark == nil || v.Document.Promoted != nil {
		return nil
	}
	if sh.ProposeAndWait(ctx, engine.Follow(0, nil, &keyspace.Followed{Cluster: v.Document.Source, Moment: v.Document.Mark.Before})) != nil {
		return nil // the next round retries
	}
	return sh.Engine.Keys().Following()
}

// applySourceEntries proposes the source's entries that lead from the position after to the position to, and waits
// until they are applied. It first waits while the shard holds back writes.
func (sh *Shard) applySourceEntries(ctx context.Context, after *keyspace.Followed, entries []engine.Foreign, to keyspace.Followed) error {
	for sh.HoldWrites() {
		select {
		case <-time.After(standbyHeldPollInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if !sh.Use() {
		return nil // the shard is closing
	}
	defer sh.Unuse()
	if err := sh.ProposeAndWait(sh.Ctx, engine.Follow(after.Index, entries, &to)); err != nil {
		return fmt.Errorf("shard %d: %w", sh.ID, err)
	}
	if at := sh.Engine.Keys().Following(); at == nil || at.Index < to.Index {
		return fmt.Errorf("shard %d, entry %d of the source: %w", sh.ID, to.Index, errNotApplied)
	}
	sh.Node.standby.appliedBatches.Add(1)
	return nil
}

// StandbyFigures is the status of a standby cluster, as seen by this node.
type StandbyFigures struct {
	Source string        // ID of the source cluster
	Moment time.Time     // reads return the source's state as of this time or later
	Delay  time.Duration // follow-delay
	Error  string        // error of the last round, or ""
}

// caughtUpTo returns the latest time, in Unix milliseconds, up to which a replica at the given position has all of the
// source's writes. It can be later than the position's own timestamp, because an idle source creates restore points
// without new entries.
func (n *Node) caughtUpTo(sh *Shard, at *keyspace.Followed) int64 {
	moment := at.Moment
	if m := n.standby.directCaughtUp.Load(); m != nil && m.Shards[sh.ID].Index <= at.Index {
		moment = max(moment, m.Time)
	}
	v := n.Member.View()
	if v == nil || v.Document.Mark == nil {
		return moment
	}
	m := v.Document.Mark
	if to, known := m.Shards[sh.ID]; known && to.Index <= at.Index {
		return max(moment, m.Time)
	}
	if sh.Leads() {
		return max(moment, m.Before)
	}
	return moment
}

// Standby returns the node's standby status, or nil if no local shard follows another cluster.
func (n *Node) Standby() *StandbyFigures {
	var f *StandbyFigures
	for _, sh := range n.Local() {
		at := sh.Engine.Keys().Following()
		if at == nil {
			continue
		}
		if t := time.UnixMilli(n.caughtUpTo(sh, at)); f == nil {
			f = &StandbyFigures{Source: at.Cluster, Moment: t}
		} else if t.Before(f.Moment) {
			f.Moment = t
		}
	}
	if f == nil {
		return nil
	}
	f.Delay, f.Error = n.config.Load().Backup.FollowDelay, n.standby.lastError()
	return f
}
