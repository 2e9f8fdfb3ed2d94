package session

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/heapsize"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

const manyEntries = 20_000

func trackedName(i int) string { return fmt.Sprintf("user:profile:%020d", i) }

// newIdleTracking returns a table whose invalidations stay in its queue.
func newIdleTracking(c *config.Config) *Tracking {
	table := newTracking(&Host{Config: c}, 1)
	table.queues[0].list = []invalidation{{id: 1}} // only an empty queue wakes its loop
	table.count.Store(100)
	return table
}

func TestTrackingMemoryMatchesTheHeap(t *testing.T) {
	ts := start(t, "io-threads 1")
	table := newIdleTracking(ts.host.Config)
	track := func(from, to uint64) func() {
		return func() {
			for id := from; id < to; id++ {
				c := &trackingClient{id: id}
				for i := range manyEntries {
					table.trackKey([]byte(trackedName(i)), c)
				}
			}
		}
	}
	heapsize.Check(t, table.keyMemory.Bytes, track(1, 2), track(2, 12), func() {
		for i := range manyEntries {
			table.takeClients(0, []byte(trackedName(i)), 0)
		}
	}, track(1, 2), table.clear)
}

func TestShedKeysAreInvalidated(t *testing.T) {
	t.Parallel()
	const limit = 100 << 10
	table := newIdleTracking(start(t, "io-threads 1").host.Config)
	table.limitMemory(2 * limit)
	for id := range uint64(3) {
		c := &trackingClient{id: 3 - id}
		for i := range 5000 {
			table.trackKey([]byte(trackedName(i)), c)
		}
	}
	if bytes := table.keyMemory.Bytes(); bytes > 2*limit || bytes < limit {
		t.Errorf("the table has %d bytes, want about %d", bytes, 2*limit)
	}
	table.limitMemory(limit)
	if bytes := table.keyMemory.Bytes(); bytes > limit || bytes < limit/2 {
		t.Errorf("the table has %d bytes after its limit was lowered, want about %d", bytes, limit)
	}
	invalidated := map[invalidation]bool{}
	for _, x := range table.queues[0].list {
		invalidated[x] = true
	}
	for id := uint64(1); id <= 3; id++ {
		for i := range 5000 {
			key := trackedName(i)
			if tracked := table.findKey([]byte(key), id, false); tracked == invalidated[invalidation{id: id, key: key}] {
				t.Fatalf("for client %d, key %d is tracked and invalidated: %v, want only one of them", id, i, tracked)
			}
		}
	}
}

func TestPrefixMemoryMatchesTheHeap(t *testing.T) {
	var p prefixTable
	var prefixes []string
	heapsize.Check(t, p.memory.Bytes, func() {
		for i := range manyEntries {
			prefixes = append(prefixes, trackedName(i))
		}
		p.add(prefixes, &trackingClient{id: 1})
	}, func() {
		p.remove(prefixes, 1)
		prefixes = nil
	})
	if p.count.Load() != 0 || len(p.mu.lengths) != 0 {
		t.Errorf("%d prefixes with the lengths %v remain", p.count.Load(), p.mu.lengths)
	}
}

func sourceNumber(i int) (hash, source string) {
	source = fmt.Sprintf("return redis.call('GET', 'user:%d')", i)
	return script.Hash([]byte(source)), source
}

func TestFlushFreesCompiledScripts(t *testing.T) {
	script.FlushCompiled()
	compile := func() {
		for i := range 2000 {
			script.KeptProgram(sourceNumber(i))
		}
	}
	size := func() int64 { return script.CacheTables()[0].Bytes }
	heapsize.Check(t, size, compile, script.FlushCompiled, compile, script.FlushCompiled)
	if size() != 0 {
		t.Errorf("%d bytes of compiled scripts remain", size())
	}
}

func TestFieldsetMemoryMatchesTheHeap(t *testing.T) {
	c := Client{&session{host: &Host{}}}
	heapsize.Check(t, c.s.host.fieldsetMemory.Bytes, func() {
		for i := range 8000 {
			c.Prepare(fmt.Append(nil, "set", i), [][]byte{[]byte("name"), []byte("address")})
		}
	}, func() { c.DiscardFieldsets() })
}

func TestEndedTransactionsLeaveTheAccount(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	queued := nodeSessions(ts.host.loops).queuedBytes
	for _, test := range []struct{ before, queue, end string }{
		{"PING", "SET k v", "EXEC"},
		{"WATCH k", "SET k v", "EXEC"},
		{"PING", "GET k", "EXEC"},
		{"PING", "UNWATCH", "EXEC"},
		{"PING", "SET k v", "DISCARD"},
		{"PING", "SET k v", ""}, // the client disconnects
	} {
		c := ts.dial()
		for _, line := range []string{test.before, "MULTI", test.queue} {
			c.Do(strings.Fields(line)...)
		}
		if queued() == 0 {
			t.Errorf("%+v: the queued command is not counted", test)
		}
		if test.end == "" {
			c.Close()
		} else {
			c.Do(test.end)
		}
		servertest.Eventually(t, fmt.Sprintf("%+v: the account is empty", test), func() bool { return queued() == 0 })
	}
}

func TestTicketMemoryMatchesTheHeap(t *testing.T) {
	var stopped *node.Node // a running server would allocate during the measurement
	t.Run("start", func(t *testing.T) { stopped = start(t, "io-threads 1").host.Node })
	outbox := stopped.Internal().Outbox()
	var q ticketQueue
	heapsize.Check(t, outbox.Bytes, func() {
		for range 5 * manyEntries {
			q.open = append(q.open, &popTicket{Ticket: outbox.Issue()})
		}
	}, func() {
		for _, ticket := range q.open {
			outbox.Cancel(ticket.Ticket)
		}
		q.drop(len(q.open))
	})
}
