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

// A standby cluster follows another one, its source, by the log that the source keeps at its backup-to. The regions have only that place in common.
// Each shard stores how far it has come (keyspace.Followed), so its state says whether it follows, whatever the configuration says:
//
//	search     each node finds the newest complete mark (backup/standby.go) that is at least follow-delay old, and up to which the logs
//	           of the shards that it leads are stored (standby_search.go)
//	decide     the leader of the meta group puts a mark that all shards can reach into the document (standby_shards.go),
//	           after the mark's users (standby_users.go)
//	advance    the leader of each shard takes the entries up to that mark through its own log (engine/follow.go)
//	promote    the following ends on all shards at the same mark, and clients may write (standby_promote.go)
//
// Until then clients only read, and keys neither expire nor are evicted here: the source's log deletes them.

const (
	followLook    = time.Second
	followPause   = 30 * time.Second // after a failure, at most
	followPart    = 4 << 20          // bytes of the source's entries that are logged together
	followEntries = 10_000
	followAtOnce  = 4 // shards
	followRoom    = 10 * time.Millisecond
	followAnswer  = 5 * time.Minute // for the place to answer, and for the entries of a round to be applied
	followSilence = 5 * time.Minute // without a new mark, until that is an error
)

// standby is a node's state in a standby cluster.
type standby struct {
	steps    sync.WaitGroup
	busy     atomic.Bool
	wake     chan struct{} // for followSource: the document has another mark, or a promotion begins
	progress chan struct{} // for followShards: a shard here has something new to report

	applying atomic.Bool            // entries that no mark bounds (standby_direct.go)
	ending   atomic.Bool            // endFollowing runs
	reading  atomic.Bool            // fetchMark waits for the place
	failed   atomic.Pointer[string] // nil: the last round has worked
	stalled  atomic.Bool            // that failure is errNoComplete, which needs no pause
	place    atomic.Pointer[followedPlace]
	direct   atomic.Pointer[backup.Mark] // the shard's position, and the last moment at which a directly followed node had nothing later

	overdueRequests atomic.Int32  // standby_requests.go
	appliedBatches  atomic.Uint64 // of the source's entries

	mu struct {
		lock.Leaf
		holds      uint64            // counts promotions
		heldUntil  time.Duration     // the uptime at which the last one lapses
		holdFailed bool              // its last round has failed
		checked    map[uint32]uint64 // by shard: the last hold in which a search has succeeded

		nextMarks    map[uint32]int64 // cluster.StandbyShard.Next by shard
		unreachable  string           // cluster.StandbyShard.Unreachable
		usersProblem string           // cluster.StandbyShard.UsersError
		stalledSince time.Duration    // the uptime since which there are marks, but none in reach; 0 otherwise
	}
}

// hold returns the number of the promotion in progress, or 0.
func (s *standby) hold(now time.Duration) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now >= s.mu.heldUntil {
		return 0
	}
	return s.mu.holds
}

