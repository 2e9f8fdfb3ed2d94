package standby

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

const (
	pollInterval        = time.Second
	maxBackoff          = 30 * time.Second
	maxBatchBytes       = 1 << 20         // bytes of source entries per local log entry
	maxBatchEntries     = 10_000          // source entries per local log entry
	maxConcurrentShards = 4               // shards that advance concurrently
	roundTimeout        = 5 * time.Minute // covers downloading and applying the entries of a round
	sourceTimeout       = 5 * time.Minute // time without a new restore point until an error is reported
)

// activeHold returns the number of the promotion hold that is active at the uptime now, or 0 if there is none.
func (s *Service) activeHold(now time.Duration) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now >= s.mu.heldUntil {
		return 0
	}
	return s.mu.holds
}

// recordChecked records that a search for these shards has succeeded during the given hold, and forgets all other
// shards.
func (s *Service) recordChecked(shards map[uint32]backup.Position, hold uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.checked = map[uint32]uint64{}
	for shard := range shards {
		s.mu.checked[shard] = hold
	}
}

// isChecked reports whether a search for all these shards has succeeded during a hold.
func (s *Service) isChecked(shards map[uint32]backup.Position, hold uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for shard := range shards {
		if s.mu.checked[shard] != hold {
			return false
		}
	}
	return hold != 0
}

// sourceLocation is the source's opened backup location, with the follow-from value and the private keys that it was
// opened with.
type sourceLocation struct {
	*backup.Follower
	from    string
	keyFile backup.KeyFileVersion
}

// clusterSuffix matches the suffix of follow-from and restore-from that selects one of several clusters at a backup
// location.
var clusterSuffix = regexp.MustCompile(`#([0-9a-f]{1,40})$`)

// SplitLocation splits a follow-from or restore-from value into the backup location and an optional cluster ID prefix.
func SplitLocation(text string) (location, clusterID string) {
	if m := clusterSuffix.FindStringSubmatch(text); m != nil {
		return strings.TrimSuffix(text, m[0]), m[1]
	}
	return text, ""
}

// sourceClusterID returns the ID of the cluster that this one follows, or "" if it is not a standby.
func (s *Service) sourceClusterID() string {
	if v := s.node.View(); v != nil {
		return v.Metadata.Source
	}
	return ""
}

// Follow runs standby rounds one at a time, with backoff after failures, until ctx ends. After a promotion it
// makes the local shards stop following.
func (s *Service) Follow(ctx context.Context) {
	failures, next := 0, time.Time{}
	endRound, roundHold := context.CancelFunc(func() {}), uint64(0)
	for range background.Every(ctx, pollInterval, s.wake) {
		source := s.sourceClusterID()
		if source != "" && s.promotion() != nil {
			endRound() // the source may be gone and the round hung
			if s.ending.CompareAndSwap(false, true) {
				s.rounds.Go(func() {
					defer s.ending.Store(false)
					s.endFollowing(background.Shortly(ctx, pollInterval*10))
				})
			}
			continue
		}
		hold := s.activeHold(s.node.Uptime())
		if hold != 0 && hold != roundHold {
			endRound() // the round started before the hold, and may be hung
		}
		if source == "" || time.Now().Before(next) && hold == 0 || !s.busy.CompareAndSwap(false, true) {
			continue
		}
		if s.lastFailure.Load() == nil || s.stalled.Load() {
			failures = 0
		} else if failures++; failures > 1 {
			next = time.Now().Add(backoff.After(failures, 2*pollInterval, maxBackoff))
		}
		round, cancel := context.WithTimeout(ctx, roundTimeout)
		endRound, roundHold = cancel, hold
		s.rounds.Go(func() {
			defer s.busy.Store(false)
			defer cancel()
			s.runRound(round, source, hold)
		})
	}
	if !background.WaitRemote(&s.rounds) {
		s.log.Warn("follow-from is unresponsive: the node stops without waiting for it")
	}
	s.closeDirectConnections()
}

