package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// A standby cluster follows another cluster (server/internal/storage/standby). Its metadata names the restore point that all
// shards advance to, and no shard goes beyond it (standby_shards.go). Any node can promote the standby to a normal
// cluster:
//
//	hold      the node asks all nodes to complete one more search for a newer restore point, and to report their shards
//	promote   once all shards are at the metadata's restore point and no newer one is reachable, the promotion is
//	          recorded in the metadata, unless the restore point has changed in the meantime
//	end       each shard's leader stops following, and the source is then removed from the metadata
//
// The last step needs neither the source nor the node that received the request.

// Promotion records the point in the source's history at which a standby became a normal cluster.
type Promotion struct {
	Moment int64 `json:"moment" doc:"Unix milliseconds; the cluster has all of the source's writes up to this time"`
	// Force is set if the shards were not all at the same restore point.
	Force bool `json:"force,omitempty" doc:"Some shards may also have later writes; if false, none has"`
}

// StandbyShard is the status of a standby cluster's shard, as its leader reports it.
type StandbyShard struct {
	Shard  uint32 `json:"shard"`
	Source string `json:"source" doc:"ID of the source cluster"`
	Moment int64  `json:"moment" doc:"The shard has all of the source's writes up to this time, in Unix milliseconds"`
	Beyond bool   `json:"beyond,omitempty" doc:"The shard also has some later writes"`
	Ended  bool   `json:"ended,omitempty" doc:"The shard has stopped following, or has not started yet"`
	Error  string `json:"error,omitempty" doc:"Error of the last attempt to follow"`

	Next    int64 `json:"next,omitempty" doc:"Time of the newest restore point up to which the shard's log is archived"`
	Looking bool  `json:"looking,omitempty" doc:"No search for a newer restore point has succeeded since the promotion began"`
	Failing bool  `json:"failing,omitempty" doc:"The last attempt to catch up for the promotion has failed"`

	NextIsEarlier bool `json:"next_is_earlier,omitempty" doc:"That restore point follows the current one, but the source's clock was set back in between"`

	Unreachable string `json:"unreachable,omitempty" doc:"The newest restore point, and the part of the log that is missing before it"`
	UsersError  string `json:"users_error,omitempty" doc:"Why ACL users do not follow the source"`

	Slots      []Range         `json:"slots" doc:"The slots that the shard owns"`
	OtherSlots []DatabaseSlots `json:"other_slots,omitempty" doc:"The slots that it owns in the databases that differ from database 0"`
	Imports    []StandbyImport `json:"imports,omitempty" doc:"The slots that were migrating to the shard at the source"`
	LastID     uint64          `json:"last_id,omitempty" doc:"The highest migration ID that the shard knows"`

	OmitsKeys bool `json:"omits_keys,omitempty" doc:"The source's backups omit the keys of the shard, so the standby lacks them"`
}

// Standby is a node's interface to its standby state.
type Standby interface {
	// Shards returns the status of the shards that this node leads, or nil if the cluster is not a standby.
	Shards() []StandbyShard
	// Hold makes the node search for a newer restore point until one search succeeds, and then stop searching. The hold
	// expires after StandbyHoldsTime unless it is renewed.
	Hold()
	// StopSource records the promotion at the backup location of the source cluster, whose nodes then refuse writes.
	StopSource(ctx context.Context, source string) error
}

// Promote is the Op that records a promotion, after which the shards stop following and the users copied from the
// source become the cluster's own. It has no effect on a promoted cluster, and is refused if the metadata's restore
// point is no longer RestorePoint.
type Promote struct {
	Promotion
	RestorePoint int64 `json:"mark"` // timestamp of the metadata's restore point that the decision is based on
}

// Apply implements Op.
func (o Promote) Apply(d Document) (Document, error) {
	switch {
	case d.Promoted != nil:
	case d.Source == "":
		return d, errNoStandby
	case d.RestorePoint.Moment() != o.RestorePoint:
		return d, errOtherRestorePoint
	default:
		d.Promoted, d.Users = &o.Promotion, withoutFollowed(d.Users)
	}
	return d, nil
}

