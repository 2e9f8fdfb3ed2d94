package integration

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// The log's disk stalls under a leader whose process and network are healthy. The leader steps down, and another node takes writes. Writes
// that the old leader had accepted get INDETERMINATE, and later commands go to the new leader.
func TestLeaderDiskStall(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Run("forwarding", func(t *testing.T) {
		t.Parallel()
		old, next, conn := stallLeader(t)
		for _, key := range []string{"there", "here"} {
			reply := retryCommand(t, next, "SET", key, "committed")
			if key == "here" {
				reply = retryCommand(t, old, "SET", key, "committed")
			}
			if reply.Text != "OK" {
				t.Errorf("SET %s returned %+v, want OK", key, reply)
			}
		}
		replies, err := conn.Do(time.Minute, []string{"MGET", "there", "here"})
		if err != nil || len(replies[0].Elements) != 2 || replies[0].Elements[0].Text != "committed" || replies[0].Elements[1].Text != "committed" {
			t.Errorf("MGET after INDETERMINATE on the same connection returned %+v, %v, want both values", replies, err)
		}
	})
	t.Run("redirecting", func(t *testing.T) {
		t.Parallel()
		_, next, conn := stallLeader(t, "--cluster-enabled", "yes")
		if reply := retryCommand(t, next, "SET", "there", "committed"); reply.Text != "OK" {
			t.Errorf("SET on the new leader returned %+v, want OK", reply)
		}
		for _, args := range [][]string{{"SET", "k", "v"}, {"GET", "there"}} {
			eventually(t, "the stalled node redirects", func() bool {
				replies, err := conn.Do(time.Minute, args)
				if err != nil || !replies[0].IsError() {
					t.Fatalf("%v on the stalled node returned %+v, %v, want an error reply", args, replies, err)
				}
				if !strings.HasPrefix(replies[0].Text, "MOVED ") && !strings.HasPrefix(replies[0].Text, "CLUSTERDOWN ") {
					t.Fatalf("%v returned %s, want MOVED or CLUSTERDOWN", args, replies[0].Text)
				}
				return strings.HasPrefix(replies[0].Text, "MOVED ")
			})
		}
	})
}

// stallLeader starts three nodes, and stalls the leader's disk during a write on conn. It returns the old and the new leader. When the test
// ends, the disk resumes, and the replicas must converge.
func stallLeader(t *testing.T, directives ...string) (old, next *nodes.Node, conn *nodes.Conn) {
	t.Helper()
	c := nodes.Start(t, nodes.Options{Binary: larderProgram, Count: 3, Failover: true, Directives: directives})
	for {
		old = awaitLeadingNode(t, c, nil)
		var err error
		if conn, err = old.Dial(time.Minute); err != nil {
			t.Fatal(err)
		}
		replies, err := conn.Do(time.Minute, []string{"DEBUG", "LARDER-DISK", "60000"}, []string{"SET", "uncertain", "x"})
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(replies[1].Text, "INDETERMINATE ") {
			break
		}
		if reply, err := old.Command("DEBUG", "LARDER-DISK", "0"); err != nil {
			t.Fatal(reply, err)
		}
		_ = conn.Close()
		if replies[1].Text != "OK" && !strings.HasPrefix(replies[1].Text, "MOVED ") && !strings.HasPrefix(replies[1].Text, "CLUSTERDOWN ") {
			t.Fatalf("the leader with a stalled disk replied %+v, want INDETERMINATE", replies)
		}
		t.Logf("retrying, because the node was no longer the leader: %s", replies[1].Text)
	}
	next = awaitLeadingNode(t, c, old)
	if out, err := os.ReadFile(old.LogPath); err != nil || !strings.Contains(string(out), "the disk is unresponsive") {
		t.Errorf("the log does not report the unresponsive disk (%v):\n%s", err, out)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		if _, err := old.Command("DEBUG", "LARDER-DISK", "0"); err != nil {
			t.Error(err)
		}
		if _, err := c.AwaitSameData(); err != nil {
			t.Error(c.WithLogs(err))
		}
		if err := c.ExitError(); err != nil {
			t.Error(c.WithLogs(err))
		}
	})
	return old, next, conn
}
