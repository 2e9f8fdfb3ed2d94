package server

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestHotKeysAreReloadedAfterRestart checks that a restart loads the keys in the hot key file into memory, and that a missing, empty or
// damaged file affects neither startup nor the data.
func TestHotKeysAreReloadedAfterRestart(t *testing.T) {
	long.Costly(t, "starts a server seven times")
	dir := t.TempDir()
	hot := filepath.Join(dir, "hot-1")
	const n = 2000
	warm := func(damage string, change func([]byte) []byte, want int64) {
		t.Helper()
		if change != nil {
			b, err := os.ReadFile(hot)
			if err != nil {
				t.Fatal(err)
			}
			if b = change(b); b == nil {
				err = os.Remove(hot)
			} else {
				err = os.WriteFile(hot, b, 0o644)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		ts := start(t, "dir "+dir)
		defer ts.end(true)
		c := ts.dial()
		servertest.Eventually(t, "the end of the warm-up, "+damage, func() bool { return infoOf(c, "warmup_in_progress") == 0 })
		if got := infoOf(c, "warmup_entries_loaded"); got != want {
			t.Errorf("%s: %d entries were loaded, want %d", damage, got, want)
		}
		if c.Do("DBSIZE") == ":0\r\n" {
			fill(c, "k", 0, n)
		}
		if got := countPresent(c, "k", 0, n); got != n {
			t.Errorf("%s: %d keys exist", damage, got)
		}
	}
	warm("without a file", nil, 0)
	warm("with the file", nil, n/4)
	warm("with a truncated file", func(b []byte) []byte { return b[:len(b)/2] }, 0)
	warm("with a corrupted byte", func(b []byte) []byte { b[len(b)/2]++; return b }, 0)
	warm("with an empty file", func([]byte) []byte { return []byte{} }, 0)
	warm("with the file once more", nil, n/4)
	warm("without one again", func([]byte) []byte { return nil }, 0)
	if left, err := filepath.Glob(hot + "*"); err != nil || fmt.Sprint(left) != fmt.Sprint([]string{hot}) {
		t.Errorf("the hot key files are %v, %v", left, err)
	}
}

// TestNewLeaderHasHotKeysInMemory checks that after a failover, the new leader has the keys in memory that were read on the old one, and
// few of the unread keys of the same age.
func TestNewLeaderHasHotKeysInMemory(t *testing.T) {
	long.Test(t, "writes three times maxmemory to three nodes")
	t.Parallel()
	list := startThree(t, "maxmemory 16mb")
	const some = 1000
	// All keys share a slot, because the front chooses the keys to drop among neighbors, and a small front has few per slot.
	setAtLeader(t, list, "{1}hot", some, fillValue)
	setAtLeader(t, list, "{1}other", some, fillValue)
	setAtLeader(t, list, "{1}rest", 25*some, 2*fillValue) // three times maxmemory
	now, second := uint32(time.Now().Unix())+100, uint32(0)
	listed := func(ts *testServer) []byte {
		b, _ := os.ReadFile(filepath.Join(filepath.Dir(ts.path), "hot-1")) // the file does not exist before the first list
		return b
	}
	leader := atLeader(t, list, func(leader *testServer, c *servertest.Client) bool {
		sh := leader.host.Node.Shard(1)
		for range 5 {
			sh.Engine.Keys().SetRecencyClock(now + second)
			second++
			if !getAll(c, "{1}hot", some) {
				return false
			}
		}
		whileItLeads := func(what string, ok func() bool) bool {
			servertest.Eventually(t, what, func() bool { return ok() || !sh.Group.CanRead() })
			return sh.Group.CanRead()
		}
		leads := true
		for range 2 { // the first list may have been started before the reads above
			if err := os.Remove(filepath.Join(filepath.Dir(leader.path), "hot-1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			leads = leads && whileItLeads("the leader's list", func() bool {
				sh.Engine.Keys().SetRecencyClock(now + second) // a list is written only after another access
				second++
				if getAll(c, "{1}hot", 1) {
					leader.host.Node.NoteHot()
				}
				return len(listed(leader)) > 0
			})
		}
		for _, ts := range list {
			leads = leads && whileItLeads("the same list at every node", func() bool {
				if ts != leader {
					ts.host.Node.NoteHot()
				}
				return bytes.Equal(listed(ts), listed(leader))
			})
		}
		return leads
	})
	leader.end(false)
	list = slices.DeleteFunc(list, func(ts *testServer) bool { return ts == leader })
	var hot, other int64
	atLeader(t, list, func(_ *testServer, c *servertest.Client) bool {
		missed := func(prefix string) (int64, bool) {
			was := infoOf(c, "front_misses")
			ok := getAll(c, prefix, some)
			return infoOf(c, "front_misses") - was, ok
		}
		hots, first := missed("{1}hot") // also counts loads on a leader that then lost its leadership
		others, second := missed("{1}other")
		hot, other = max(hot, hots), other+others
		return first && second
	})
	t.Logf("of %d keys each, %d that were read and %d others had to be loaded", some, hot, other)
	if hot > some/10 || other < some/2 {
		t.Errorf("of %d keys each, %d that were read and %d others had to be loaded", some, hot, other)
	}
}

// atLeader calls do on the leader of the first shard, and retries while do reports lost leadership, which can happen on a busy machine.
// It returns the server on which do succeeded.
func atLeader(t *testing.T, list []*testServer, do func(*testServer, *servertest.Client) bool) (leader *testServer) {
	t.Helper()
	servertest.Eventually(t, "a stable leader", func() bool {
		for _, ts := range list {
			if sh := ts.host.Node.Shard(1); sh != nil && sh.Group.CanRead() && do(ts, ts.dial()) {
				leader = ts
				return true
			}
		}
		return false
	})
	return leader
}

// setAtLeader sets keys prefix:0 to prefix:n-1 to values of size bytes.
func setAtLeader(t *testing.T, list []*testServer, prefix string, n, size int) {
	t.Helper()
	for at := 0; at < n; at += setStep { // each step has its own timeout, which all together could exceed under the race detector
		setSome(t, list, prefix, at, min(at+setStep, n), size)
	}
}

const setStep = 2000

func setSome(t *testing.T, list []*testServer, prefix string, at, n, size int) {
	t.Helper()
	value := strings.Repeat("v", size)
	atLeader(t, list, func(_ *testServer, c *servertest.Client) bool {
		for at < n {
			next, kept := min(at+64, n), true
			var b strings.Builder
			for i := at; i < next; i++ {
				b.WriteString(servertest.Encode("SET", fmt.Sprintf("%s:%d", prefix, i), value))
			}
			c.Send(b.String())
			for range next - at {
				if got := c.Reply(); !leads(got) {
					kept = false
				} else if got != "+OK\r\n" {
					t.Fatalf("SET: %q", got)
				}
			}
			if !kept {
				return false
			}
			at = next
		}
		return true
	})
}

// getAll reads the keys prefix:0 to prefix:n-1, whose values have fillValue bytes. It returns false if the server lost its leadership.
func getAll(c *servertest.Client, prefix string, n int) bool {
	c.T.Helper()
	value := servertest.Bulk(strings.Repeat("v", fillValue))
	for i := range n {
		if got := c.Do("GET", fmt.Sprintf("%s:%d", prefix, i)); !leads(got) {
			return false
		} else if got != value {
			c.T.Fatalf("GET %s:%d: %q", prefix, i, got)
		}
	}
	return true
}