const (
	promoteTimeout      = 25 * time.Second // below requestTimeout
	promotePollInterval = 100 * time.Millisecond
	// promoteFailureTimeout is how long a promotion waits while attempts to catch up fail.
	promoteFailureTimeout = 5 * time.Second
	// StandbyHoldsTime is how long Standby.Hold lasts.
	StandbyHoldsTime = 5 * time.Second
)

func (s *Server) handleStandby(context.Context, None) ([]StandbyShard, error) {
	s.Standby.Hold()
	return append([]StandbyShard{}, s.Standby.Shards()...), nil
}

// holdAll calls Hold on all nodes, and returns the status of the shards whose leaders answer, by shard ID.
func (a admin) holdAll(ctx context.Context, v *View) map[uint32]StandbyShard {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	lists := make([][]StandbyShard, len(v.Metadata.Nodes))
	var asked sync.WaitGroup
	for i, n := range v.Metadata.Nodes {
		asked.Go(func() {
			lists[i], _ = StandbyRoute.Ask(ctx, a.Local, a.Client, &n, None{}) // callers detect the missing shards
		})
	}
	asked.Wait()
	shards := map[uint32]StandbyShard{}
	for _, s := range slices.Concat(lists...) {
		shards[s.Shard] = s
	}
	return shards
}

// PromoteResult is the response to a promotion.
type PromoteResult struct {
	Promotion
	Warnings []string `json:"warnings,omitempty" doc:"Writes or users that the standby could not copy from its source"`
}

// catchingUpSuffix ends the error text of a promotion that only needs more time. Clients match it.
const catchingUpSuffix = "it is still catching up: repeat the request at once, as larder cluster promote does"

// IsCatchingUp reports whether a promotion has failed only because the standby needs more time than one request has.
func IsCatchingUp(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), catchingUpSuffix)
}

// promote turns a standby into a normal cluster, and waits until the promotion is complete. Without q.Force, the standby
// first applies all complete restore points at follow-from.
func (a admin) promote(ctx context.Context, q PromoteRequest) (*PromoteResult, error) {
	timeout := time.NewTimer(promoteTimeout)
	defer timeout.Stop()
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout+surveyTimeout+time.Second)
	defer cancel()
	var warnings []string
	source := "" // the metadata drops it at the end
	lastHealthy := a.Source.Clock()
	for why := ""; ; {
		v, err := a.waitView(ctx)
		if err != nil {
			return nil, err
		}
		d := v.Metadata
		source = cmp.Or(d.Source, source)
		switch {
		case d.Source == "" && d.Promoted != nil:
			switch {
			case q.KeepSource:
			case source == "":
				warnings = append(warnings, "an earlier request has promoted the cluster, and may not have stopped the source: check that it refuses writes")
			default:
				warnings = append(warnings, a.stopSource(ctx, source, q.Force)...)
			}
			return &PromoteResult{*d.Promoted, warnings}, nil
		case d.Source == "":
			return nil, errNoStandby
		case d.Promoted != nil:
			why = "the promotion is committed, and completes once each shard has a leader"
		default:
			shards := a.holdAll(ctx, v)
			o, unready := d.promoteOp(shards)
			if why = unready; why == "" && !d.isCaughtUp(shards) {
				why = "follow-from may have later writes"
			}
			if why == "" || q.Force {
				switch _, err := a.Meta.Do(ctx, o); {
				case err == nil:
					timeout.Stop() // the rest may take the time that ctx has in reserve
				case !errors.Is(err, ErrRefused): // after a refusal, the next iteration sees the new restore point
					return nil, err
				}
				why, warnings = "the shards are about to stop following", d.promotionWarnings(shards)
				break
			}
			advice, failing := d.promotionAdvice(shards)
			why += advice
			if !failing {
				lastHealthy = a.Source.Clock()
			} else if a.Source.Clock().Sub(lastHealthy) >= promoteFailureTimeout {
				return nil, fmt.Errorf("the cluster is not promoted: %s", why)
			}
		}
		select {
		case <-time.After(promotePollInterval):
			continue
		case <-timeout.C:
		case <-ctx.Done():
		}
		return nil, fmt.Errorf("the cluster is not promoted yet: %s", why)
	}
}

