package integration

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Freezes a leader with SIGSTOP during writes, until another node has taken over. On resuming, the old leader has requests in its sockets
// and briefly believes that it still leads. It must serve no stale read, and no acknowledged write may be lost.
func TestPausedLeader(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3, Failover: true})
	for round := range 3 {
		old := awaitLeadingNode(t, c, nil)
		key := "round" + strconv.Itoa(round)
		retryCommand(t, old, "SET", key, "before")

		written, writes := make(chan writeResults, 1), make(chan struct{})
		writing, stopWriting := context.WithCancel(t.Context())
		go func() { written <- writeUntilRefused(writing, old, key+"list", writes) }()
		<-writes // some writes are acknowledged, and another may be in flight
		reader, err := old.Dial(time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		old.Pause()
		next := awaitLeadingNode(t, c, old)
		eventually(t, "the new leader accepts a write", func() bool { _, err := next.TryCommand("SET", key, "after"); return err == nil })

		read := make(chan string, 1)
		go func() { // the request waits in the paused process's socket
			replies, err := reader.Do(time.Minute, []string{"GET", key})
			if err != nil {
				read <- "-" + err.Error()
				return
			}
			read <- replies[0].Text
		}()
		old.Resume()
		if got := <-read; got == "before" {
			t.Errorf("round %d: the old leader returned the stale value %q, want \"after\" or an error", round, got)
		}
		_ = reader.Close()
		stopWriting() // the write in flight still gets its reply
		w := <-written
		for _, n := range w.accepted {
			if reply := retryCommand(t, awaitLeadingNode(t, c, nil), "SISMEMBER", key+"list", strconv.Itoa(n)); reply.Text != "1" {
				t.Errorf("round %d: the acknowledged write %d is lost", round, n)
			}
		}
		if w.refused >= 0 && retryCommand(t, awaitLeadingNode(t, c, nil), "SISMEMBER", key+"list", strconv.Itoa(w.refused)).Text != "0" {
			t.Errorf("round %d: the rejected write %d was applied", round, w.refused)
		}
		eventually(t, "the old leader returns the new value", func() bool { reply, err := old.TryCommand("GET", key); return err == nil && reply.Text == "after" })
	}
	if _, err := c.AwaitSameData(); err != nil {
		t.Fatal(c.WithLogs(err))
	}
	if err := c.ExitError(); err != nil {
		t.Fatal(err)
	}
}

// writeResults records the replies that a writer got.
type writeResults struct {
	accepted []int
	refused  int // the write that was definitely rejected, or -1
}

// writeUntilRefused adds numbers to a set over one connection until a write fails or ctx ends. It closes started after 100 writes.
func writeUntilRefused(ctx context.Context, n *nodes.Node, key string, started chan<- struct{}) writeResults {
	o := writeResults{refused: -1}
	signalStarted := sync.OnceFunc(func() { close(started) })
	defer signalStarted()
	conn, err := n.Dial(time.Minute)
	if err != nil {
		return o
	}
	defer conn.Close()
	for i := 0; ctx.Err() == nil; i++ {
		if i == 100 {
			signalStarted()
		}
		replies, err := conn.Do(time.Minute, []string{"SADD", key, strconv.Itoa(i)})
		if err != nil {
			return o
		}
		if replies[0].IsError() {
			if !strings.HasPrefix(replies[0].Text, "INDETERMINATE") {
				o.refused = i
			}
			return o
		}
		o.accepted = append(o.accepted, i)
	}
	return o
}

func retryCommand(t testing.TB, n *nodes.Node, args ...string) (reply nodes.Reply) {
	t.Helper()
	eventually(t, "the command succeeds", func() bool {
		var err error
		reply, err = n.TryCommand(args...)
		return err == nil
	})
	return reply
}

// awaitLeadingNode waits for a leader other than exclude, and returns it.
func awaitLeadingNode(t testing.TB, c *nodes.Cluster, exclude *nodes.Node) (leader *nodes.Node) {
	t.Helper()
	eventually(t, "there is a leader", func() bool {
		for _, n := range c.Nodes {
			if n != exclude && n.IsLeader() {
				leader = n
				return true
			}
		}
		return false
	})
	return leader
}
