package history

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// opAt returns an operation that starts at ms milliseconds and takes 2 ms. text has the form "name arguments → reply". Without a
// reply, the outcome is unknown.
func opAt(ms int, kind Kind, text string) *Op {
	request, answer, _ := strings.Cut(text, "→")
	words := strings.Fields(request)
	o := &Op{Kind: kind, Key: "{k:1}", Name: words[0], In: words[1:], Out: strings.Fields(answer), Outcome: OK,
		Call: time.Duration(ms) * time.Millisecond, Return: time.Duration(ms+2) * time.Millisecond}
	if answer == "" {
		o.Outcome = Unknown
	}
	return o
}

// startedEarlier moves the operation's call time back by ms milliseconds.
func (o *Op) startedEarlier(ms int) *Op {
	o.Call -= time.Duration(ms) * time.Millisecond
	return o
}

// disconnectedAt sets the time at which the operation's connection closed.
func (o *Op) disconnectedAt(ms int) *Op {
	o.Disconnected = time.Duration(ms) * time.Millisecond
	return o
}

// violationsOf checks a history with the given operations and faults and a constant term, and returns its violations.
func violationsOf(ops []*Op, events ...Event) string {
	h := New()
	for _, o := range ops {
		h.Add(o)
	}
	for _, e := range events {
		h.AddEvent(e)
	}
	for at := -time.Second; at < 2*time.Minute; at += pollInterval {
		h.addSample(sample{start: at, end: at, replicas: map[shardID]replicaSample{1: {leads: true, term: 1}}})
	}
	return strings.Join(h.Check().Violations, "\n")
}

type ruleCase struct {
	name   string
	ops    []*Op
	events []Event
	want   string // a substring of the violations; empty if the history is valid
}

const notLinearizable = "not linearizable"

