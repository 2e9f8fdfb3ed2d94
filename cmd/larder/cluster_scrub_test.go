package main

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster/status"
)

func TestIncompleteScrubIsNotReportedAsDamage(t *testing.T) {
	handover := status.ScrubStatus{Problem: "the replicas of shard 1 cannot be compared: not the leader of the shard"}
	for name, c := range map[string]struct {
		first, second status.ScrubStatus
		want          error
	}{
		"intact":                    {},
		"handover":                  {first: handover, want: errScrubIncomplete},
		"skipped by two leaders":    {first: status.ScrubStatus{UncomparedShards: 1}, want: errScrubMissedShards},
		"continued by a new leader": {first: status.ScrubStatus{Running: true, UncomparedShards: 1}, want: errScrubMissedShards},
		"damaged file and handover": {status.ScrubStatus{DamagedFiles: 1}, handover, errScrubFoundDamage},
		"handover and mismatch":     {handover, status.ScrubStatus{Mismatches: 1}, errScrubFoundDamage},
	} {
		if err := scrubError([]status.NodeReport{{Scrub: &c.first}, {Scrub: &c.second}}, nil); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
