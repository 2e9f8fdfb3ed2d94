package integration

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// procFile returns a file of the server's directory in /proc.
func procFile(t testing.TB, s *nodes.Server, name string) string {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.Cmd.Process.Pid, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// setMany sends count SETs of 100,000 keys, in pipelines of the given depth.
func setMany(t testing.TB, c *redis.Client, count, depth int, value string) {
	t.Helper()
	pipeline := c.Pipeline()
	for i := range count {
		if pipeline.Set(t.Context(), "key:"+strconv.Itoa(i%100_000), value, 0); pipeline.Len() == depth || i == count-1 {
			if _, err := pipeline.Exec(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Writes ten times maxmemory while the consumer is offline, changes a million keys in one command, and flushes them. The consumer must then
// find every record, and the server must have stayed within its memory bound.
func TestFeedOutgrowsMemory(t *testing.T) {
	long.Test(t, "writes and reads 400 MB")
	const maxmemoryMB, sets, populated = 32, 10 * 32 << 10, 1_000_000
	s := startLarder(t, "--maxmemory", fmt.Sprint(maxmemoryMB, "mb"), "--enable-debug-command", "yes")
	c := redis.NewClient(&redis.Options{Addr: s.Addr(), ReadTimeout: pageTimeout, MaxRetries: -1})
	defer c.Close()
	must := func(args ...any) {
		t.Helper()
		if err := c.Do(t.Context(), args...).Err(); err != nil {
			t.Fatal(args, err)
		}
	}
	must("FEED.CREATE", "changes")
	must("XGROUP", "CREATE", "changes", "workers", "0")
	setMany(t, c, sets, 100, strings.Repeat("v", 1<<10))
	must("DEBUG", "POPULATE", populated, "more")
	must("FLUSHALL")
	for seq := 1; seq <= sets+populated+1; {
		streams, err := c.XReadGroup(t.Context(), &redis.XReadGroupArgs{Group: "workers", Consumer: "w", Streams: []string{"changes", ">"}, Count: 1000, Block: -1, NoAck: true}).Result()
		if err != nil {
			t.Fatalf("at record %d: %v", seq, err)
		}
		for _, m := range streams[0].Messages {
			if m.Values["seq"] != strconv.Itoa(seq) || seq <= sets && m.Values["key"] != "key:"+strconv.Itoa((seq-1)%100_000) {
				t.Fatalf("got the record %.100v, want seq %d with its key", m.Values, seq)
			}
			seq++
		}
	}
	var peakKB int
	_, rest, _ := strings.Cut(procFile(t, s, "status"), "VmHWM:")
	if _, err := fmt.Sscan(rest, &peakKB); err != nil || peakKB>>10 > maxmemoryMB*5/4+100 {
		t.Errorf("the peak resident size is %d MB (%v), want at most %d", peakKB>>10, err, maxmemoryMB*5/4+100)
	}
	t.Logf("peak resident size: %d MB", peakKB>>10)
}

// BenchmarkFeedCPU reports the CPU time of a server per SET of 64 bytes: without a feed, beside a feed that the keys do
// not match, and with one that records them. Each run ends with a checkpoint.
func BenchmarkFeedCPU(b *testing.B) {
	for _, depth := range []int{1, 16, 256} {
		for _, feed := range [][2]string{{"plain", ""}, {"unmatched", "session:"}, {"matching", "key:"}} {
			b.Run(fmt.Sprintf("pipeline=%d/%s", depth, feed[0]), func(b *testing.B) {
				s := startLarder(b, "--appendfsync", "everysec")
				c := newClient(b, s)
				if feed[1] != "" {
					if err := c.Do(b.Context(), "FEED.CREATE", "changes", "PREFIX", feed[1], "MAXLEN", 100_000).Err(); err != nil {
						b.Fatal(err)
					}
				}
				before := cpuTicks(b, s)
				setMany(b, c, b.N, depth, strings.Repeat("v", 64))
				if err := c.Save(b.Context()).Err(); err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(cpuTicks(b, s)-before)*1e7/float64(b.N), "server-ns/op")
				s.Kill()
			})
		}
	}
}

// cpuTicks returns the user and system time of the server in hundredths of a second.
func cpuTicks(t testing.TB, s *nodes.Server) int {
	_, rest, _ := strings.Cut(procFile(t, s, "stat"), ") ")
	var user, system int
	if _, err := fmt.Sscan(strings.Join(strings.Fields(rest)[11:13], " "), &user, &system); err != nil {
		t.Fatal(err)
	}
	return user + system
}
