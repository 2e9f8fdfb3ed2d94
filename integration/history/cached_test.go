package history

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// at is an operation that took 2 ms, from a time in milliseconds. What it was asked stands before the arrow, what it was answered behind it.
func at(ms int, kind Kind, text string) *Op {
	asked, answer, _ := strings.Cut(text, "→")
	words := strings.Fields(asked)
	o := &Op{Kind: kind, Key: "{k:1}", Name: words[0], In: words[1:], Out: strings.Fields(answer), Outcome: OK,
		Call: time.Duration(ms) * time.Millisecond, Return: time.Duration(ms+2) * time.Millisecond}
	if answer == "" {
		o.Outcome = Unknown
	}
	return o
}

// long has the operation begin so many milliseconds earlier.
func (o *Op) long(ms int) *Op {
	o.Call -= time.Duration(ms) * time.Millisecond
	return o
}

func (o *Op) gone(ms int) *Op {
	o.Disconnected = time.Duration(ms) * time.Millisecond
	return o
}

// verdict checks operations during which one node led, but for the faults.
func verdict(ops []*Op, events ...Event) string {
	h := New()
	for _, o := range ops {
		h.Add(o)
	}
	for _, e := range events {
		h.AddEvent(e)
	}
	h.addTerm(term{number: 1})
	h.addTerm(term{begun: time.Hour, ended: time.Hour, number: 1})
	return strings.Join(h.Check().Violations, "\n")
}

type ruleCase struct {
	name   string
	ops    []*Op
	events []Event
	want   string // part of what is found; "": nothing is
}

const noOrder = "no order explains"

