package integration

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	movingChannels = 12
	movingItems    = 60
	// maxScanRetries allows for two errors from each of the first three nodes, which may have lost slots to a new master.
	maxScanRetries = 6
	// maxUnfollowed limits the MOVED errors of ioredis 5 in one step: its 12 counters fail for the 13 rounds that fit into the
	// time until a node closes its connection.
	maxUnfollowed = 12 * 13
	// recoveryTimeout is how long an application may take to work again. A client that keeps an outdated map never does.
	recoveryTimeout = 30 * time.Second
)

// Runs an application for each client library through a rolling restart, migrations, and a reshard to a new node. Each sends
// pipelines over all shards, and subscribes to shard channels. It answers these requests, in the protocol of startDriver:
//
//	state   its applicationState
//	reset   the same, and then clears it
//	scan    the keys item:* of all masters
//
// No command may fail while leaders or slots move between running nodes, except for a second with ioredis 5, which does not repeat
// a pipeline that has partly run. A node that stops closes its connections, which clients may report.
func TestClusterClientsSurviveMoves(t *testing.T) {
	long.Test(t, "restarts and reshards a cluster under several client libraries")
	directives := []string{"--cluster-enabled", "yes", "--shards", "3"}
	members := startMembers(t, 3, directives...)
	awaitSpreadLeaders(t, members)
	m := &movingCluster{t: t, members: members}
	for i := range movingItems {
		m.mustDo("SET", fmt.Sprint("item:", i), i)
	}
	m.startApplications()
	m.check("at the start")

	for i, n := range members {
		n.Terminate()
		m.awaitPipelines(fmt.Sprintf("while node %d is down", i))
		for _, a := range m.applications {
			_, _ = a.run("scan") // it may fail, but leaves the client with a list of two masters
			t.Logf("%s: errors when node %d stopped: %v", a.name, i, a.request(t, "reset").Errors)
		}
		n.Start()
		awaitSettled(t, n, 3)
		awaitSpreadLeaders(t, members)
		m.check(fmt.Sprintf("after node %d has returned", i))
	}

	for _, move := range [][2]string{{"1", "2"}, {"2", "1"}} {
		mustClusterCLI(t, members[0], "migrate-slots", "--from", move[0], "--to", move[1], "--slots", "0-4000", "--watch")
		m.check("after a migration to shard " + move[1])
	}

	added := newMember(t, members[0], directives...)
	added.Start()
	m.members = append(m.members, added)
	mustClusterCLI(t, members[0], "reshard", "4", "--watch")
	awaitSettled(t, added, 3)
	awaitSpreadLeaders(t, m.members)
	m.check("after a reshard to a new node")
}

// applicationState is an application's record since its last reset.
type applicationState struct {
	Rounds   int            // consecutive ones without an error
	Errors   map[string]int // of commands
	Messages map[string]int // by text
}

// libraryApplication is a running program that uses one client library.
type libraryApplication struct {
	name     string
	onlyJobs bool // it neither scans nor subscribes
	run      func(words ...string) (string, error)
}

func (a libraryApplication) request(t *testing.T, request string) (state applicationState) {
	t.Helper()
	text, err := a.run(request)
	if err == nil {
		err = json.Unmarshal([]byte(text), &state)
	}
	if err != nil {
		t.Fatalf("%s: %s: %v", a.name, request, err)
	}
	return state
}

// movingCluster is a cluster in cluster mode with its applications.
type movingCluster struct {
	t            *testing.T
	members      []*nodes.Server
	applications []libraryApplication
	published    int // rounds of messages
}

// startApplications starts those whose libraries are installed.
func (m *movingCluster) startApplications() {
	t, addrs := m.t, addrsOf(m.members)
	m.applications = append(m.applications, libraryApplication{name: "go-redis", run: startGoRedisApplication(t, addrs)})
	start := func(name, library string, cmd *exec.Cmd) {
		if _, err := os.Stat(library); err != nil {
			t.Logf("%s IS NOT TESTED: make tools-all installs it, and make test-all sets its location", name)
			return
		}
		cmd.Args = slices.Concat(cmd.Args, []string{name}, addrs)
		m.applications = append(m.applications, libraryApplication{name: name, onlyJobs: name == "BullMQ", run: startDriver(t, name, cmd)})
	}
	for _, x := range []struct{ name, variable, module string }{
		{"ioredis 5", "LARDER_NODE_REDIS", "ioredis5"},
		{"ioredis 6", "LARDER_IOREDIS", "ioredis"},
		{"node-redis", "LARDER_IOREDIS", "redis"},
		{"BullMQ", "LARDER_IOREDIS", "bullmq"},
	} {
		modules := filepath.Join(os.Getenv(x.variable), "node_modules")
		cmd := exec.Command("node", "testdata/moves/clients.js", x.module)
		cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
		start(x.name, filepath.Join(modules, x.module), cmd)
	}
	python := os.Getenv("LARDER_REDIS_PY")
	start("redis-py", python, exec.Command(python, "testdata/moves/clients.py"))
}