// markChecked records that a search for these shards has succeeded during a hold.
func (s *standby) markChecked(shards map[uint32]backup.Position, hold uint64) {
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

// lastError is standby_last_error.
func (s *standby) lastError() string {
	if text := s.failed.Load(); text != nil && s.overdueRequests.Load() == 0 {
		return *text
	}
	if s.overdueRequests.Load() > 0 {
		return errPlaceSilent.Error()
	}
	return ""
}

// notify wakes the goroutine that waits for a channel with room for one.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

type followedPlace struct {
	*backup.Follower
	from string
}

// placeCluster is the end of follow-from and restore-from where a place has backups of several clusters.
var placeCluster = regexp.MustCompile(`#([0-9a-f]{1,40})$`)

// PlaceOf splits what follow-from or restore-from names into the place and the beginning of a cluster's ID.
func PlaceOf(text string) (place, clusterID string) {
	if m := placeCluster.FindStringSubmatch(text); m != nil {
		return strings.TrimSuffix(text, m[0]), m[1]
	}
	return text, ""
}

// source is the ID of the cluster that this one follows; "": none.
func (n *Node) source() string {
	if v := n.Member.View(); v != nil {
		return v.Document.Source
	}
	return ""
}

// followSource begins one round after the other, until ctx ends.
func (n *Node) followSource(ctx context.Context) {
	s := &n.standby
	fails, next := 0, time.Time{}
	endRound, roundHold := context.CancelFunc(func() {}), uint64(0)
	for range Every(ctx, followLook, s.wake) {
		source := n.source()
		if source != "" && n.promoted() != nil {
			endRound() // the source may be lost, and the round hang
			if s.ending.CompareAndSwap(false, true) {
				s.steps.Go(func() {
					defer s.ending.Store(false)
					n.endFollowing(Shortly(ctx, followLook*10))
				})
			}
			continue
		}
		hold := s.hold(n.uptime())
		if hold != 0 && hold != roundHold {
			endRound() // it began before the promotion, and may hang
		}
		if source == "" || time.Now().Before(next) && hold == 0 || !s.busy.CompareAndSwap(false, true) {
			continue
		}
		if s.failed.Load() == nil || s.stalled.Load() {
			fails = 0
		} else if fails++; fails > 1 {
			next = time.Now().Add(min(followLook<<min(fails, 10), followPause))
		}
		round, cancel := context.WithTimeout(ctx, followAnswer)
		endRound, roundHold = cancel, hold
		s.steps.Go(func() {
			defer s.busy.Store(false)
			defer cancel()
			n.runRound(round, source, hold)
		})
	}
	ended := make(chan struct{})
	go func() {
		s.steps.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(archiveEnd): // a file system that is away cannot be called back
		n.log.Warn("follow-from does not answer: the node stops without")
	}
}

// runRound runs a round, and records its result.
func (n *Node) runRound(ctx context.Context, source string, hold uint64) {
	s := &n.standby
	batches := s.appliedBatches.Load()
	err := n.followRound(ctx, source, hold)
	if errors.Is(err, errHeld) || errors.Is(ctx.Err(), context.Canceled) || ctx.Err() != nil && err == nil {
		return
	}
	if ctx.Err() != nil && s.appliedBatches.Load() != batches {
		err = nil // a long backlog takes several rounds
	}
	n.noteFollowed(source, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if hold == s.mu.holds {
		s.mu.holdFailed = err != nil && !errors.Is(err, errNoComplete) && !errors.Is(err, errLogLate)
	}
}

// noteFollowed notes and logs how a round has ended.
func (n *Node) noteFollowed(source string, err error) {
	s := &n.standby
	before := s.failed.Load()
	s.stalled.Store(errors.Is(err, errNoComplete))
	if err == nil {
		if s.failed.Store(nil); before != nil {
			n.log.Info("the standby cluster follows its source again", "source", source)
		}
		return
	}
	text := oneLine(err.Error())
	if s.failed.Store(&text); before == nil || *before != text {
		n.log.Warn("the standby cluster does not follow its source: reads return an older state", "source", source, "error", err)
	}
}

// Why a standby cluster cannot follow its source.
var (
	errFollowWhere  = errors.New("follow-from is not set: it names the backup-to of the source")
	errNoComplete   = errors.New("the source stores no complete marks there")
	errStandbyAnew  = errors.New("the standby cannot continue: it keeps its data and can be promoted; create a new standby beside it")
	errPlaceSilent  = errors.New("follow-from does not answer")
	errNotFollowing = errors.New("it was not applied")
)

// followRound brings the shards that this node leads to the document's mark, and searches for the next one. hold is the number of the promotion in
// progress, or 0.
func (n *Node) followRound(ctx context.Context, source string, hold uint64) error {
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true})
	if api := DirectSource(n.config.Load().Backup.FollowFrom, n.options.Network); api != nil {
		return n.followDirect(ctx, source, api, hold)
	}
	follower, err := n.openFollowed(ctx, source)
	if err != nil {
		return err
	}
	mark := n.Member.View().Document.Mark
	if mark == nil {
		return nil // the cluster was promoted just now
	}
	if err := n.eachLed(func(sh *Shard) error { return n.advance(ctx, sh, follower, mark) }); err != nil {
		return err
	}
	if n.standby.isChecked(n.ledPositions(), hold) {
		return nil // a promotion must not chase a source that is still running
	}
	return n.searchMark(ctx, follower, mark, hold)
}