func checkRules(t *testing.T, cases []ruleCase) {
	t.Helper()
	for _, c := range cases {
		if got := violationsOf(c.ops, c.events...); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

var nodeDown = []Event{{To: time.Minute, Description: "kill n1"}}

func TestLockRules(t *testing.T) {
	lock := func(ms int, text string) *Op { return opAt(ms, Lock, text) }
	a := lock(100, "lock a 1000 → 7 1000 a")
	checkRules(t, []ruleCase{
		{name: "acquired, renewed, released and acquired again", ops: []*Op{a, lock(200, "lock a 1000 → 7 1000 a"), lock(210, "lock b 50 → 0 990 a"),
			lock(300, "unlock a → 1"), lock(400, "lock b 50 → 8 50 b")}},
		{name: "two holders", ops: []*Op{a, lock(200, "lock b 1000 → 8 1000 b")}, want: notLinearizable},
		{name: "two holders, one with an unknown outcome", ops: []*Op{lock(100, "lock a 1000 →"), lock(200, "lock b 1000 → 8 1000 b")}},
		{name: "expires too early", ops: []*Op{a, lock(900, "lock b 50 → 8 50 b")}, want: notLinearizable},
		{name: "an abandoned lock expires", ops: []*Op{a, lock(1200, "lock b 50 → 8 50 b")}},
		{name: "an abandoned lock does not expire", ops: []*Op{a, lock(1300, "lock b 50 → 0 10 a")}, want: notLinearizable},
		{name: "a renewed lock expires at its old deadline", ops: []*Op{a, lock(900, "lock a 1000 → 7 1000 a"), lock(1300, "lock b 50 → 8 50 b")}, want: notLinearizable},
		{name: "an old token after another holder", ops: []*Op{a, lock(200, "break → 1"), lock(300, "lock b 1000 → 8 1000 b"),
			lock(400, "unlock b → 1"), lock(500, "lock a 1000 → 7 1000 a")}, want: "tokens decrease"},
		{name: "an old token after expiry", ops: []*Op{a, lock(1300, "lock a 1000 → 7 1000 a")}, want: notLinearizable},
		{name: "a renewal changes the token", ops: []*Op{a, lock(200, "lock a 1000 → 8 1000 a")}, want: notLinearizable},
		{name: "a smaller token", ops: []*Op{a, lock(200, "unlock a → 1"), lock(300, "lock b 1000 → 6 1000 b")}, want: "tokens decrease"},
		{name: "two owners share a token", ops: []*Op{a, lock(200, "unlock a → 1"), lock(300, "lock b 1000 → 7 1000 b")}, want: "the same token"},
		{name: "released by another owner", ops: []*Op{a, lock(200, "unlock b → 1")}, want: notLinearizable},
		{name: "a free lock is refused", ops: []*Op{lock(100, "lock a 50 → 0 0 "+Missing)}, want: notLinearizable},
		{name: "released just as the wait times out", ops: []*Op{lock(400, "lock-wait a 50 → 0 0 "+Missing).startedEarlier(300)}},
	})
	timeouts := []*Op{lock(400, "lock-wait a 50 → 0 0 "+Missing).startedEarlier(300), lock(800, "lock-wait b 50 → 0 0 "+Missing).startedEarlier(300),
		lock(1200, "lock-wait c 50 → 0 0 "+Missing).startedEarlier(300)}
	var others []*Op
	for i := range 4 {
		others = append(others, lock(500+20*i, "lock-wait o"+string('0'+rune(i))+" 50 → "+string('1'+rune(i))+" 50 o"+string('0'+rune(i))),
			lock(510+20*i, "unlock o"+string('0'+rune(i))+" → 1"))
	}
	others = append(others, lock(600, "lock y 500 → 9 500 y"))
	late := append([]*Op{lock(650, "lock-wait z 50 → 0 9 y").startedEarlier(300)}, others...)
	delayed := append([]*Op{lock(1000, "lock-wait z 50 → 0 9 y").startedEarlier(900)}, others...)
	checkRules(t, []ruleCase{
		{name: "all wait for a free lock", ops: timeouts, want: "timed out with no holder"},
		{name: "all wait for a free lock while a node is down", ops: timeouts, events: nodeDown},
		{name: "later waiters are served first", ops: late, want: "later clients acquired the lock"},
		{name: "later waiters are served first while a node is down", ops: late, events: nodeDown},
		{name: "others are served while the request is in flight", ops: delayed},
	})
}

func TestCachedValueRules(t *testing.T) {
	op := func(ms int, text string) *Op { return opAt(ms, Cached, text) }
	first, second := initialValue("{k:1}"), "{k:1}=2"
	lease := func(ms int) *Op { return op(ms, "fetch → missing "+Missing+" 11 20000") }
	timeout := func(ms int) *Op { return op(ms, "fetch-wait → missing "+Missing+" 0 0").startedEarlier(300) }
	stored := op(110, "fill 11 "+first+" 50 → 1")
	fetched := func(ms int, state, value string) *Op { return op(ms, "fetch → "+state+" "+value+" 0 9") }
	checkRules(t, []ruleCase{
		{name: "built and served", ops: []*Op{lease(100), stored, fetched(120, "fresh", first), op(130, "get → "+first)}},
		{name: "an expired value reappears", ops: []*Op{lease(100), stored, op(120, "get → "+Missing), op(130, "get → "+first)}, want: notLinearizable},
		{name: "stale without grace", ops: []*Op{lease(100), stored, fetched(120, "stale", first)}, want: notLinearizable},
		{name: "stale with grace", ops: []*Op{lease(100), op(110, "fill 11 "+first+" 50 50 → 1"), fetched(120, "stale", first), op(130, "get → "+Missing)}},
		{name: "stale, and fresh again", ops: []*Op{lease(100), op(110, "fill 11 "+first+" 50 50 → 1"), fetched(120, "stale", first),
			fetched(130, "fresh", first)}, want: notLinearizable},
		{name: "filled without the lease", ops: []*Op{lease(100), op(110, "fill 12 "+first+" 50 → 1")}, want: notLinearizable},
		{name: "filled twice", ops: []*Op{lease(100), stored, op(120, "fill 11 "+first+" 50 → 1")}, want: notLinearizable},
		{name: "filled after a DEL of the missing key", ops: []*Op{lease(100), op(104, "invalidate "+second+" → 0"), stored}, want: notLinearizable},
		{name: "filled after a write that was already in flight", ops: []*Op{op(90, "update "+second+" → OK"), fetched(94, "fresh", second),
			op(104, "update {k:1}=3 → OK").startedEarlier(10), op(100, "fetch → fresh "+second+" 11 9"), op(110, "fill 11 {k:1}=3 50 → 1"), op(120, "get → "+Missing)}},
		{name: "an unanswered fill is applied after a later lease", ops: []*Op{lease(100), op(110, "fill 11 "+first+" 50"),
			op(120, "fetch → missing "+Missing+" 12 20000"), fetched(130, "fresh", first)}},
		{name: "an unanswered fill is sent after a later lease", ops: []*Op{lease(100).disconnectedAt(104), op(110, "fetch → missing "+Missing+" 12 20000"),
			op(120, "fill 11 "+first+" 50"), fetched(130, "fresh", first)}, want: notLinearizable},
		{name: "an unanswered fill stores an outdated value", ops: []*Op{lease(100), op(104, "invalidate "+second+" → 0"), op(110, "fill 11 "+first+" 50"),
			op(120, "fetch → missing "+Missing+" 12 20000"), fetched(130, "fresh", first)}, want: "was invalidated by"},
		{name: "a fill is rejected after a DEL", ops: []*Op{lease(100), op(104, "invalidate "+second+" → 0"), op(110, "fill 11 "+first+" 50 → 0"),
			fetched(120, "missing", Missing)}},
		{name: "outdated", ops: []*Op{lease(100), op(104, "invalidate "+second+" → 0"), stored, fetched(120, "fresh", first)}, want: "was invalidated by"},
		{name: "outdated by a SET", ops: []*Op{lease(100), op(104, "update "+second+" → OK"), stored, fetched(120, "fresh", first)}, want: "was invalidated by"},
		{name: "outdated, but the DEL has an unknown outcome", ops: []*Op{lease(100), stored, op(114, "invalidate "+second+" →"), fetched(120, "fresh", first)}},
		{name: "a value that was never written", ops: []*Op{fetched(120, "fresh", "{k:1}=9")}, want: "no client wrote this value"},

		{name: "two builders", ops: []*Op{lease(100), op(110, "fetch → missing "+Missing+" 12 20000")}, want: "two clients hold the lease"},
		{name: "two builders while a node is down", ops: []*Op{lease(100), op(110, "fetch → missing "+Missing+" 12 20000")}, events: nodeDown},
		{name: "a second builder after a reload", ops: []*Op{lease(100), op(110, "fetch → missing "+Missing+" 12 20000")},
			events: []Event{{From: 104 * time.Millisecond, To: 105 * time.Millisecond, Impact: EndsLeases}}},
		{name: "a second builder after an invalidation", ops: []*Op{lease(100), op(104, "invalidate "+second+" → 0"), op(110, "fetch → missing "+Missing+" 12 20000")}},
		{name: "a second builder after the first disconnects", ops: []*Op{lease(100).disconnectedAt(105), op(110, "fetch → missing "+Missing+" 12 20000")}},

		{name: "all wait for a live builder", ops: []*Op{lease(100), timeout(500), timeout(900), timeout(1300)}},
		{name: "all wait for a disconnected builder", ops: []*Op{lease(100).disconnectedAt(105), timeout(500), timeout(900), timeout(1300)}, want: "timed out with no holder"},
		{name: "all wait for a builder that gave up", ops: []*Op{lease(100), op(110, "give-up 11 → 1"), timeout(500), timeout(900), timeout(1300)}, want: "timed out with no holder"},
		{name: "a disconnected builder is replaced", ops: []*Op{lease(100).disconnectedAt(105), timeout(500), timeout(900), op(1000, "fetch-wait → missing "+Missing+" 12 20000").disconnectedAt(1005), timeout(1400)}},
		{name: "all wait for a disconnected builder while a node is down", ops: []*Op{lease(100).disconnectedAt(105), timeout(500), timeout(900), timeout(1300)}, events: nodeDown},
	})
}

func TestLimitRules(t *testing.T) {
	// The key's last digit selects its limits.
	op := func(key string, ms int, text string) *Op {
		o := opAt(ms, RateLimit, text)
		o.Key = key
		o.In = append(o.In, limitArgsFor(key)...)
		return o
	}
	window, bucket := "{k:0}", "{k:1}"
	if limitArgsFor(window)[0] != "WINDOW" || limitArgsFor(bucket)[0] != "BUCKET" {
		t.Fatal(limitArgsFor(window), limitArgsFor(bucket))
	}
	many := func(key string, n, from, every int, more ...*Op) (ops []*Op) {
		for i := range n {
			ops = append(ops, op(key, from+every*i, "limit 1 → 1 0 0 0 1"))
		}
		return append(ops, more...)
	}
	clock := []Event{{To: time.Minute, Description: clockFaultPrefix + "n1"}}
	checkRules(t, []ruleCase{
		{name: "a full window", ops: many(window, 5, 100, 10, op(window, 160, "limit 1 → 0 0 0 0 1"), op(window, 460, "limit 1 → 1 0 0 0 1"))},
		{name: "a window is exceeded", ops: many(window, 6, 100, 10), want: "tokens were admitted"},
		{name: "a window is exceeded during a clock fault", ops: many(window, 6, 100, 10), events: clock},
		{name: "a window is exceeded across a period boundary", ops: many(window, 6, 250, 20), want: "tokens were admitted"},
		{name: "a window rejects too early", ops: many(window, 4, 100, 10, op(window, 160, "limit 1 → 0 0 0 0 1")), want: "despite free capacity"},
		{name: "a lost reply explains a rejection", ops: many(window, 4, 100, 10, op(window, 150, "limit 1 →"), op(window, 160, "limit 1 → 0 0 0 0 1"))},
		{name: "a lost reply does not excuse an excess", ops: many(window, 5, 100, 10, op(window, 150, "limit 1 →"), op(window, 160, "limit 1 → 1 0 0 0 1")), want: "tokens were admitted"},
		{name: "a window never frees capacity", ops: many(window, 5, 100, 10, op(window, 600, "limit 1 → 0 0 0 0 1")), want: "despite free capacity"},
		{name: "a bucket refills", ops: many(bucket, 4, 100, 1, many(bucket, 4, 160, 50, op(bucket, 312, "limit 1 → 0 0 0 0 1"))...)},
		{name: "a bucket is exceeded", ops: many(bucket, 8, 100, 10), want: "tokens were admitted"},
		{name: "a bucket rejects too early", ops: many(bucket, 2, 100, 10, op(bucket, 120, "limit 1 → 0 0 0 0 1")), want: "despite free capacity"},
	})
}

// brokenConn replies to an ECHO and a CACHE.FETCH, and fails before the next reply.
type brokenConn struct{}

func (brokenConn) Do(_ time.Duration, commands ...[]string) ([]nodes.Reply, error) {
	return []nodes.Reply{bulkReply(commands[0][1]), arrayReply(statusReply(stateMissing), nilReply(), intReply(7), intReply(0))}, errLost
}

func (brokenConn) Close() error { return nil }

// The client must record the end of a lease even if the connection breaks right after the reply that granted it. Otherwise the
// checker would count the next builder as a second one.
func TestLeaseEndsWithItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{history: New(), conn: brokenConn{}, commandCount: 3} // the fourth command is sent between two ECHOs
		time.Sleep(time.Second)
		o := &Op{Kind: Cached, Key: "k", Name: "fetch"}
		if c.run(o); !o.acquired() || o.Disconnected != time.Second {
			t.Errorf("%s: the lease ended at %v, want 1s", o, o.Disconnected)
		}
	})
}