// mustDo runs a command through a client with a current map.
func (m *movingCluster) mustDo(args ...any) {
	m.t.Helper()
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(m.members), ReadTimeout: waitTimeout})
	defer c.Close()
	if err := c.Do(m.t.Context(), args...).Err(); err != nil {
		m.t.Fatalf("%v: %v", args, err)
	}
}

// await polls until condition returns no complaints. It reports those that remain after recoveryTimeout, and lets the test continue.
func (m *movingCluster) await(when string, condition func() (complaints []string)) {
	m.t.Helper()
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(200 * time.Millisecond) {
		complaints := condition()
		if len(complaints) == 0 {
			return
		}
		if time.Now().After(deadline) {
			m.t.Errorf("%s:\n%s", when, strings.Join(complaints, "\n"))
			return
		}
	}
}

// awaitPipelines waits until each application has completed further rounds without an error.
func (m *movingCluster) awaitPipelines(when string) {
	m.t.Helper()
	const rounds = 15
	earlier := map[string]int{}
	m.await(when, func() (complaints []string) {
		for _, a := range m.applications {
			state := a.request(m.t, "state")
			if first, known := earlier[a.name]; !known || state.Rounds < first {
				earlier[a.name] = state.Rounds
			}
			if state.Rounds < earlier[a.name]+rounds {
				complaints = append(complaints, fmt.Sprintf("%s makes no progress; its errors: %.200s", a.name, fmt.Sprint(state.Errors)))
			}
		}
		return complaints
	})
}

// awaitMessages waits until each application gets one message on each channel exactly once.
func (m *movingCluster) awaitMessages(when string) {
	m.t.Helper()
	publisher := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrsOf(m.members), ReadTimeout: waitTimeout})
	defer publisher.Close()
	m.await(when, func() (complaints []string) {
		m.published++
		text := func(channel int) string { return fmt.Sprint(m.published, "/", channel) }
		for i := range movingChannels {
			if err := publisher.SPublish(m.t.Context(), fmt.Sprint("channel:", i), text(i)).Err(); err != nil {
				return []string{err.Error()}
			}
		}
		time.Sleep(time.Second) // a duplicate may arrive later than the original
		for _, a := range m.applications {
			messages, counts := a.request(m.t, "state").Messages, make([]int, movingChannels)
			for i := range counts {
				counts[i] = messages[text(i)]
			}
			if !a.onlyJobs && (slices.Min(counts) != 1 || slices.Max(counts) != 1) {
				complaints = append(complaints, fmt.Sprintf("%s has received the message of each channel %v times", a.name, counts))
			}
		}
		return complaints
	})
}

// check verifies that the applications work, and that no command has failed since their last reset.
func (m *movingCluster) check(when string) {
	m.t.Helper()
	m.awaitPipelines(when)
	m.awaitMessages(when)
	for _, a := range m.applications {
		failures := a.request(m.t, "reset").Errors
		// ioredis rejects a queued pipeline itself if its map changes before it is sent.
		maps.DeleteFunc(failures, func(text string, _ int) bool { return strings.Contains(text, "same slots allocation group") })
		unfollowed := 0
		for text, count := range failures {
			if a.name == "ioredis 5" && strings.HasPrefix(text, "MOVED") {
				unfollowed += count
				delete(failures, text)
			}
		}
		if unfollowed > maxUnfollowed {
			m.t.Errorf("%s: %s has reported MOVED %d times, want at most %d", when, a.name, unfollowed, maxUnfollowed)
		}
		if len(failures) > 0 {
			m.t.Errorf("%s: commands of %s have failed: %.300s", when, a.name, fmt.Sprint(failures))
		}
		if a.onlyJobs {
			continue
		}
		var keys []string
		text, err := a.run("scan")
		for i := 0; i < maxScanRetries && err != nil && strings.Contains(err.Error(), "get the list of masters again"); i++ {
			// The second error closes the connection, and a client may use it once more before it notices that.
			if text, err = a.run("scan"); err != nil && strings.Contains(err.Error(), "ECONNRESET") {
				text, err = a.run("scan")
			}
		}
		if err == nil {
			err = json.Unmarshal([]byte(text), &keys)
		}
		if err != nil || len(keys) != movingItems {
			m.t.Errorf("%s: %s has scanned %d keys with error %v, want %d", when, a.name, len(keys), err, movingItems)
		}
	}
}
