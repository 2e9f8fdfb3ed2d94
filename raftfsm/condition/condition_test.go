package condition

import (
	"fmt"
	"math/bits"
	"os"
	"strings"
	"testing"
	"time"
)

const timeout = 400 * time.Millisecond

func TestEveryFlagHasOneRule(t *testing.T) {
	var all Set
	for _, r := range rules {
		if bits.OnesCount32(uint32(r.flag)) != 1 || all.Has(r.flag) || r.reason == "" || Parse(r.name) != r.flag {
			t.Errorf("the rule of %q is incomplete or repeated", r.name)
		}
		all |= r.flag
	}
	if all != Lagging<<1-1 || Parse(all.String()+",from-a-later-release") != all {
		t.Errorf("the rules cover %b, want every flag", all)
	}
}

// TestInvariantsHoldForEveryCombination combines all flags that forbid or delay something.
func TestInvariantsHoldForEveryCombination(t *testing.T) {
	var relevant Set
	for _, r := range rules {
		relevant |= r.flag.When(r.forbids&^readAsFollower != 0 || r.yield != 0)
	}
	for s := relevant; s != 0; s = (s - 1) & relevant {
		campaigns, takesOver := s.MayCampaign(time.Hour, timeout), s.CheckTakeOver() == nil
		for _, c := range [...]struct {
			invariant   string
			given, then bool
		}{
			{"a candidate may vote for itself", campaigns, s.MayVote()},
			{"a candidate may lead", campaigns, s.MayLead()},
			{"a vote that counts is given", s.MayVoteInMajority(), s.MayVote()},
			{"a transfer is an election that needs no unanimity", takesOver, campaigns && s.MayVoteInMajority()},
			{"a successor serves, and keeps leading", takesOver, s.MayServe() && !s.MustHandOver()},
			{"a follower that answers reads could serve as leader", s.MayReadAsFollower(), s.MayServe()},
			{"a serving replica leads", s.MayServe(), s.MayLead()},
			{"a leader that cannot serve does not stay", !s.MayServe(), !s.MayLead() || s.MustHandOver()},
			{"an available replica can replace the leader", s.Available(), campaigns && s.MayVoteInMajority() && s.MayServe() && !s.MustHandOver()},
			{"an unavailable replica has a reason", true, s.Available() == (s.Reason() == "")},
		} {
			if c.given && !c.then {
				t.Fatalf("%v violates: %s", s, c.invariant)
			}
		}
	}
}

func TestUnfitReplicasCampaignLater(t *testing.T) {
	for _, c := range []struct {
		s              Set
		timeout, after time.Duration
	}{
		{Damaged, timeout, 3 * timeout},
		{Damaged | Halted, timeout, 6 * timeout},
		{Backlogged | Damaged, timeout, 10 * timeout},
		{Backlogged, time.Second, 5 * time.Second},
	} {
		if c.s.MayCampaign(c.after-1, c.timeout) || !c.s.MayCampaign(c.after, c.timeout) {
			t.Errorf("%v does not begin to campaign after %v", c.s, c.after)
		}
	}
}

// TestDesignPageHasTheTable keeps the table in the design of the Raft layer equal to the rules.
func TestDesignPageHasTheTable(t *testing.T) {
	either := func(is bool, yes, no string) string { return map[bool]string{true: yes, false: no}[is] }
	table := "| flag | votes | campaigns | accepts a transfer | as leader | answers reads as follower | available | fit to lead |\n|---|---|---|---|---|---|---|---|\n"
	for _, r := range rules {
		s := r.flag
		delay := fmt.Sprintf("after %d timeouts", r.yield) + either(r.maxYield > 0, fmt.Sprintf(", or %g s", r.maxYield.Seconds()), "")
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s | %s | %s |\n", s,
			either(s.MayVote(), either(s.MayVoteInMajority(), "yes", "if unanimous"), "no"),
			either(s.MayCampaign(time.Hour, timeout), either(r.yield == 0, "yes", delay), "no"),
			either(s.CheckTakeOver() == nil, "yes", "no"),
			either(s.MayLead(), either(s.MayServe(), "serves", "replicates")+either(s.MustHandOver() || s == Resigning, ", hands over", ""), "is silent"),
			either(s.MayReadAsFollower(), "yes", "no"), either(s.Available(), "yes", "no"), either(s.Fitness() == 0, "yes", "no"))
	}
	page, err := os.ReadFile("../../raftfsm/DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), table+"\n") {
		t.Errorf("raftfsm/DESIGN.md needs this table:\n%s", table)
	}
}