// eachLed calls do for the shards that this node leads, for some at a time.
func (n *Node) eachLed(do func(sh *Shard) error) error {
	local := n.Local()
	faults, room := make([]error, len(local)), make(chan struct{}, followAtOnce)
	var working sync.WaitGroup
	for i, sh := range local {
		if _, leads := sh.Group.Leadership(); leads {
			room <- struct{}{}
			working.Go(func() {
				defer func() { <-room }()
				faults[i] = do(sh)
			})
		}
	}
	working.Wait()
	return errors.Join(faults...)
}

// openFollowed opens the place that follow-from names.
func (n *Node) openFollowed(ctx context.Context, source string) (*backup.Follower, error) {
	from := n.config.Load().Backup.FollowFrom
	if from == "" {
		return nil, errFollowWhere
	}
	if p := n.standby.place.Load(); p != nil && p.from == from {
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
	n.standby.place.Store(&followedPlace{follower, from})
	return follower, nil
}

// advance brings a shard that this node leads to a mark.
func (n *Node) advance(ctx context.Context, sh *Shard, follower *backup.Follower, mark *cluster.StandbyMark) error {
	to, known := mark.Shards[sh.ID]
	if !known {
		return nil // it has the state of the backup, or is removed soon
	}
	at := sh.Engine.Keys().Following()
	if at == nil {
		at = n.beginShard(ctx, sh)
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
		if e.Index == to.Index || size >= followPart || len(part) >= followEntries {
			if err := sh.follow(ctx, at, part, next); err != nil {
				return err
			}
			at, part, size = new(next), nil, 0
		}
	}
	notify(n.standby.progress)
	return nil
}

// beginShard has a shard follow its log from the beginning, if the source founded it after this cluster had begun to follow.
func (n *Node) beginShard(ctx context.Context, sh *Shard) *keyspace.Followed {
	v := n.Member.View()
	if s := v.Shard(sh.ID); s == nil || !s.Born || v.Document.Mark == nil || v.Document.Promoted != nil {
		return nil
	}
	if sh.ProposeAndWait(ctx, engine.Follow(0, nil, &keyspace.Followed{Cluster: v.Document.Source, Moment: v.Document.Mark.Before})) != nil {
		return nil // the next round tries again
	}
	return sh.Engine.Keys().Following()
}

// follow applies entries that come after a position.
func (sh *Shard) follow(ctx context.Context, after *keyspace.Followed, entries []engine.Foreign, to keyspace.Followed) error {
	for sh.HoldWrites() {
		select {
		case <-time.After(followRoom):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if !sh.Use() {
		return nil // it closes
	}
	defer sh.Unuse()
	if err := sh.ProposeAndWait(sh.Ctx, engine.Follow(after.Index, entries, &to)); err != nil {
		return fmt.Errorf("shard %d: %w", sh.ID, err)
	}
	if at := sh.Engine.Keys().Following(); at == nil || at.Index < to.Index {
		return fmt.Errorf("shard %d, entry %d of the source: %w", sh.ID, to.Index, errNotFollowing)
	}
	sh.Node.standby.appliedBatches.Add(1)
	return nil
}

// StandbyFigures is the state of a standby cluster, as this node knows it.
type StandbyFigures struct {
	Source string        // the ID of the cluster that it follows
	Moment time.Time     // reads return the state of this moment, or a later one
	Delay  time.Duration // follow-delay
	Error  string        // of the last round; "": it has worked
}

// followedMoment is the last moment as of which a replica has all writes, Unix milliseconds. While the source is idle, marks get new times
// without any entry.
func (n *Node) followedMoment(sh *Shard, at *keyspace.Followed) int64 {
	moment := at.Moment
	if m := n.standby.direct.Load(); m != nil && m.Shards[sh.ID].Index <= at.Index {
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

// Standby is nil for a cluster that follows no other one.
func (n *Node) Standby() *StandbyFigures {
	var f *StandbyFigures
	for _, sh := range n.Local() {
		at := sh.Engine.Keys().Following()
		if at == nil {
			continue
		}
		if t := time.UnixMilli(n.followedMoment(sh, at)); f == nil {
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
