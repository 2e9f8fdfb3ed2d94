package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

const (
	promoteTimeout      = 25 * time.Second // below RequestTimeout
	promotePollInterval = 100 * time.Millisecond
	// promoteFailureTimeout is how long a promotion waits while attempts to catch up fail.
	promoteFailureTimeout = 5 * time.Second
	// StandbyHoldsTime is how long Standby.Hold lasts.
	StandbyHoldsTime = 5 * time.Second
)

// holdAll calls Hold on all nodes, and returns the status of the shards whose leaders answer, by shard ID.
func (a server) holdAll(ctx context.Context, v *metadata.View) map[uint32]metadata.StandbyShard {
	ctx, cancel := context.WithTimeout(ctx, control.SurveyTimeout)
	defer cancel()
	lists := make([][]metadata.StandbyShard, len(v.Metadata.Nodes))
	var asked sync.WaitGroup
	for i, n := range v.Metadata.Nodes {
		asked.Go(func() {
			lists[i], _ = control.StandbyRoute.Ask(ctx, a.Local, a.Client, &n, control.None{}) // callers detect the missing shards
		})
	}
	asked.Wait()
	shards := map[uint32]metadata.StandbyShard{}
	for _, s := range slices.Concat(lists...) {
		shards[s.Shard] = s
	}
	return shards
}

// PromoteResult is the response to a promotion.
type PromoteResult struct {
	metadata.Promotion
	Warnings []string `json:"warnings,omitempty" doc:"Writes or users that the standby could not copy from its source"`
}

// promote turns a standby into a normal cluster, and waits until the promotion is complete. Without q.Force, the standby
// first applies all complete restore points at follow-from.
func (a server) promote(ctx context.Context, q PromoteRequest) (*PromoteResult, error) {
	timeout := time.NewTimer(promoteTimeout)
	defer timeout.Stop()
	ctx, cancel := context.WithTimeout(ctx, promoteTimeout+control.SurveyTimeout+time.Second)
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
			return nil, metadata.ErrNoStandby
		case d.Promoted != nil:
			why = "the promotion is committed, and completes once each shard has a leader"
		default:
			shards := a.holdAll(ctx, v)
			o, unready := status.PromoteOp(d, shards)
			if why = unready; why == "" && !status.IsCaughtUp(d, shards) {
				why = "follow-from may have later writes"
			}
			if why == "" || q.Force {
				switch _, err := a.Meta.Do(ctx, o); {
				case err == nil:
					timeout.Stop() // the rest may take the time that ctx has in reserve
				case !errors.Is(err, metadata.ErrRefused): // after a refusal, the next iteration sees the new restore point
					return nil, err
				}
				why, warnings = "the shards are about to stop following", status.PromotionWarnings(d, shards)
				break
			}
			advice, failing := status.PromotionAdvice(d, shards)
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
func (a server) stopSource(ctx context.Context, source string, isForced bool) (warnings []string) {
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

// PromoteRequest is a request to promote a standby cluster.
type PromoteRequest struct {
	Force      bool `json:"force,omitempty" doc:"Do not catch up, and do not wait until all shards are at the same restore point"`
	KeepSource bool `json:"keep_source,omitempty" doc:"Let the source continue to accept writes, as in a drill"`
}

func (a server) registerStandby() {
	register(a, http.MethodPost, "/v1/promote", "promote", "Promote a standby to a normal cluster",
		func(ctx context.Context, in *body[PromoteRequest]) (*body[PromoteResult], error) {
			p, err := a.promote(ctx, in.Body)
			if err != nil {
				return nil, apiError(err)
			}
			return &body[PromoteResult]{*p}, nil
		})
}
