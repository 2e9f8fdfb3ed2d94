package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A standby cluster follows another one (server/node/standby.go). Its document names the mark that all shards go to, and no shard goes further
// (standby_shards.go). Any node promotes it to a normal cluster:
//
//	hold      it asks all nodes to look for a newer mark once more, and then no longer. They report the shards that they lead
//	promote   once all shards are at the document's mark, the document gets that moment, unless its mark has changed meanwhile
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
	Looking bool  `json:"looking,omitempty" doc:"The last look for a newer mark before a promotion has not ended"`

	Slots   []Range         `json:"slots" doc:"The slots that it owns"`
	Imports []StandbyImport `json:"imports,omitempty" doc:"The slots that were on their way to it at the source"`
	LastID  uint64          `json:"last_id,omitempty" doc:"The greatest number of a migration that it knows"`
}

// Standby is a node's part in a standby cluster.
type Standby interface {
	// Shards lists the shards that this node leads, if the cluster is a standby.
	Shards() []StandbyShard
	// Hold has the node look for a newer mark once more, and then not for StandbyHoldsTime.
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
		d.Promoted = &o.Promotion
	}
	return d, nil
}

const (
	pathStandby     = "/v1/standby"
	promotePatience = 25 * time.Second // within callTime
	promoteLook     = 100 * time.Millisecond
	// promoteNewer is how long a promotion waits for a newer mark once all shards are at one: the source's bucket may not answer.
	promoteNewer = 5 * time.Second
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

// promote makes a normal cluster of a standby cluster.
func (a admin) promote(ctx context.Context, force bool) (*Promotion, error) {
	ctx, cancel := context.WithTimeout(ctx, promotePatience)
	defer cancel()
	var rest struct { // since when all shards are at a mark
		mark  int64
		since time.Time
	}
	for why := ""; ; {
		v, err := a.view(ctx)
		if err != nil {
			return nil, err
		}
		d := v.Document
		switch {
		case d.Source == "" && d.Promoted != nil:
			return d.Promoted, nil
		case d.Source == "":
			return nil, errNoStandby
		case d.Promoted != nil:
			why = "the promotion is decided, and ends by itself once each shard has a leader"
		default:
			shards := a.holdAll(ctx, v)
			o, unready := d.promotion(shards)
			if unready != "" || rest.since.IsZero() || rest.mark != o.Mark {
				rest.mark, rest.since = o.Mark, a.Source.Clock()
			}
			if why = unready; why == "" && expectsMark(d, shards) && a.Source.Clock().Sub(rest.since) < promoteNewer {
				why = "the shards go on to a newer mark"
			}
			if why == "" || force {
				if _, err := a.Meta.Do(ctx, o); err != nil && !errors.Is(err, ErrRefused) { // refused: the next turn has the new mark
					return nil, err
				}
				why = "the shards are about to end the following"
			}
		}
		select {
		case <-time.After(promoteLook):
		case <-ctx.Done():
			return nil, fmt.Errorf("the cluster is not promoted yet: %s", why)
		}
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
		unready += troubleOf(shards) + ". If follow-from is lost, use --force"
	}
	return o, unready
}

// expectsMark says whether the document may get a newer mark soon.
func expectsMark(d *Document, shards map[uint32]StandbyShard) bool {
	return d.NextMark(shards) != 0 || slices.ContainsFunc(d.Shards, func(s Shard) bool { return shards[s.ID].Looking })
}

func troubleOf(shards map[uint32]StandbyShard) string {
	for _, s := range shards {
		if s.Error != "" {
			return " (" + s.Error + ")"
		}
	}
	return ""
}

// PromoteRequest asks for a promotion.
type PromoteRequest struct {
	Force bool `json:"force,omitempty" doc:"Do not wait until all shards are at the same mark"`
}

func (a admin) registerStandby() {
	register(a, http.MethodPost, "/v1/promote", "promote", "Make a normal cluster of a standby cluster",
		func(ctx context.Context, in *body[PromoteRequest]) (*body[Promotion], error) {
			if a.Standby == nil {
				return nil, adminError(errNoStandby)
			}
			p, err := a.promote(ctx, in.Body.Force)
			if err != nil {
				return nil, adminError(err)
			}
			return &body[Promotion]{*p}, nil
		})
}