func checkRules(t *testing.T, cases []ruleCase) {
	t.Helper()
	for _, c := range cases {
		if got := verdict(c.ops, c.events...); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

var broken = []Event{{To: time.Minute, Description: "kill n1"}}

func TestLockRules(t *testing.T) {
	lock := func(ms int, text string) *Op { return at(ms, Lock, text) }
	a := lock(100, "lock a 1000 → 7 1000 a")
	checkRules(t, []ruleCase{
		{name: "taken, renewed, given back, and taken", ops: []*Op{a, lock(200, "lock a 1000 → 7 1000 a"), lock(210, "lock b 50 → 0 990 a"),
			lock(300, "unlock a → 1"), lock(400, "lock b 50 → 8 50 b")}},
		{name: "two have it", ops: []*Op{a, lock(200, "lock b 1000 → 8 1000 b")}, want: noOrder},
		{name: "two have it, one of them perhaps", ops: []*Op{lock(100, "lock a 1000 →"), lock(200, "lock b 1000 → 8 1000 b")}},
		{name: "it ends too early", ops: []*Op{a, lock(900, "lock b 50 → 8 50 b")}, want: noOrder},
		{name: "its holder has gone", ops: []*Op{a, lock(1200, "lock b 50 → 8 50 b")}},
		{name: "its holder has gone, and still has it", ops: []*Op{a, lock(1300, "lock b 50 → 0 10 a")}, want: noOrder},
		{name: "a renewed lock ends by its old time", ops: []*Op{a, lock(900, "lock a 1000 → 7 1000 a"), lock(1300, "lock b 50 → 8 50 b")}, want: noOrder},
		{name: "the old token after another had it", ops: []*Op{a, lock(200, "break → 1"), lock(300, "lock b 1000 → 8 1000 b"),
			lock(400, "unlock b → 1"), lock(500, "lock a 1000 → 7 1000 a")}, want: "tokens go back"},
		{name: "the old token after its time", ops: []*Op{a, lock(1300, "lock a 1000 → 7 1000 a")}, want: noOrder},
		{name: "a new token though nobody else could have it", ops: []*Op{a, lock(200, "lock a 1000 → 8 1000 a")}, want: noOrder},
		{name: "a smaller token", ops: []*Op{a, lock(200, "unlock a → 1"), lock(300, "lock b 1000 → 6 1000 b")}, want: "tokens go back"},
		{name: "one token for two", ops: []*Op{a, lock(200, "unlock a → 1"), lock(300, "lock b 1000 → 7 1000 b")}, want: "the same token"},
		{name: "released by another", ops: []*Op{a, lock(200, "unlock b → 1")}, want: noOrder},
		{name: "free, and refused", ops: []*Op{lock(100, "lock a 50 → 0 0 "+Missing)}, want: noOrder},
		{name: "free at the last moment", ops: []*Op{lock(400, "lock-wait a 50 → 0 0 "+Missing).long(300)}},
	})
	inVain := []*Op{lock(400, "lock-wait a 50 → 0 0 "+Missing).long(300), lock(800, "lock-wait b 50 → 0 0 "+Missing).long(300),
		lock(1200, "lock-wait c 50 → 0 0 "+Missing).long(300)}
	var others []*Op
	for i := range 4 {
		others = append(others, lock(500+20*i, "lock-wait o"+string('0'+rune(i))+" 50 → "+string('1'+rune(i))+" 50 o"+string('0'+rune(i))),
			lock(510+20*i, "unlock o"+string('0'+rune(i))+" → 1"))
	}
	others = append(others, lock(600, "lock y 500 → 9 500 y"))
	late := append([]*Op{lock(650, "lock-wait z 50 → 0 9 y").long(300)}, others...)
	delayed := append([]*Op{lock(1000, "lock-wait z 50 → 0 9 y").long(900)}, others...)
	checkRules(t, []ruleCase{
		{name: "all wait for a free lock", ops: inVain, want: "for what nobody has"},
		{name: "all wait for a free lock while a node is down", ops: inVain, events: broken},
		{name: "later ones are served first", ops: late, want: "who came later were served"},
		{name: "later ones are served first while a node is down", ops: late, events: broken},
		{name: "others are served while the request is on its way", ops: delayed},
	})
}

func TestBuiltRules(t *testing.T) {
	op := func(ms int, text string) *Op { return at(ms, Cached, text) }
	first, second := first("{k:1}"), "{k:1}=2"
	ask := func(ms int) *Op { return op(ms, "fetch → missing "+Missing+" 11 20000") }
	vain := func(ms int) *Op { return op(ms, "fetch-wait → missing "+Missing+" 0 0").long(300) }
	stored := op(110, "fill 11 "+first+" 50 → 1")
	fetched := func(ms int, state, value string) *Op { return op(ms, "fetch → "+state+" "+value+" 0 9") }
	checkRules(t, []ruleCase{
		{name: "built and served", ops: []*Op{ask(100), stored, fetched(120, "fresh", first), op(130, "get → "+first)}},
		{name: "gone, and there again", ops: []*Op{ask(100), stored, op(120, "get → "+Missing), op(130, "get → "+first)}, want: noOrder},
		{name: "stale without grace", ops: []*Op{ask(100), stored, fetched(120, "stale", first)}, want: noOrder},
		{name: "stale with grace", ops: []*Op{ask(100), op(110, "fill 11 "+first+" 50 50 → 1"), fetched(120, "stale", first), op(130, "get → "+Missing)}},
		{name: "stale, and fresh again", ops: []*Op{ask(100), op(110, "fill 11 "+first+" 50 50 → 1"), fetched(120, "stale", first),
			fetched(130, "fresh", first)}, want: noOrder},
		{name: "stored without a right", ops: []*Op{ask(100), op(110, "fill 12 "+first+" 50 → 1")}, want: noOrder},
		{name: "stored twice", ops: []*Op{ask(100), stored, op(120, "fill 11 "+first+" 50 → 1")}, want: noOrder},
		{name: "stored behind a deletion of nothing", ops: []*Op{ask(100), op(104, "invalidate "+second+" → 0"), stored}, want: noOrder},
		{name: "stored behind a write that was on its way already", ops: []*Op{op(90, "update "+second+" → OK"), fetched(94, "fresh", second),
			op(104, "update {k:1}=3 → OK").long(10), op(100, "fetch → fresh "+second+" 11 9"), op(110, "fill 11 {k:1}=3 50 → 1"), op(120, "get → "+Missing)}},
		{name: "stored behind a later right, and never answered", ops: []*Op{ask(100), op(110, "fill 11 "+first+" 50"),
			op(120, "fetch → missing "+Missing+" 12 20000"), fetched(130, "fresh", first)}},
		{name: "sent behind a later right, and never answered", ops: []*Op{ask(100).gone(104), op(110, "fetch → missing "+Missing+" 12 20000"),
			op(120, "fill 11 "+first+" 50"), fetched(130, "fresh", first)}, want: noOrder},
		{name: "outdated, and never answered", ops: []*Op{ask(100), op(104, "invalidate "+second+" → 0"), op(110, "fill 11 "+first+" 50"),
			op(120, "fetch → missing "+Missing+" 12 20000"), fetched(130, "fresh", first)}, want: "that was outdated"},
		{name: "refused behind a deletion", ops: []*Op{ask(100), op(104, "invalidate "+second+" → 0"), op(110, "fill 11 "+first+" 50 → 0"),
			fetched(120, "missing", Missing)}},
		{name: "outdated", ops: []*Op{ask(100), op(104, "invalidate "+second+" → 0"), stored, fetched(120, "fresh", first)}, want: "that was outdated"},
		{name: "outdated by a SET", ops: []*Op{ask(100), op(104, "update "+second+" → OK"), stored, fetched(120, "fresh", first)}, want: "that was outdated"},
		{name: "outdated, but the deletion failed perhaps", ops: []*Op{ask(100), stored, op(114, "invalidate "+second+" →"), fetched(120, "fresh", first)}},
		{name: "out of the air", ops: []*Op{fetched(120, "fresh", "{k:1}=9")}, want: "nobody has written that"},

		{name: "two build", ops: []*Op{ask(100), op(110, "fetch → missing "+Missing+" 12 20000")}, want: "two build"},
		{name: "two build while a node is down", ops: []*Op{ask(100), op(110, "fetch → missing "+Missing+" 12 20000")}, events: broken},
		{name: "two build, one of them in vain", ops: []*Op{ask(100), op(104, "invalidate "+second+" → 0"), op(110, "fetch → missing "+Missing+" 12 20000")}},
		{name: "one builds after the other has died", ops: []*Op{ask(100).gone(105), op(110, "fetch → missing "+Missing+" 12 20000")}},

		{name: "all wait for one who builds", ops: []*Op{ask(100), vain(500), vain(900), vain(1300)}},
		{name: "all wait for the dead", ops: []*Op{ask(100).gone(105), vain(500), vain(900), vain(1300)}, want: "for what nobody has"},
		{name: "all wait for one who has failed", ops: []*Op{ask(100), op(110, "give-up 11 → 1"), vain(500), vain(900), vain(1300)}, want: "for what nobody has"},
		{name: "the dead are noticed", ops: []*Op{ask(100).gone(105), vain(500), vain(900), op(1000, "fetch-wait → missing "+Missing+" 12 20000").gone(1005), vain(1400)}},
		{name: "all wait for the dead while a node is down", ops: []*Op{ask(100).gone(105), vain(500), vain(900), vain(1300)}, events: broken},
	})
}

func TestLimitRules(t *testing.T) {
	// The key's last digit says which limits it has.
	op := func(key string, ms int, text string) *Op {
		o := at(ms, RateLimit, text)
		o.Key = key
		o.In = append(o.In, limitsOf(key)...)
		return o
	}
	window, bucket := "{k:0}", "{k:1}"
	if limitsOf(window)[0] != "WINDOW" || limitsOf(bucket)[0] != "BUCKET" {
		t.Fatal(limitsOf(window), limitsOf(bucket))
	}
	many := func(key string, n, from, every int, more ...*Op) (ops []*Op) {
		for i := range n {
			ops = append(ops, op(key, from+every*i, "limit 1 → 1 0 0 0 1"))
		}
		return append(ops, more...)
	}
	clock := []Event{{To: time.Minute, Description: clockFault + "n1"}}
	checkRules(t, []ruleCase{
		{name: "a full window", ops: many(window, 5, 100, 10, op(window, 160, "limit 1 → 0 0 0 0 1"), op(window, 460, "limit 1 → 1 0 0 0 1"))},
		{name: "more than a window", ops: many(window, 6, 100, 10), want: "were let through"},
		{name: "more than a window while a clock is wrong", ops: many(window, 6, 100, 10), events: clock},
		{name: "more than a window over two of the clock's periods", ops: many(window, 6, 250, 20), want: "were let through"},
		{name: "a window that holds back", ops: many(window, 4, 100, 10, op(window, 160, "limit 1 → 0 0 0 0 1")), want: "enough left"},
		{name: "a window that may hold back, by a lost reply", ops: many(window, 4, 100, 10, op(window, 150, "limit 1 →"), op(window, 160, "limit 1 → 0 0 0 0 1"))},
		{name: "lost replies let no more through", ops: many(window, 5, 100, 10, op(window, 150, "limit 1 →"), op(window, 160, "limit 1 → 1 0 0 0 1")), want: "were let through"},
		{name: "a window that holds back for ever", ops: many(window, 5, 100, 10, op(window, 600, "limit 1 → 0 0 0 0 1")), want: "enough left"},
		{name: "a bucket, and what comes back", ops: many(bucket, 4, 100, 1, many(bucket, 4, 160, 50, op(bucket, 312, "limit 1 → 0 0 0 0 1"))...)},
		{name: "more than a bucket", ops: many(bucket, 8, 100, 10), want: "were let through"},
		{name: "a bucket that holds back", ops: many(bucket, 2, 100, 10, op(bucket, 120, "limit 1 → 0 0 0 0 1")), want: "enough left"},
	})
}

// brokenConn answers an ECHO and a CACHE.FETCH, and breaks before the next reply.
type brokenConn struct{}

func (brokenConn) Do(_ time.Duration, commands ...[]string) ([]nodes.Reply, error) {
	return []nodes.Reply{bulk(commands[0][1]), array(simple(isMissing), none(), number(7), number(0))}, errLost
}

func (brokenConn) Close() error { return nil }

// TestRightEndsWithItsConnection: also if that breaks right after the reply. Otherwise the next builder counts as a second one.
func TestRightEndsWithItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{history: New(), conn: brokenConn{}, tokens: 3} // the fourth command stands between two ECHOs
		time.Sleep(time.Second)
		o := &Op{Kind: Cached, Key: "k", Name: "fetch"}
		if c.run(o); !o.taken() || o.Disconnected != time.Second {
			t.Errorf("%s: the right has ended at %v", o, o.Disconnected)
		}
	})
}