// runRound runs one round and records its result.
func (s *Service) runRound(ctx context.Context, source string, hold uint64) {
	batches := s.appliedBatches.Load()
	err := s.advanceAndSearch(ctx, source, hold)
	if errors.Is(err, errPromotionHold) || errors.Is(ctx.Err(), context.Canceled) || ctx.Err() != nil && err == nil {
		return
	}
	if ctx.Err() != nil && s.appliedBatches.Load() != batches {
		err = nil // a long backlog takes several rounds
	}
	s.recordFollowResult(source, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if hold == s.mu.holds {
		s.mu.holdFailed = err != nil && !errors.Is(err, errNoRestorePoints) && !errors.Is(err, errLogLate)
	}
}

// recordFollowResult stores the result of a round, and logs it if it differs from the previous one.
func (s *Service) recordFollowResult(source string, err error) {
	before := s.lastFailure.Load()
	s.stalled.Store(errors.Is(err, errNoRestorePoints))
	if err == nil {
		if s.lastFailure.Store(nil); before != nil {
			s.log.Info("the standby cluster follows its source again", "source", source)
		}
		return
	}
	text := background.OneLine(err.Error())
	if s.lastFailure.Store(&text); before == nil || *before != text {
		s.log.Warn("the standby cluster cannot follow its source: reads return stale data", "source", source, "error", err)
	}
}

// Reasons why a standby cluster cannot follow its source.
var (
	errNoFollowFrom       = errors.New("follow-from is not set: set it to the source's backup-to")
	errNoRestorePoints    = errors.New("the source has stored no complete restore points")
	errStandbyDiverged    = errors.New("the standby cannot continue: it keeps its data and can be promoted; create a new standby beside it")
	errSourceUnresponsive = errors.New("follow-from is unresponsive")
	errNotApplied         = errors.New("the entry was not applied")
)

// advanceAndSearch does the work of a round: it advances the shards that this node leads to the restore point in the
// metadata, and searches for the next one. hold is the number of the active promotion hold, or 0.
func (s *Service) advanceAndSearch(ctx context.Context, source string, hold uint64) error {
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true})
	if api, err := s.directSource(); err != nil {
		return err
	} else if api != nil {
		return s.followDirect(ctx, source, api, hold)
	}
	follower, err := s.openSourceLocation(ctx, source)
	if err != nil {
		return err
	}
	point := s.node.View().Metadata.RestorePoint
	if point == nil {
		return nil // the cluster has just been promoted
	}
	stream := s.node.NewTask(work.StandbyReplay)
	stream.SetBacklog(true) // the source keeps writing, so each delay makes the next round longer
	err = s.forEachLedShard(func(sh Shard) error { return s.advanceShard(ctx, sh, follower, point) })
	stream.SetBacklog(false)
	if err != nil {
		return err
	}
	if s.isChecked(s.ledPositions(), hold) {
		return nil // a promotion must not chase a source that is still running
	}
	return s.searchRestorePoint(ctx, follower, point, hold)
}

// forEachLedShard calls do for each shard that this node leads, up to maxConcurrentShards at a time, and joins the
// errors.
func (s *Service) forEachLedShard(do func(sh Shard) error) error {
	local := s.node.Shards()
	errs, semaphore := make([]error, len(local)), make(chan struct{}, maxConcurrentShards)
	var working sync.WaitGroup
	for i, sh := range local {
		if _, leads := sh.Leadership(); leads {
			semaphore <- struct{}{}
			working.Go(func() {
				defer func() { <-semaphore }()
				errs[i] = do(sh)
			})
		}
	}
	working.Wait()
	return errors.Join(errs...)
}

// openSourceLocation returns a follower for the backup location that follow-from names, opening it if necessary.
func (s *Service) openSourceLocation(ctx context.Context, source string) (*backup.Follower, error) {
	from := s.config.Load().Backup.FollowFrom
	if from == "" {
		return nil, errNoFollowFrom
	}
	identity := os.Getenv(backup.IdentityVariable)
	if p := s.location.Load(); p != nil && p.from == from && p.keyFile == backup.ReadKeyFileVersion(p.keyFile, identity) {
		return p.Follower, nil
	}
	keyFile := backup.ReadKeyFileVersion(backup.KeyFileVersion{}, identity) // first, so that a concurrent change is detected
	at, _ := SplitLocation(from)
	if warning := backup.EndpointWarning(at); warning != "" && s.lastWarning.Swap(warning) != warning {
		s.log.Warn(warning)
	}
	bucket, err := s.node.OpenBucket(at)
	if err != nil {
		return nil, err
	}
	location, err := backup.Open(ctx, watchedBucket{bucket, s})
	if err == nil {
		err = location.Unlock(identity)
	}
	if err == nil {
		err = checkHasSource(ctx, location, source)
	}
	if err != nil {
		return nil, err
	}
	follower := &backup.Follower{Location: location, Cluster: source}
	s.location.Store(&sourceLocation{follower, from, keyFile})
	return follower, nil
}

