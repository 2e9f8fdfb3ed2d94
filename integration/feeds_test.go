package integration

import (
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// TestFeedsPage runs the Python examples of docs/feeds.md. The Go client's tests run the Go example.
func TestFeedsPage(t *testing.T) {
	t.Parallel()
	runPageExamples(t, "feeds.md", "python", "main.py", redisVLPython(t))
}

// TestFeedSurvivesFailover reads a feed with redis-cli before and after its leader is killed.
func TestFeedSurvivesFailover(t *testing.T) {
	long.Test(t, "kills a leader")
	t.Parallel()
	cli := spawn.Program(t, "redis-cli")
	leader, others := awaitLeader(t, startMembers(t, 3))
	run := func(command string) string {
		out, _ := runTool(cli, append([]string{"-p", strconv.Itoa(others[0].Port)}, strings.Fields(command)...)...)
		return strings.Join(strings.Fields(out), " ")
	}
	want := func(command, suffix string) {
		t.Helper()
		if got := run(command); !strings.HasSuffix(got, suffix) {
			t.Fatalf("%s: got %q, want it to end with %q", command, got, suffix)
		}
	}
	const read = "XREADGROUP GROUP workers w1 COUNT 1 BLOCK 0 STREAMS changes >"
	want("FEED.CREATE changes PREFIX user:", "OK")
	want("XGROUP CREATE changes workers 0", "OK")
	want("MSET user:1 ada user:2 grace", "OK")
	want(read, "seq 1 event set key user:1 type string expires 0 value ada")
	leader.Kill()
	eventually(t, "another node leads", func() bool { return run("GET user:1") == "ada" })
	want("DEL user:1", "1")
	want(read, "seq 2 event set key user:2 type string expires 0 value grace")
	want(read, "seq 3 event del key user:1 type none expires 0")
}
