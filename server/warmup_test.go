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
	"github.com/larder-db/larder/server/servertest"
)

// TestWhatWasHotIsLoadedAgain behind a start, and whatever the file holds, the server starts and has its data.
func TestWhatWasHotIsLoadedAgain(t *testing.T) {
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
			t.Errorf("%s: %d entries were loaded, not %d", damage, got, want)
		}
		if c.Do("DBSIZE") == ":0\r\n" {
			fill(c, "k", 0, n)
		}
		if got := countPresent(c, "k", 0, n); got != n {
			t.Errorf("%s: %d keys are there", damage, got)
		}
	}
	warm("without a file", nil, 0)
	warm("with the file", nil, n/4)
	warm("with half of it", func(b []byte) []byte { return b[:len(b)/2] }, 0)
	warm("with another byte", func(b []byte) []byte { b[len(b)/2]++; return b }, 0)
	warm("with an empty one", func([]byte) []byte { return []byte{} }, 0)
	warm("with the file once more", nil, n/4)
	warm("without one again", func([]byte) []byte { return nil }, 0)
	if left, err := filepath.Glob(hot + "*"); err != nil || fmt.Sprint(left) != fmt.Sprint([]string{hot}) {
		t.Errorf("what is there: %v, %v", left, err)
	}
}

// TestFailoverFindsWhatIsHotInMemory: the new leader has what was read at the old one, and little else of what was written as long ago.
func TestFailoverFindsWhatIsHotInMemory(t *testing.T) {
	long.Test(t, "writes three times maxmemory to three nodes")
	t.Parallel()
	list := startThree(t, "maxmemory 16mb")
	const some = 1000
	// In one slot: what is dropped is chosen among keys that stand together, and so small a front has few in each.
	setAtLeader(t, list, "{1}hot", some, fillValue)
	setAtLeader(t, list, "{1}other", some, fillValue)
	setAtLeader(t, list, "{1}rest", 25*some, 2*fillValue) // three times maxmemory
	now, second := uint32(time.Now().Unix())+100, uint32(0)
	listed := func(ts *testServer) []byte {
		b, _ := os.ReadFile(filepath.Join(filepath.Dir(ts.path), "hot-1")) // there is none before the first list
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
		for range 2 { // the first list may have been begun before the reads above
			if err := os.Remove(filepath.Join(filepath.Dir(leader.path), "hot-1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			leads = leads && whileItLeads("the leader's list", func() bool {
				sh.Engine.Keys().SetRecencyClock(now + second) // a list is written only after another use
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
		hots, first := missed("{1}hot") // what was loaded in vain for a leader that lost the lead counts too
		others, second := missed("{1}other")
		hot, other = max(hot, hots), other+others
		return first && second
	})
	t.Logf("of %d keys each, %d that were read and %d others had to be loaded", some, hot, other)
	if hot > some/10 || other < some/2 {
		t.Errorf("of %d keys each, %d that were read and %d others had to be loaded", some, hot, other)
	}
}

// atLeader has do work at the server that leads the first shard, again at the next one when do says that it lost the lead, as on a
// busy machine it may. It returns the server at which do got through.
func atLeader(t *testing.T, list []*testServer, do func(*testServer, *servertest.Client) bool) (leader *testServer) {
	t.Helper()
	servertest.Eventually(t, "a leader that keeps the lead", func() bool {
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
	for at := 0; at < n; at += setStep { // each step may take as long as one waits: with the race detector, on a busy machine, all would take longer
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

// getAll gets keys prefix:0 to prefix:n-1 with values of fillValue bytes; false: the server lost the lead meanwhile.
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