// These limit Standby.StopSource. Before a forced promotion, the location has usually not answered.
const (
	stopSourceTimeout       = 20 * time.Second
	forcedStopSourceTimeout = 2 * time.Second
)

// stopSource calls Standby.StopSource, and returns a warning if that fails.
func (a admin) stopSource(ctx context.Context, source string, isForced bool) (warnings []string) {
	timeout := stopSourceTimeout
	if isForced {
		timeout = forcedStopSourceTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := a.Local.Standby.StopSource(ctx, source); err != nil {
		return []string{fmt.Sprintf("the source will accept writes if it runs, so keep its clients away: %v", err)}
	}
	return nil
}

// promoteOp returns the Op that would promote the cluster now. If the shards are not at a common restore point, unready
// gives the reason, and the Op has Force set and the last time that all shards have reached.
func (d *Document) promoteOp(shards map[uint32]StandbyShard) (o Promote, unready string) {
	o.RestorePoint = d.RestorePoint.Moment()
	least, most := int64(math.MaxInt64), int64(0)
	for _, s := range d.Shards {
		if at := shards[s.ID]; !d.RestorePoint.Lacks(s.ID) {
			least, most = min(least, at.Moment), max(most, at.Moment)
		}
	}
	if unready = d.whyNotAtRestorePoint(shards); unready == "" && d.FollowShards(shards) != nil {
		unready = "the slot map is not yet that of the source"
	}
	if o.Moment, o.Force = most, unready != ""; o.Force {
		o.Moment = min(least, most)
		if d.RestorePoint != nil {
			o.Moment = max(o.Moment, d.RestorePoint.Before)
		}
	}
	return o, unready
}

// isCaughtUp reports whether a search since the start of the promotion has found no newer reachable restore point. One
// shard's search is sufficient, since a restore point needs the logs of all shards.
func (d *Document) isCaughtUp(shards map[uint32]StandbyShard) bool {
	return slices.ContainsFunc(d.Shards, func(s Shard) bool {
		at, known := shards[s.ID]
		return known && !at.Ended && !at.Looking && !at.NextIsEarlier && at.Next <= d.RestorePoint.Moment()
	})
}

// promotionAdvice returns the suffix for the error of a promotion that is not ready, and whether an attempt to catch up
// has failed.
func (d *Document) promotionAdvice(shards map[uint32]StandbyShard) (advice string, failing bool) {
	const force = ". Fix the cause and promote again, or use --force to give up the writes that the standby lacks"
	advice = "; " + catchingUpSuffix
	for _, s := range d.Shards {
		switch at, known := shards[s.ID]; {
		case at.Failing:
			return " (" + at.Error + ")" + force, true
		case !known && !d.RestorePoint.Lacks(s.ID):
			advice = force
		}
	}
	return advice, false
}

// promotionWarnings describes the writes and users that a promotion now would miss.
func (d *Document) promotionWarnings(shards map[uint32]StandbyShard) (warnings []string) {
	if !d.isCaughtUp(shards) {
		warnings = append(warnings, "the standby had not caught up, so follow-from may have later writes: larder backup diff lists them")
	}
	for _, s := range d.Shards {
		at := shards[s.ID]
		for _, text := range []string{cmp.Or(at.Unreachable, at.Error), at.UsersError} {
			if text != "" && len(warnings) < maxListed && !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
	}
	return warnings
}

// PromoteRequest is a request to promote a standby cluster.
type PromoteRequest struct {
	Force      bool `json:"force,omitempty" doc:"Do not catch up, and do not wait until all shards are at the same restore point"`
	KeepSource bool `json:"keep_source,omitempty" doc:"Let the source continue to accept writes, as in a drill"`
}

func (a admin) registerStandby() {
	register(a, http.MethodPost, "/v1/promote", "promote", "Promote a standby to a normal cluster",
		func(ctx context.Context, in *body[PromoteRequest]) (*body[PromoteResult], error) {
			p, err := a.promote(ctx, in.Body)
			if err != nil {
				return nil, adminError(err)
			}
			return &body[PromoteResult]{*p}, nil
		})
}
