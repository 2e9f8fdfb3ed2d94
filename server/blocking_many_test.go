package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestBlockingMovesOfSeveralElements checks that BLMOVEM and BZMOVE are served by any command that adds enough elements. A BLMOVEM
// EXACTLY that needs more does not hold up other blocked clients.
func TestBlockingMovesOfSeveralElements(t *testing.T) {
	t.Parallel()
	ts := start(t)
	do := ts.dial()
	array := func(elements ...string) string {
		return servertest.Line(strings.Join(elements, " "))
	}
	for _, c := range []struct{ blocked, first, last, want, check, left string }{
		{"BLMOVEM s d LEFT RIGHT 0 EXACTLY 3 BULK", "RPUSH s 1 2", "RPUSH s 3 4", array("1", "2", "3"), "LRANGE s 0 -1", array("4")},
		{"BLMOVEM s d LEFT LEFT 0 EXACTLY 3 OBO", "RPUSH s 1 2", "LINSERT s BEFORE 2 x", array("2", "x", "1"), "LRANGE d 0 -1", array("2", "x", "1")},
		{"BLMOVEM s d RIGHT LEFT 0 EXACTLY 2 BULK", "RPUSH s 1", "EVAL return(redis.call('RPUSH',KEYS[1],2)) 1 s", array("1", "2"), "EXISTS s", ":0\r\n"},
		{"BLMOVEM s d LEFT RIGHT 0 COUNT 5 BULK", "RPUSH other 1 2", "LMOVEM other s LEFT RIGHT COUNT 2 BULK", array("1", "2"), "LRANGE d 0 -1", array("1", "2")},
		{"BZMOVE s d MAX 0 COUNT 2", "ZADD d 9 x", "ZADD s 1 a 2 b 3 c", "*2\r\n*2\r\n$1\r\nc\r\n$1\r\n3\r\n*2\r\n$1\r\nb\r\n$1\r\n2\r\n", "ZRANGE d 0 -1", array("b", "c", "x")},
		{"BLMOVEM s d LEFT RIGHT 0.02 EXACTLY 2 BULK", "RPUSH s 1", "PING", "*-1\r\n", "LRANGE s 0 -1", array("1")},
	} {
		do.Must("FLUSHALL", "+OK\r\n")
		blocked := ts.dial()
		blocked.Send(servertest.Pipeline(c.blocked))
		if !strings.Contains(c.blocked, "0.02") {
			ts.waitsFor("keys", 1)
		}
		do.Do(strings.Fields(c.first)...)
		if !strings.HasPrefix(c.want, "*-1") {
			ts.waitsFor("keys", 1)
		}
		do.Do(strings.Fields(c.last)...)
		if got := blocked.Reply(); got != c.want {
			t.Errorf("%s, after %s: %q, want %q", c.blocked, c.last, got, c.want)
		}
		do.Must(c.check, c.left)
	}
	do.Must("DEL s d", ":1\r\n")
	many, few := ts.dial(), ts.dial()
	many.Send(servertest.Pipeline("BLMOVEM s d LEFT RIGHT 0 EXACTLY 3 BULK"))
	ts.waitsFor("keys", 1)
	few.Send(servertest.Pipeline("BLPOP s 0"))
	ts.waitsFor("keys", 2)
	do.Must("RPUSH s 1", ":1\r\n")
	if got := few.Reply(); got != array("s", "1") {
		t.Errorf("%q", got)
	}
	do.Must("RPUSH s 2 3 4", ":3\r\n")
	if got := many.Reply(); got != array("2", "3", "4") {
		t.Errorf("%q", got)
	}
}

// TestBlockedClaimWakesUp checks that XREADGROUP with BLOCK and CLAIM returns when a pending message becomes idle long enough, is
// released by XNACK, or a new one arrives.
func TestBlockedClaimWakesUp(t *testing.T) {
	t.Parallel()
	ts := start(t)
	do := ts.dial()
	do.Must("XGROUP CREATE s g 0 MKSTREAM", "+OK\r\n")
	do.Must("XADD s 1-0 n 1", "$3\r\n1-0\r\n")
	for _, c := range []struct{ claim, then string }{
		{"CLAIM 50", "PING"},                                // the message was already pending
		{"CLAIM 1000000", "XNACK s g FAIL IDS 1 1-0"},       // the message is released during the wait
		{"CLAIM 1000000 COUNT 5", "XADD s 2-0 n 2"},         // a new message arrives
		{"CLAIM 30 MAXCOUNT 1", "PING"},                     // only one may be claimed
		{"CLAIM 1000000", "XNACK s g SILENT IDS 1 1-0"},     // released silently
		{"NOACK CLAIM 1000000", "XNACK s g FAIL IDS 1 1-0"}, // claimed with NOACK
	} {
		do.Do(strings.Fields("XREADGROUP GROUP g other STREAMS s >")...)
		waiter := ts.dial()
		waiter.Send(servertest.Pipeline("XREADGROUP GROUP g me BLOCK 0 " + c.claim + " STREAMS s >"))
		if c.then != "PING" {
			ts.waitsFor("keys", 1)
		}
		do.Do(strings.Fields(c.then)...)
		id := "1-0"
		if strings.HasPrefix(c.then, "XADD") {
			id = "2-0"
		}
		if got := waiter.Reply(); !strings.HasPrefix(got, "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*4\r\n$3\r\n"+id+"\r\n") {
			t.Errorf("%s, then %s: %q", c.claim, c.then, got)
		}
	}
	waiter := ts.dial()
	if got := waiter.Do(strings.Fields("XREADGROUP GROUP g me BLOCK 60 CLAIM 1000000 STREAMS s >")...); got != "*-1\r\n" {
		t.Errorf("%q", got)
	}
}
