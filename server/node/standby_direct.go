package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/peer"
)

// A standby cluster of one shard can follow the admin API of a node instead of a bucket: follow-from larder://HOST:PORT. It then lacks about a second
// of writes. Each entry ends a moment of the whole source, so there are no marks. The node keeps its log for the standby as it does for a
// backup, and no longer: a standby that was away for long has to begin anew.

const (
	directScheme = "larder://"
	// directIdle is how often the leader logs the shard's moment while the source is idle. The other replicas know it from the log alone.
	directIdle = 10 * time.Second
	// directTimeout bounds the request that shows whether the followed node is reachable.
	directTimeout = 10 * time.Second
)

// DirectSource is the admin API that follow-from names; nil: it names a place for backups. Credentials are in the environment, as for larder's
// commands. A network of nil is the system's.
func DirectSource(from string, network peer.Network) *cluster.AdminClient {
	address, is := strings.CutPrefix(from, directScheme)
	if !is {
		return nil
	}
	api := &cluster.AdminClient{Address: strings.TrimSuffix(address, "/"), Token: os.Getenv("LARDER_ADMIN_TOKEN"),
		User: os.Getenv("LARDER_ADMIN_USER"), Password: os.Getenv("LARDER_ADMIN_PASSWORD")}
	if network != nil {
		api.HTTP = &http.Client{Transport: &http.Transport{DialContext: network.DialContext, DisableKeepAlives: true}}
	}
	return api
}

// Why a node cannot be followed.
var (
	errDirectShards  = errors.New("a cluster with several shards is followed by its backup-to alone")
	errDirectCluster = errors.New("another cluster answers at follow-from")
	errHeld          = errors.New("a promotion has begun")
	errDelayed       = errors.New("follow-delay is not over")
)

// followDirect applies the entries that a node of the source has logged since the last round. During a promotion, one round catches up.
// If the node is unreachable then, nothing is left to catch up with.
func (n *Node) followDirect(ctx context.Context, source string, api *cluster.AdminClient, hold uint64) error {
	shards := n.ledPositions()
	if n.standby.isChecked(shards, hold) {
		return errHeld
	}
	err := n.catchUpDirect(ctx, source, api, hold)
	_, unreachable := errors.AsType[*url.Error](err)
	if hold != 0 && ctx.Err() == nil && (err == nil || unreachable) {
		n.standby.markChecked(shards, hold)
	}
	return err
}

func (n *Node) catchUpDirect(ctx context.Context, source string, api *cluster.AdminClient, hold uint64) error {
	sh := n.Sole()
	if sh == nil || len(n.Member.View().Document.Shards) != 1 {
		return errDirectShards
	}
	if _, leads := sh.Group.Leadership(); !leads || n.promoted() != nil {
		return nil
	}
	begun := time.Now().UnixMilli()
	d, err := api.Document(Shortly(ctx, directTimeout))
	switch {
	case err != nil:
		return err
	case d.ClusterID != source:
		return fmt.Errorf("%w: %.8s", errDirectCluster, d.ClusterID)
	case len(d.Shards) != 1:
		return errDirectShards
	}
	users, problem := n.changeToUsers(d.Users.Lines())
	if err := n.applyUsers(Shortly(ctx, directTimeout), users, problem); err != nil {
		return fmt.Errorf("the users of the source: %w", err)
	}
	for {
		before := sh.Engine.Keys().Following()
		if before == nil {
			return nil
		}
		err := n.followPart(ctx, sh, before, api, hold)
		switch at := sh.Engine.Keys().Following(); {
		case errors.Is(err, errDelayed):
			return nil
		case errors.Is(err, cluster.ErrLogGone) || errors.Is(err, backup.ErrLogBranch):
			return fmt.Errorf("%w: %w", err, errStandbyAnew)
		case err != nil || at == nil || at.Index == before.Index || at.Clock > begun: // a busy source never runs dry
			return err
		}
	}
}

// followPart applies the entries of one request.
func (n *Node) followPart(ctx context.Context, sh *Shard, at *keyspace.Followed, api *cluster.AdminClient, hold uint64) error {
	defer n.watchRequest(standbyLogOverdue)()
	begun, until := time.Now(), int64(math.MaxInt64)
	if delay := n.config.Load().Backup.FollowDelay; delay > 0 {
		until = begun.Add(-delay).UnixMilli()
	}
	stream, err := api.Log(ctx, sh.ID, at.Index+1, math.MaxUint64)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what was read is checked
	next, part, size := *at, []engine.Foreign{}, 0
	first := at.Index
	next.Beyond = false // a bucket that was followed before may have left it between two marks
	flush := func() error {
		if next.Index == at.Index && !at.Beyond && next.Moment-at.Moment < directIdle.Milliseconds() {
			return nil
		}
		next.Moment = max(next.Moment, next.Clock-1) // a later write may have the same stamp
		if err := n.standby.apply(n.uptime, hold, func() error { return sh.follow(ctx, at, part, next) }); err != nil {
			return err
		}
		at, part, size = new(next), nil, 0
		return nil
	}
	err = cluster.DecodeLog(stream, at.Index+1, func(e cluster.LogEntry) error {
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
			next.Clock = max(next.Clock, h.Clock)
			part, size = append(part, engine.Foreign{Index: e.Index, Term: e.Term, Data: e.Data}), size+len(e.Data)
		}
		if next.Index, next.Term = e.Index, e.Term; size >= followPart || len(part) >= followEntries {
			return flush()
		}
		return nil
	})
	// A request may bring a part of the log only. One that brings nothing proves that the shard has all that there was when it began.
	complete := err == nil && next.Index == first || errors.Is(err, errDelayed)
	if complete {
		next.Moment = max(next.Moment, min(begun.UnixMilli()-1, until))
	}
	if failed := flush(); failed != nil {
		return failed
	}
	if complete {
		n.standby.direct.Store(&backup.Mark{Time: next.Moment, Shards: map[uint32]backup.Position{sh.ID: {Index: next.Index, Term: next.Term}}})
	}
	return err
}

// apply runs do, unless a promotion has begun since the round did. A promotion that begins meanwhile waits for it (standbyShards.Shards).
func (s *standby) apply(now func() time.Duration, roundHold uint64, do func() error) error {
	s.applying.Store(true)
	defer s.applying.Store(false)
	if hold := s.hold(now()); hold != 0 && hold != roundHold {
		return errHeld
	}
	return do()
}
