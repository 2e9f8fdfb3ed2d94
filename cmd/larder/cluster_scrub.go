package main

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

type clusterScrubCmd struct {
	adminTarget
	NoWait bool `help:"Only start the scrub; larder cluster status shows its results."`
}

const scrubPollInterval = 200 * time.Millisecond

var (
	errScrubFoundDamage = errors.New("the scrub has found problems: see docs/failures.md#scrubbing, and run it again once they are repaired")
	errScrubIncomplete  = errors.New("the scrub is incomplete: run it again once the cause above has passed")

	errScrubMissedShards = errors.New("the scrub has not compared the replicas of a shard, because its leader or members changed: run it again")
)

func (c *clusterScrubCmd) Run() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	var started admin.ScrubStarted
	if err := client.Call(ctx, http.MethodPost, "/v1/scrub", nil, &started); err != nil {
		return err
	}
	fmt.Println("the scrub has started")
	if c.NoWait {
		return skippedError(started.Skipped)
	}
	var r status.Report
	for polls := 0; polls < 2; polls++ { // a status in which the scrub has just ended may lack the last results
		select {
		case <-time.After(scrubPollInterval):
		case <-ctx.Done():
			return errors.New("the scrub continues on the cluster; see larder cluster status for its results")
		}
		r = status.Report{}
		if err := client.Call(ctx, http.MethodGet, "/v1/status", nil, &r); err != nil {
			return err
		}
		if slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return n.Scrub != nil && n.Scrub.Requested }) {
			polls = -1
		}
	}
	for _, line := range scrubLines(&r, time.Now()) {
		fmt.Println(line)
	}
	return scrubError(r.Nodes, started.Skipped)
}

// scrubError returns nil if a requested scrub was complete and has found no damage. skipped lists the nodes that did not start it.
func scrubError(nodes []status.NodeReport, skipped []metadata.NodeID) (err error) {
	for _, n := range nodes {
		switch s := n.Scrub; {
		case s == nil || hasRestarted(s):
			if !slices.Contains(skipped, n.ID) {
				skipped = append(skipped, n.ID)
			}
		case s.DamagedFiles > 0 || s.Mismatches > 0:
			err = errScrubFoundDamage
		case s.Problem != "" && err == nil:
			err = errScrubIncomplete
		case s.UncomparedShards > 0 && err == nil:
			err = errScrubMissedShards
		}
	}
	return errors.Join(err, skippedError(skipped))
}

// hasRestarted reports whether a node has forgotten the request, and continues the scrub at the scheduled pace.
func hasRestarted(s *status.ScrubStatus) bool {
	return s.Running && s.Problem == "" && s.UncomparedShards == 0
}

// skippedError returns an error that lists the nodes, or nil if there are none.
func skippedError(nodes []metadata.NodeID) (err error) {
	for _, id := range nodes {
		err = errors.Join(err, fmt.Errorf("node %s is not scrubbed: it is down, or has restarted", shortID(id)))
	}
	return err
}

// scrubLines summarizes the last scrub of the nodes that answer, and lists their problems. It returns nothing before the
// first scrub.
func scrubLines(r *status.Report, now time.Time) (lines []string) {
	var verified, compared []int64
	state := ""
	for _, n := range r.Nodes {
		s := n.Scrub
		if s == nil {
			continue
		}
		if verified = append(verified, s.Verified); n.Replicas > 0 {
			compared = append(compared, s.Compared)
		}
		if s.Late {
			state = ", LATE"
		} else if s.Running && state == "" {
			state = ", running"
		}
		if s.DamagedFiles > 0 || s.Mismatches > 0 || s.Problem != "" {
			line := fmt.Sprintf("scrub of node %s: %d damaged files, %d mismatches", shortID(n.ID), s.DamagedFiles, s.Mismatches)
			if s.UnverifiedFiles > 0 {
				line += fmt.Sprintf(", %d unverified files", s.UnverifiedFiles)
			}
			lines = append(lines, line+errorSuffix(s.Problem))
		}
	}
	if len(verified) == 0 || slices.Max(verified) == 0 && state == "" {
		return lines
	}
	ago := func(times []int64) string {
		if slices.Min(times) == 0 {
			return "not yet"
		}
		return max(now.Sub(time.UnixMilli(slices.Min(times))), 0).Round(time.Second).String() + " ago"
	}
	summary := "scrub: files verified " + ago(verified)
	if len(compared) > 1 && r.ReplicationFactor+r.ReadReplicas > 1 {
		summary += ", replicas compared " + ago(compared)
	}
	return append([]string{summary + state}, lines...)
}