// advanceShard applies the source's entries up to a restore point to a shard that this node leads.
func (s *Service) advanceShard(ctx context.Context, sh Shard, follower *backup.Follower, point *metadata.StandbyRestorePoint) error {
	to, known := point.Shards[sh.ID()]
	if !known {
		return nil // the shard is still at the backup's state, or is about to be removed
	}
	at := sh.Keys().Following()
	if at == nil {
		at = s.startFollowing(ctx, sh)
	}
	if at == nil || to.Index <= at.Index {
		return nil
	}
	entries, err := follower.Entries(ctx, sh.ID(), backup.Position{Index: at.Index, Term: at.Term}, at.Clock, backup.Position(to))
	if err != nil {
		return err
	}
	next, batch, size := *at, []engine.Foreign{}, 0
	task := s.node.NewTask(work.StandbyReplay)
	for e, err := range entries {
		if err != nil {
			return err
		}
		task.StepBytes(len(e.Data))
		if e.Data != nil {
			if err := engine.CheckForeign(e.Data); err != nil {
				return fmt.Errorf("shard %d, entry %d of the source: %w", sh.ID(), e.Index, err)
			}
			h, _, _ := engine.DecodeHeader(e.Data)
			next.Clock = h.DateAfter(next.Clock)
			batch, size = append(batch, engine.Foreign{Index: e.Index, Term: e.Term, Data: e.Data}), size+len(e.Data)
		}
		next.Index, next.Term, next.Beyond = e.Index, e.Term, true
		if e.Index == to.Index {
			next.Moment, next.Beyond = point.Time, false
		}
		if e.Index == to.Index || size >= maxBatchBytes || len(batch) >= maxBatchEntries {
			if err := s.applySourceEntries(ctx, sh, at, batch, next); err != nil {
				return err
			}
			at, batch, size = new(next), nil, 0
		}
	}
	background.Signal(s.progress)
	return nil
}

// startFollowing makes a shard follow the source's log from its first entry, for a shard that the source created after
// this standby was set up. It returns the shard's position, or nil if the shard cannot start yet.
func (s *Service) startFollowing(ctx context.Context, sh Shard) *keyspace.Followed {
	v := s.node.View()
	if listed := v.Shard(sh.ID()); listed == nil || !listed.Born || v.Metadata.RestorePoint == nil || v.Metadata.Promoted != nil {
		return nil
	}
	if sh.ProposeAndWait(ctx, engine.Follow(0, nil, &keyspace.Followed{Cluster: v.Metadata.Source, Moment: v.Metadata.RestorePoint.Before})) != nil {
		return nil // the next round retries
	}
	return sh.Keys().Following()
}

// applySourceEntries proposes the source's entries that lead from the position after to the position to, and waits
// until they are applied. It first waits while the shard holds back writes.
func (s *Service) applySourceEntries(ctx context.Context, sh Shard, after *keyspace.Followed, entries []engine.Foreign, to keyspace.Followed) error {
	if err := s.checkLevels(entries); err != nil {
		return err
	}
	if err := sh.AwaitWrites(ctx); err != nil {
		return err
	}
	if !sh.Use() {
		return nil // the shard is closing
	}
	defer sh.Unuse()
	if err := sh.ProposeAndWait(sh.Context(), engine.Follow(after.Index, entries, &to)); err != nil {
		return fmt.Errorf("shard %d: %w", sh.ID(), err)
	}
	if at := sh.Keys().Following(); at == nil || at.Index < to.Index {
		return fmt.Errorf("shard %d, entry %d of the source: %w", sh.ID(), to.Index, errNotApplied)
	}
	s.appliedBatches.Add(1)
	return nil
}

// checkLevels returns an error if an entry has a higher feature level than this cluster. A node of the previous release could
// not apply it.
func (s *Service) checkLevels(entries []engine.Foreign) error {
	var level uint8
	for _, e := range entries {
		h, _, _ := engine.DecodeHeader(e.Data) // engine.CheckForeign has accepted it
		level = max(level, h.Level)
	}
	v := s.node.View()
	if v == nil {
		return control.ErrNoMetadata
	}
	return v.Metadata.RequireLevel(int(level), "to follow its source, this standby")
}
