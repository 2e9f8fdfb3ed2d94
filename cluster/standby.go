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

// A standby cluster follows another one (server/node/standby.go). Its document names the mark that all shards go to, and no shard goes further
// (standby_shards.go). Any node promotes it to a normal cluster:
//
//	hold      it asks all nodes to search for a newer mark until one search has succeeded. They report the shards that they lead
//	promote   once all shards are at the document's mark and no newer one is in reach, the document gets that moment, unless its mark has changed meanwhile
//	end       the leader of each shard ends the following. Then the document has no source
//
// The last step needs neither the source nor the node that was asked.

// Promotion is the moment at which a standby cluster became a normal one.
type Promotion struct {
	Moment int64 `json:"moment" doc:"Unix milliseconds: all writes up to then are there"`
	// Force says that the shards were between two marks.
	Force bool `json:"force,omitempty" doc:"Some shards may have later writes, too. Otherwise none has"`
}

// StandbyShard is how far a shard of a standby cluster is, as its leader reports it.
type StandbyShard struct {
	Shard  uint32 `json:"shard"`
	Source string `json:"source" doc:"The ID of the cluster that it follows"`
	Moment int64  `json:"moment" doc:"It has all that the source had then, Unix milliseconds"`
	Beyond bool   `json:"beyond,omitempty" doc:"It has some later writes, too"`
	Ended  bool   `json:"ended,omitempty" doc:"It follows no more, or not yet"`
	Error  string `json:"error,omitempty" doc:"Of the last attempt to follow"`

	Next    int64 `json:"next,omitempty" doc:"The time of the newest mark up to which the shard's log is stored"`
	Looking bool  `json:"looking,omitempty" doc:"No search for a newer mark has succeeded since the promotion began"`
	Failing bool  `json:"failing,omitempty" doc:"The last attempt to catch up for the promotion has failed"`

	Unreachable string `json:"unreachable,omitempty" doc:"The newest mark, and the part of the log that is missing before it"`
	UsersError  string `json:"users_error,omitempty" doc:"Why ACL users do not follow the source"`

	Slots   []Range         `json:"slots" doc:"The slots that it owns"`
	Imports []StandbyImport `json:"imports,omitempty" doc:"The slots that were on their way to it at the source"`
	LastID  uint64          `json:"last_id,omitempty" doc:"The greatest number of a migration that it knows"`
}

// Standby is a node's part in a standby cluster.
type Standby interface {
	// Shards lists the shards that this node leads, if the cluster is a standby.
	Shards() []StandbyShard
	// Hold has the node search for a newer mark until that succeeds once, and then no more. It lasts for StandbyHoldsTime.
	Hold()
}

// Promote is the Op that ends the following.
type Promote struct {
	Promotion
	Mark int64 `json:"mark"` // the time of the document's mark when the moment was decided
}

// Apply implements Op.
func (o Promote) Apply(d Document) (Document, error) {
	switch {
	case d.Promoted != nil:
	case d.Source == "":
		return d, errNoStandby
	case d.Mark.Moment() != o.Mark:
		return d, errOtherMark
	default:
		d.Promoted, d.Users = &o.Promotion, ownUsers(d.Users)
	}
	return d, nil
}

const (
	pathStandby     = "/v1/standby"
	promotePatience = 25 * time.Second // within callTime
	promoteLook     = 100 * time.Millisecond
	// promoteRetries is how long a promotion waits while the attempts to catch up fail.
	promoteRetries = 5 * time.Second
	// StandbyHoldsTime is how long Standby.Hold lasts.
	StandbyHoldsTime = 5 * time.Second
)

// hold answers another node.
func (c control) hold(*http.Request) (any, error) {
	list := []StandbyShard{}
	if c.Standby != nil {
		c.Standby.Hold()
		list = append(list, c.Standby.Shards()...)
	}
	return list, nil
}

// holdAll calls Hold on all nodes, and returns how far the shards are whose leaders answer.
func (a admin) holdAll(ctx context.Context, v *View) map[uint32]StandbyShard {
	ctx, cancel := context.WithTimeout(ctx, surveyPatience)
	defer cancel()
	lists := make([][]StandbyShard, len(v.Document.Nodes))
	var asked sync.WaitGroup
	for i, n := range v.Document.Nodes {
		asked.Go(func() {
			if n.ID == a.Self {
				a.Standby.Hold()
				lists[i] = a.Standby.Shards()
				return
			}
			_ = a.Client.call(ctx, http.MethodPost, n.Peer, pathStandby, false, nil, &lists[i]) // a shard without an answer is missed below
		})
	}
	asked.Wait()
	shards := map[uint32]StandbyShard{}
	for _, s := range slices.Concat(lists...) {
		shards[s.Shard] = s
	}
	return shards
}

// PromoteResult is the reply to a promotion.
type PromoteResult struct {
	Promotion
	Warnings []string `json:"warnings,omitempty" doc:"What the standby could not take over from its source"`
}

// catchingUp ends the error of a promotion that only needs more time.
const catchingUp = "it is still catching up: repeat the request at once, as larder cluster promote does"

// IsCatchingUp reports whether a promotion has failed only because the standby needs more time than one request has.
func IsCatchingUp(err error) bool { return err != nil && strings.HasSuffix(err.Error(), catchingUp) }

