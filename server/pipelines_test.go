package server

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// The replies behind a long read wait for its worker. The messages among them keep their order, whichever command publishes them.
func TestMessagesBehindALongReadKeepTheirOrder(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, subscriber := ts.dial(), ts.dial()
	subscriber.Do("SUBSCRIBE", "news")
	const script = "EVAL return(redis.call('PUBLISH','news',ARGV[1])+redis.call('DEL','s')) 0 "
	c.Must(script+"0", ":1\r\n") // the first call of a script stops its pipeline
	c.Must("SET s 1", "+OK\r\n")
	c.Must(script+"0", ":2\r\n")
	c.Send(servertest.Pipeline(strings.Join([]string{
		"SET a text", "LCS a a", "PUBLISH news 1", script + "2", "MULTI", "INCR n", "PUBLISH news 3", "GET n", "EXEC", "PUBLISH news 4",
		"MULTI", "PUBLISH news 5", "EXEC", "MULTI", "GET n", "PUBLISH news 6", "EXEC", "INCR n",
	}, "\n")))
	const ok, queued, one, two = "+OK\r\n", "+QUEUED\r\n", ":1\r\n", ":2\r\n"
	for _, want := range []string{
		ok, servertest.Bulk("text"), one, one,
		ok, queued, queued, queued, "*3\r\n" + one + one + servertest.Bulk("1"), one,
		ok, queued, "*1\r\n" + one,
		ok, queued, queued, "*2\r\n" + servertest.Bulk("1") + one, two,
	} {
		c.Want(want)
	}
	for _, text := range []int{0, 0, 1, 2, 3, 4, 5, 6} {
		subscriber.Want(fmt.Sprintf("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n%d\r\n", text))
	}
}

// A committed transaction publishes its messages even if its client disconnects while an earlier read is running.
func TestMessagesBehindALongReadOutliveTheirClient(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, subscriber := ts.dial(), ts.dial()
	subscriber.Do("SUBSCRIBE", "news")
	c.Do("SET", "long", strings.Repeat("a", 4000))
	c.Send(servertest.Pipeline("INCR n\nLCS long long LEN\nMULTI\nINCR n\nPUBLISH news text\nEXEC"))
	c.Want(":1\r\n")
	_ = c.Close() // with replies unread
	subscriber.Want("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$4\r\ntext\r\n")
}

// Cold reads between writes delay neither those writes nor other clients.
func TestColdReadsBetweenWritesDoNotStopApply(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	cs := startColdServer(t)
	c, other := cs.dial(), cs.dial()
	keys := cs.coldKeys(2)
	c.Must("SET n 0", "+OK\r\n")
	cs.disk.Lock()
	resume := sync.OnceFunc(cs.disk.Unlock)
	defer resume()
	c.Send(servertest.Pipeline("INCR n\nGET " + keys[0] + "\nINCR n\nMGET n " + keys[1] + "\nINCR n"))
	servertest.Eventually(t, "the writes are applied", func() bool { return other.Do("GET", "n") == servertest.Bulk("3") })
	other.Must("INCR n", ":4\r\n")
	resume()
	for _, want := range []string{
		":1\r\n", servertest.Bulk(coldValue(keys[0])), ":2\r\n", "*2\r\n" + servertest.Bulk("2") + servertest.Bulk(coldValue(keys[1])), ":3\r\n",
	} {
		c.Want(want)
	}
}

// The same holds for reads that name no keys or need a lease. They do not see the writes behind them.
func TestColdListingsScriptsAndFetchesDoNotStopApply(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	cs := startColdServer(t)
	c, other := cs.dial(), cs.dial()
	const script = "EVAL_RO return(redis.call('GET',ARGV[1])) 0 "
	c.Send(servertest.Pipeline("MSET n 0 mine 1\n" + script + "n")) // the first call of a script stops its pipeline
	c.Want("+OK\r\n")
	c.Want(servertest.Bulk("0"))
	keys := cs.coldKeys(2)
	cs.disk.Lock()
	resume := sync.OnceFunc(cs.disk.Unlock)
	defer resume()
	c.Send(servertest.Pipeline(strings.Join([]string{
		"INCR n", "SCAN 0 COUNT 10000 MATCH mine", "RANDOMKEY", script + keys[0], "CACHE.FETCH " + keys[1], "DEL mine", "INCR n",
	}, "\n")))
	servertest.Eventually(t, "the writes are applied", func() bool { return other.Do("GET", "n") == servertest.Bulk("2") })
	resume()
	c.Want(":1\r\n")
	c.Want("*2\r\n" + servertest.Bulk("0") + "*1\r\n" + servertest.Bulk("mine"))
	if got := c.Reply(); got[0] != '$' || got == "$-1\r\n" {
		t.Errorf("RANDOMKEY returned %q, want a key", got)
	}
	c.Want(servertest.Bulk(coldValue(keys[0])))
	if got, want := c.Reply(), "*4\r\n+fresh\r\n"+servertest.Bulk(coldValue(keys[1]))+":0\r\n"; !strings.HasPrefix(got, want) {
		t.Errorf("CACHE.FETCH returned %.40q, want a hit", got)
	}
	c.Want(":1\r\n")
	c.Want(":2\r\n")
}
