package readplan

import (
	"strconv"
	"testing"
)

func TestScriptHoldsCommandsUntilItIsQuick(t *testing.T) {
	var x ScriptRatings
	var c, other ScriptClient
	name := ScriptName{Text: "a"}
	want := func(when string, got ScriptPlan, allowance int64, holds bool) {
		t.Helper()
		if got.Allowance != allowance || got.Holds != holds {
			t.Errorf("%s: got %+v, want the allowance %d and Holds %t", when, got, allowance, holds)
		}
	}
	first := c.Plan(&x, name, 0)
	want("the first call", first, probeAllowance, true)
	c.Begin(first)
	c.End(&x)
	want("after the probe", other.Plan(&x, name, 0), UsualAllowance, false)
	want("a function of that name", c.Plan(&x, ScriptName{true, "a"}, 0), probeAllowance, true)

	slow := c.Plan(&x, name, 100*probeAllowance)
	want("after a worker", slow, 200*probeAllowance+UsualAllowance, true)
	c.Begin(slow)
	c.End(&x)
	want("after a slow call", other.Plan(&x, name, 0), UsualAllowance, true)
}

func TestProbesAndRatingsAreLimited(t *testing.T) {
	var x ScriptRatings
	var c ScriptClient
	holds := 0
	for i := range 2 * maxRated {
		name := ScriptName{Text: strconv.Itoa(i)}
		p := c.Plan(&x, name, 0)
		if c.Begin(p); p.Holds {
			holds++
		}
		x.Rate(name, true)
	}
	if holds != maxProbes || len(x.quick) > maxRated {
		t.Errorf("got %d probes and %d ratings, want %d and at most %d", holds, len(x.quick), maxProbes, maxRated)
	}
}
