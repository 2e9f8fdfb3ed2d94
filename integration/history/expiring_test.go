package history

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// A value must exist before its expiry interval, may exist during it, and must be gone after it.
func TestExpiringRegisterModel(t *testing.T) {
	const ms = time.Millisecond
	op := func(name string, call, end time.Duration, outcome Outcome, out string, in ...string) *Op {
		return &Op{Kind: Expiring, Key: "k", Name: name, In: in, Out: []string{out}, Call: call, Return: end, Outcome: outcome}
	}
	set := op("set", 1000*ms, 1300*ms, OK, "OK", "a", "1000")
	unknown := op("set", 1000*ms, 1300*ms, Unknown, "", "a", "1000")
	get := func(call, end time.Duration, out string) *Op { return op("get", call, end, OK, out) }
	clock := []Event{{From: 100 * ms, To: 1000 * ms, Description: clockFaultPrefix + "n1 +100 ms"}}
	for name, c := range map[string]struct {
		ops    []*Op
		events []Event
		want   bool
	}{
		"present before expiry":                {ops: []*Op{set, get(1400*ms, 1500*ms, "a")}, want: true},
		"missing before expiry":                {ops: []*Op{set, get(1400*ms, 1500*ms, Missing)}},
		"missing around expiry":                {ops: []*Op{set, get(2000*ms, 2010*ms, Missing)}, want: true},
		"present around expiry":                {ops: []*Op{set, get(2200*ms, 2210*ms, "a")}, want: true},
		"reappears after expiry":               {ops: []*Op{set, get(2000*ms, 2010*ms, Missing), get(2020*ms, 2030*ms, "a")}},
		"present after expiry":                 {ops: []*Op{set, get(2500*ms, 2510*ms, "a")}},
		"NX succeeds before expiry":            {ops: []*Op{set, op("setnx", 1400*ms, 1500*ms, OK, "OK", "b", "50")}},
		"NX succeeds after expiry":             {ops: []*Op{set, op("setnx", 2500*ms, 2510*ms, OK, "OK", "b", "5000"), get(2600*ms, 2610*ms, "b")}, want: true},
		"NX fails after expiry":                {ops: []*Op{set, op("setnx", 2500*ms, 2510*ms, OK, Missing, "b", "50")}},
		"unknown NX takes effect":              {ops: []*Op{set, op("setnx", 2000*ms, 2010*ms, Unknown, "", "b", "5000"), get(2600*ms, 2610*ms, "b")}, want: true},
		"unknown NX has no effect":             {ops: []*Op{set, op("setnx", 2000*ms, 2010*ms, Unknown, "", "b", "5000"), get(2600*ms, 2610*ms, Missing)}, want: true},
		"unknown SET takes effect late":        {ops: []*Op{unknown, get(9000*ms, 9010*ms, "a")}, want: true},
		"overwritten without a TTL":            {ops: []*Op{set, op("getset", 1400*ms, 1410*ms, OK, "a", "b"), get(9000*ms, 9010*ms, "b")}, want: true},
		"expires although its TTL was removed": {ops: []*Op{set, op("getset", 1400*ms, 1410*ms, OK, "a", "b"), get(9000*ms, 9010*ms, Missing)}},
		"deleted":                              {ops: []*Op{set, op("del", 1400*ms, 1410*ms, OK, "1")}, want: true},
		"expires early during a clock fault":   {ops: []*Op{set, get(1400*ms, 1500*ms, Missing)}, events: clock, want: true},
		"expires late during a clock fault":    {ops: []*Op{set, get(5000*ms, 5010*ms, "a")}, events: clock, want: true},
	} {
		setDeadlines(c.ops, clockFaultIntervals(c.events), false)
		if got := porcupine.CheckOperations(model(Expiring), toPorcupine(c.ops)); got != c.want {
			t.Errorf("%s: linearizable = %v, want %v", name, got, c.want)
		}
	}
}

// The effect of a clock fault outlasts the fault, and the effects of consecutive faults add up.
func TestClockFaultIntervalsIncludeRecovery(t *testing.T) {
	const s = time.Second
	got := clockFaultIntervals([]Event{{From: 30 * s, To: 31 * s, Description: clockFaultPrefix + "n2"}, {From: s, To: 3 * s, Description: clockFaultPrefix + "n1"},
		{From: 4 * s, To: 5 * s, Description: clockFaultPrefix + "n1"}, {From: 0, To: 90 * s, Description: "kill n1"}})
	if want := []interval{{s, 14 * s}, {30 * s, 36 * s}}; len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("%v, want %v", got, want)
	}
}