// promote makes a normal cluster of a standby cluster. Without force, the standby first applies all complete marks that follow-from has.
func (a admin) promote(ctx context.Context, force bool) (*PromoteResult, error) {
	timeout := time.NewTimer(promotePatience)
	defer timeout.Stop()
	ctx, cancel := context.WithTimeout(ctx, promotePatience+surveyPatience+time.Second)
	defer cancel()
	var warnings []string
	lastHealthy := a.Source.Clock()
	for why := ""; ; {
		v, err := a.view(ctx)
		if err != nil {
			return nil, err
		}
		d := v.Document
		switch {
		case d.Source == "" && d.Promoted != nil:
			return &PromoteResult{*d.Promoted, warnings}, nil
		case d.Source == "":
			return nil, errNoStandby
		case d.Promoted != nil:
			why = "the promotion is decided, and ends by itself once each shard has a leader"
		default:
			shards := a.holdAll(ctx, v)
			o, unready := d.promotion(shards)
			if why = unready; why == "" && !d.isCaughtUp(shards) {
				why = "follow-from may have later writes"
			}
			if why == "" || force {
				if _, err := a.Meta.Do(ctx, o); err != nil && !errors.Is(err, ErrRefused) { // refused: the next turn has the new mark
					return nil, err
				}
				why, warnings = "the shards are about to end the following", d.promotionWarnings(shards)
				break
			}
			advice, failing := d.promotionAdvice(shards)
			why += advice
			if !failing {
				lastHealthy = a.Source.Clock()
			} else if a.Source.Clock().Sub(lastHealthy) >= promoteRetries {
				return nil, fmt.Errorf("the cluster is not promoted: %s", why)
			}
		}
		select {
		case <-time.After(promoteLook):
			continue
		case <-timeout.C:
		case <-ctx.Done():
		}
		return nil, fmt.Errorf("the cluster is not promoted yet: %s", why)
	}
}

// promotion is the Op that promotes the cluster now. unready says why the shards are not of one moment; then the Op has Force set, and the last
// moment that all shards have reached.
func (d *Document) promotion(shards map[uint32]StandbyShard) (o Promote, unready string) {
	o.Mark = d.Mark.Moment()
	least, most := int64(math.MaxInt64), int64(0)
	for _, s := range d.Shards {
		if at := shards[s.ID]; !d.Mark.Lacks(s.ID) {
			least, most = min(least, at.Moment), max(most, at.Moment)
		}
	}
	if unready = d.notAtMark(shards); unready == "" && d.FollowShards(shards) != nil {
		unready = "the slot map is not yet that of the source"
	}
	if o.Moment, o.Force = most, unready != ""; o.Force {
		o.Moment = min(least, most)
		if d.Mark != nil {
			o.Moment = max(o.Moment, d.Mark.Before)
		}
	}
	return o, unready
}

// isCaughtUp reports whether a search since the promotion began has found no newer mark in reach. One shard's is enough, since a mark needs
// the logs of all shards.
func (d *Document) isCaughtUp(shards map[uint32]StandbyShard) bool {
	return slices.ContainsFunc(d.Shards, func(s Shard) bool {
		at, known := shards[s.ID]
		return known && !at.Ended && !at.Looking && at.Next <= d.Mark.Moment()
	})
}

// promotionAdvice returns the end of the error of a promotion that is not ready, and whether an attempt to catch up has failed.
func (d *Document) promotionAdvice(shards map[uint32]StandbyShard) (advice string, failing bool) {
	const force = ". Repair that and promote again, or use --force to do without the writes that the standby lacks"
	advice = "; " + catchingUp
	for _, s := range d.Shards {
		switch at, known := shards[s.ID]; {
		case at.Failing:
			return " (" + at.Error + ")" + force, true
		case !known && !d.Mark.Lacks(s.ID):
			advice = force
		}
	}
	return advice, false
}

// promotionWarnings lists what a promotion at this point leaves behind.
func (d *Document) promotionWarnings(shards map[uint32]StandbyShard) (warnings []string) {
	if !d.isCaughtUp(shards) {
		warnings = append(warnings, "the standby had not caught up, so follow-from may have later writes: larder backup diff lists them")
	}
	for _, s := range d.Shards {
		at := shards[s.ID]
		for _, text := range []string{cmp.Or(at.Unreachable, at.Error), at.UsersError} {
			if text != "" && len(warnings) < mostListed && !slices.Contains(warnings, text) {
				warnings = append(warnings, text)
			}
		}
	}
	return warnings
}

// PromoteRequest asks for a promotion.
type PromoteRequest struct {
	Force bool `json:"force,omitempty" doc:"Do not catch up, and do not wait until all shards are at the same mark"`
}

func (a admin) registerStandby() {
	register(a, http.MethodPost, "/v1/promote", "promote", "Make a normal cluster of a standby cluster",
		func(ctx context.Context, in *body[PromoteRequest]) (*body[PromoteResult], error) {
			if a.Standby == nil {
				return nil, adminError(errNoStandby)
			}
			p, err := a.promote(ctx, in.Body.Force)
			if err != nil {
				return nil, adminError(err)
			}
			return &body[PromoteResult]{*p}, nil
		})
}
