package standby

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A single-shard standby cluster can follow a node's admin API instead of a bucket: follow-from larder://HOST:PORT. It
// then lags by about a second. With one shard, every entry is a consistent state of the whole source, so no restore
// points are needed. The source retains its log for the standby only as long as it would for a backup, so a standby
// that has been disconnected for long must be recreated.

const (
	// directIdleInterval is how often the leader logs a new timestamp while the source is idle. Followers learn the
	// timestamp only from the log.
	directIdleInterval = 10 * time.Second
	// directTimeout bounds the request that shows whether the followed node is reachable.
	directTimeout = 10 * time.Second
)

// Reasons why direct following fails or stops.
var (
	errDirectShards  = errors.New("a cluster with several shards can only be followed through its backup-to")
	errDirectCluster = errors.New("another cluster answers at follow-from")
	errPromotionHold = errors.New("a promotion has begun")
	errDelayed       = errors.New("follow-delay has not elapsed")
)

// followDirect applies the entries that the source node has logged since the last round. During a promotion hold, only
// one round catches up. If the node is unreachable then, the shard counts as caught up.
func (s *Service) followDirect(ctx context.Context, source string, api *admin.Client, hold uint64) error {
	shards := s.ledPositions()
	if s.isChecked(shards, hold) {
		return errPromotionHold
	}
	err := s.catchUpDirect(ctx, source, api, hold)
	if hold != 0 && ctx.Err() == nil && (err == nil || isUnreachable(err)) {
		s.recordChecked(shards, hold)
	}
	return err
}

// catchUpDirect checks the source's identity, copies its users, and applies its entries up to the time of the call. It
// does nothing unless this node leads the shard.
func (s *Service) catchUpDirect(ctx context.Context, source string, api *admin.Client, hold uint64) error {
	local := s.node.Shards()
	if len(local) != 1 || len(s.node.View().Metadata.Shards) != 1 {
		return errDirectShards
	}
	sh := local[0]
	if _, leads := sh.Leadership(); !leads || s.promotion() != nil {
		return nil
	}
	start := time.Now().UnixMilli()
	d, err := api.Metadata(background.Shortly(ctx, directTimeout))
	switch {
	case err != nil:
		return err
	case d.ClusterID != source:
		return fmt.Errorf("%w: %.8s", errDirectCluster, d.ClusterID)
	case len(d.Shards) != 1:
		return errDirectShards
	}
	users, problem := s.usersOp(d.Users.Lines())
	if err := s.applyUsers(background.Shortly(ctx, directTimeout), users, problem); err != nil {
		return fmt.Errorf("the users of the source: %w", err)
	}
	if err := s.followDatabases(background.Shortly(ctx, directTimeout), metadata.FollowDatabases{Databases: d.Databases}); err != nil {
		return fmt.Errorf("the limits and policies of the source's databases: %w", err)
	}
	for {
		before := sh.Keys().Following()
		if before == nil {
			return nil
		}
		err := s.fetchAndApply(ctx, sh, before, api, hold)
		switch at := sh.Keys().Following(); {
		case errors.Is(err, errDelayed):
			return nil
		case errors.Is(err, logstream.ErrGone) || errors.Is(err, backup.ErrLogBranch):
			return fmt.Errorf("%w: %w", err, errStandbyDiverged)
		case err != nil || at == nil || at.Index == before.Index || at.Clock > start: // a busy source always has more entries
			return err
		}
	}
}

// fetchAndApply requests the source's entries after the position at, and applies those that are older than
// follow-delay.
func (s *Service) fetchAndApply(ctx context.Context, sh Shard, at *keyspace.Followed, api *admin.Client, hold uint64) error {
	defer s.watchRequest(logOverdue)()
	start, until := time.Now(), int64(math.MaxInt64)
	if delay := s.config.Load().Backup.FollowDelay; delay > 0 {
		until = start.Add(-delay).UnixMilli()
	}
	stream, err := api.Log(ctx, sh.ID(), at.Index+1, math.MaxUint64)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the entries have their own checks
	next, batch, size := *at, []engine.Foreign{}, 0
	first := at.Index
	next.Beyond = false // following a bucket earlier may have left the shard between two restore points
	flush := func() error {
		if next.Index == at.Index && !at.Beyond && next.Moment-at.Moment < directIdleInterval.Milliseconds() {
			return nil
		}
		next.Moment = max(next.Moment, next.Clock-1) // a later write may have the same timestamp
		if err := s.applyUnlessHeld(hold, func() error { return s.applySourceEntries(ctx, sh, at, batch, next) }); err != nil {
			return err
		}
		at, batch, size = new(next), nil, 0
		return nil
	}
	err = logstream.Decode(stream, at.Index+1, func(e logstream.Entry) error {
		if e.Before != next.Term {
			return fmt.Errorf("entry %d: %w", e.Index, backup.ErrLogBranch)
		}
		if e.Data != nil {
			if err := engine.CheckForeign(e.Data); err != nil {
				return fmt.Errorf("entry %d of the source: %w", e.Index, err)
			}
			h, _, _ := engine.DecodeHeader(e.Data)
			if h.Clock > until {
				return errDelayed
			}
			next.Clock = h.DateAfter(next.Clock)
			batch, size = append(batch, engine.Foreign{Index: e.Index, Term: e.Term, Data: e.Data}), size+len(e.Data)
		}
		if next.Index, next.Term = e.Index, e.Term; size >= maxBatchBytes || len(batch) >= maxBatchEntries {
			return flush()
		}
		return nil
	})
	// A response may contain only part of the log. An empty one proves that the shard has all writes from before the
	// request.
	complete := err == nil && next.Index == first || errors.Is(err, errDelayed)
	if complete {
		next.Moment = max(next.Moment, min(start.UnixMilli()-1, until))
	}
	if failed := flush(); failed != nil {
		return failed
	}
	if complete {
		s.directCaughtUp.Store(&backup.RestorePoint{Time: next.Moment, Shards: map[uint32]backup.Position{sh.ID(): {Index: next.Index, Term: next.Term}}})
	}
	return err
}

// applyUnlessHeld calls do, or returns errPromotionHold if a hold has begun since the round started. A promotion that
// begins during the call waits for it; see Service.Shards.
func (s *Service) applyUnlessHeld(roundHold uint64, do func() error) error {
	s.applying.Store(true)
	defer s.applying.Store(false)
	if hold := s.activeHold(s.node.Uptime()); hold != 0 && hold != roundHold {
		return errPromotionHold
	}
	return do()
}
