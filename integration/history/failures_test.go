package history

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Each test in this file targets a failure that has been found in similar systems. The tests that run fault plans rely on the
// checkers, which TestCheckersDetectFlaws tests.

// startCluster starts a cluster with the default election timeout. Every test in this package uses it.
func startCluster(t *testing.T, o nodes.Options) *nodes.Cluster {
	t.Helper()
	o.Binary, o.Failover = larderBinary(), true
	return nodes.Start(t, o)
}

// startThreeNodes marks the test as parallel and starts a three-node cluster.
func startThreeNodes(t *testing.T, directives ...string) *nodes.Cluster {
	t.Helper()
	t.Parallel()
	return startCluster(t, nodes.Options{Count: 3, Directives: directives, Seed: 1})
}

// runSteps runs a workload under the steps and checks it. A step without a start time begins a second after the previous ones end.
// The test is skipped if any of the faults is unavailable.
func runSteps(t *testing.T, c *nodes.Cluster, steps ...Step) {
	t.Helper()
	at := time.Second
	for i := range steps {
		s := &steps[i]
		if s.At == 0 {
			s.At = at
		}
		s.Seed = uint64(i + 1)
		if s.Nodes == nil {
			for n := range c.Nodes {
				s.Nodes = append(s.Nodes, (n+i)%len(c.Nodes))
			}
		}
		at = max(at, s.At+s.Duration+time.Second)
	}
	if err := checkPlan(c, steps, AvailableFaults(c)); errors.Is(err, errNoSuchFault) {
		t.Fatal(err)
	} else if err != nil {
		t.Skip(err)
	}
	name := strings.ReplaceAll(t.Name(), "/", "-")
	runAndCheck(t, &Run{Cluster: c, Seed: 1, Duration: at, Faults: AvailableFaults(c), Steps: steps, Clients: 8}, historyDir(name))
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// awaitLeader waits until a node is the leader, and returns it.
func awaitLeader(t *testing.T, c *nodes.Cluster) *nodes.Node {
	t.Helper()
	for deadline := time.Now().Add(recoveryTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, n := range c.Nodes {
			if n.IsLeader() {
				return n
			}
		}
	}
	t.Fatal("no leader was elected")
	return nil
}

// killLeader kills the leader and returns it.
func killLeader(t *testing.T, c *nodes.Cluster) *nodes.Node {
	t.Helper()
	n := awaitLeader(t, c)
	n.Kill()
	return n
}

// populate writes 2000 keys. It retries if the leader changes.
func populate(t *testing.T, c *nodes.Cluster, prefix string) {
	t.Helper()
	for deadline := time.Now().Add(recoveryTimeout); ; {
		_, err := awaitLeader(t, c).Command("DEBUG", "POPULATE", "2000", prefix, "1000")
		if err == nil {
			return
		}
		if time.Now().After(deadline) || !strings.HasPrefix(err.Error(), "CLUSTERDOWN") && !strings.HasPrefix(err.Error(), "INDETERMINATE") {
			t.Fatal(err)
		}
	}
}

// save takes a checkpoint on each of the nodes.
func save(t *testing.T, chosen []*nodes.Node) {
	t.Helper()
	for _, n := range chosen {
		retryCommand(t, n, "SAVE") // rejected during an automatic checkpoint
	}
}

// A command that a follower forwards is executed at most once, and is not repeated after later failovers.
func TestForwardedCommandsRunAtMostOnce(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	runSteps(t, c, Step{Fault: "isolate-leader", Duration: 2 * time.Second}, Step{Fault: "kill-leader", Duration: time.Second},
		Step{Fault: "pause-leader", Duration: 2 * time.Second})
	removeExpiringKeys(t, c)
	before, err := c.AwaitSameData()
	must(t, err)
	for range 2 {
		n := killLeader(t, c)
		must(t, n.Start(), c.AwaitHealthy())
	}
	after, err := c.AwaitSameData()
	must(t, err)
	if after != before {
		t.Error("the data changed after the last client disconnected")
	}
}

// removeExpiringKeys deletes the expiring registers and waits until expired keys are removed, so that the data no longer changes
// without writes.
func removeExpiringKeys(t *testing.T, c *nodes.Cluster) {
	t.Helper()
	n := awaitLeader(t, c)
	for _, key := range retryCommand(t, n, "KEYS", "*"+string(Expiring)+"*").Elements {
		retryCommand(t, n, "DEL", key.Text)
	}
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(10 * time.Millisecond) {
		listed, counted := len(retryCommand(t, n, "KEYS", "*").Elements), retryCommand(t, n, "DBSIZE").Text
		if strconv.Itoa(listed) == counted {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("DBSIZE is %s, but KEYS lists %d: expired keys are not removed", counted, listed)
		}
	}
}

// Acknowledged writes survive consecutive failovers.
func TestFailoverKeepsState(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	killing := Step{Fault: "kill-leader", Duration: 1500 * time.Millisecond}
	runSteps(t, c, killing, killing, killing, killing)
}

// A node that restarts or resumes does not serve stale data.
func TestReadsAfterRestartAndPause(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	runSteps(t, c, Step{Fault: "pause-leader", Duration: 3 * time.Second}, Step{Fault: "kill", Duration: time.Second},
		Step{Fault: "pause-leader", Duration: 2 * time.Second}, Step{Fault: "restart", Duration: 500 * time.Millisecond})
}

// A leader that is deposed during a commit replies with the true outcome or with INDETERMINATE.
func TestRejectedWritesAreNotApplied(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	cut := Step{Fault: "isolate-leader", Duration: 800 * time.Millisecond}
	runSteps(t, c, cut, cut, Step{Fault: "one-way-leader", Duration: time.Second}, cut, Step{Fault: "one-way-leader", Duration: time.Second})
}

// The history stays linearizable under overlapping one-way partitions, a paused leader and clock skew.
func TestSplitBrain(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	runSteps(t, c,
		Step{At: 1000 * time.Millisecond, Duration: 3 * time.Second, Fault: "one-way-leader"},
		Step{At: 1500 * time.Millisecond, Duration: 2 * time.Second, Fault: "pause-leader"},
		Step{At: 1600 * time.Millisecond, Duration: 3 * time.Second, Fault: "clock"},
		Step{At: 2500 * time.Millisecond, Duration: 3 * time.Second, Fault: "bridge"},
		Step{At: 3000 * time.Millisecond, Duration: 3 * time.Second, Fault: "one-way"},
		Step{At: 7000 * time.Millisecond, Duration: 2 * time.Second, Fault: "isolate-leader"},
		Step{At: 7500 * time.Millisecond, Duration: 2 * time.Second, Fault: "isolate-leader"},
		Step{At: 8000 * time.Millisecond, Duration: 2 * time.Second, Fault: "lossy"})
}

// No write is lost when nodes that checkpoint frequently are killed just after a checkpoint starts.
func TestCrashesAroundCheckpoints(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	crash := Step{Fault: "save-kill", Duration: 300 * time.Millisecond}
	for _, count := range []int{1, 3} {
		t.Run(strconv.Itoa(count)+"-nodes", func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, nodes.Options{Count: count, Seed: 1, Directives: []string{"--checkpoint-log-bytes", "1mb"}})
			runSteps(t, c, crash, crash, crash, crash)
		})
	}
}

// A node that was down until the log was truncated receives a snapshot and the entries after it. It then has the same data as the
// others, also after a crash.
func TestNoGapBetweenSnapshotAndLog(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t, "--checkpoint-log-bytes", "1mb")
	lagging := c.Nodes[2]
	lagging.Kill()
	for i := range 20 {
		populate(t, c, fmt.Sprintf("p%d", i))
	}
	save(t, c.Nodes[:2])
	must(t, lagging.Start(), c.AwaitHealthy())
	populate(t, c, "after")
	want, err := c.AwaitSameData()
	must(t, err)
	lagging.Kill()
	must(t, lagging.Start(), c.AwaitHealthy())
	got, err := c.AwaitSameData()
	must(t, err, c.ExitError())
	if got != want {
		t.Error("the data has changed")
	}
}

// After membership changes, checkpoints, log truncation and a crash of all nodes, the nodes agree on the membership and the data.
func TestMembershipSurvivesCheckpoints(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t, "--checkpoint-log-bytes", "1mb")
	for _, i := range []int{1, 2} {
		populate(t, c, fmt.Sprintf("p%d", i))
		must(t, c.Nodes[i].Wipe(), c.Nodes[i].Start(), c.AwaitHealthy())
		save(t, c.Nodes)
	}
	want, err := c.AwaitSameData()
	must(t, err)
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes {
		must(t, n.Start())
	}
	must(t, c.AwaitHealthy())
	got, err := c.AwaitSameData()
	must(t, err, c.ExitError())
	if got != want {
		t.Error("the data has changed")
	}
}

// A transaction that is interrupted by a failover is applied entirely or not at all, and EXEC ends the connection's MULTI state.
func TestTransactionIsAtomicAcrossFailover(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	for round := range 5 {
		first := killLeader(t, c)
		must(t, first.Start(), c.AwaitHealthy())
		for _, n := range c.Nodes {
			if n.IsLeader() {
				continue
			}
			a, b := fmt.Sprintf("{%d}a%s", round, n.Name()), fmt.Sprintf("{%d}b%s", round, n.Name())
			conn, err := n.Dial(recoveryTimeout)
			must(t, err)
			if _, err := conn.Do(recoveryTimeout, []string{"MULTI"}, []string{"SET", a, "1"}); err != nil {
				t.Fatal(err)
			}
			dead := killLeader(t, c)
			replies, err := conn.Do(recoveryTimeout, []string{"SET", b, "1"}, []string{"EXEC"}, []string{"ECHO", "free"})
			must(t, dead.Start(), c.AwaitHealthy())
			if err == nil && replies[2].Text == "QUEUED" {
				t.Errorf("after EXEC (%v) the connection is still in MULTI", flatten(replies[1]))
			}
			_ = conn.Close()
			values := retryCommand(t, n, "MGET", a, b)
			if values.Elements[0].Nil != values.Elements[1].Nil {
				t.Errorf("partial transaction: %v; EXEC returned %v", flatten(values), replies)
			}
			break
		}
	}
}

// Replies in long pipelines on many connections match their commands while nodes are killed.
func TestRepliesBelongToTheirCommands(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	for _, count := range []int{1, 3} {
		t.Run(strconv.Itoa(count)+"-nodes", func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, nodes.Options{Count: count, Seed: 1})
			stop := make(chan struct{})
			var clients sync.WaitGroup
			for i := range 6 {
				clients.Go(func() { runPipelines(t, c.Nodes[i%count], i, stop) })
			}
			for range 3 {
				time.Sleep(500 * time.Millisecond)
				n := c.Nodes[0]
				if count > 1 {
					n = killLeader(t, c)
				}
				n.Kill()
				must(t, n.Start(), c.AwaitHealthy())
			}
			close(stop)
			clients.Wait()
		})
	}
}

// runPipelines sends pipelines with predictable replies until stop is closed, and checks the replies that arrive.
func runPipelines(t *testing.T, n *nodes.Node, id int, stop <-chan struct{}) {
	for round := 0; ; round++ {
		select {
		case <-stop:
			return
		default:
		}
		conn, err := n.Dial(time.Second)
		if err != nil {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		var commands [][]string
		var want []string
		for i := range 50 {
			token := fmt.Sprintf("%d.%d.%d", id, round, i)
			key := fmt.Sprintf("reply:%d", id)
			commands = append(commands, []string{"ECHO", token}, []string{"GETSET", key, token}, []string{"GET", key})
			want = append(want, token, "", token)
		}
		replies, err := conn.Do(clientTimeout, commands...)
		for i, reply := range replies {
			if reply.IsError() { // later replies are no longer predictable
				break
			}
			if want[i] != "" && reply.Text != want[i] {
				t.Errorf("%v returned %q, want %q", commands[i], reply.Text, want[i])
			}
		}
		_ = conn.Close()
		if err != nil {
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// Of several transactions that read the same watched key, at most one commits. They are sent concurrently, to different nodes if
// there are several.
func TestOverlappingExecs(t *testing.T) {
	for _, count := range []int{1, 3} {
		t.Run(strconv.Itoa(count)+"-nodes", func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, nodes.Options{Count: count, Seed: 1})
			const rivals = 4
			var conns [rivals]*nodes.Conn
			for i := range conns {
				conn, err := c.Nodes[i%count].Dial(recoveryTimeout)
				must(t, err)
				defer conn.Close()
				conns[i] = conn
			}
			won, unknown := 0, 0
			for round := range long.Or(300, 20) {
				w, u := raceTransactions(t, round, conns[:])
				won, unknown = won+w, unknown+u
			}
			reply := retryCommand(t, c.Nodes[0], "GET", "contested")
			if n, _ := strconv.Atoi(reply.Text); won == 0 || n < won || n > won+unknown {
				t.Errorf("%d transactions committed and %d are unknown, but the counter is %s", won, unknown, reply.Text)
			}
		})
	}
}

// retryCommand retries a command until it succeeds. The leader can change at any time, even just because the machine is busy.
func retryCommand(t *testing.T, n *nodes.Node, args ...string) nodes.Reply {
	t.Helper()
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(10 * time.Millisecond) {
		reply, err := n.Command(args...)
		if err == nil {
			return reply
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// raceTransactions has every connection watch and read a key, and then all write it concurrently. It returns how many transactions
// committed, and how many have an unknown outcome because the leader changed. It returns zeros if a read fails.
func raceTransactions(t *testing.T, round int, conns []*nodes.Conn) (won, unknown int) {
	t.Helper()
	var next string
	for _, conn := range conns {
		replies, err := conn.Do(recoveryTimeout, []string{"WATCH", "contested"}, []string{"GET", "contested"})
		must(t, err)
		if replies[0].IsError() || replies[1].IsError() {
			return 0, 0
		}
		next = strconv.FormatInt(parseInt(replies[1].Text)+1, 10)
	}
	var wg sync.WaitGroup
	var committed, indeterminate atomic.Int32
	for _, conn := range conns {
		wg.Go(func() {
			replies, err := conn.Do(recoveryTimeout, []string{"MULTI"}, []string{"SET", "contested", next}, []string{"EXEC"})
			switch {
			case err == nil && strings.HasPrefix(replies[2].Text, "INDETERMINATE"):
				indeterminate.Add(1)
			case err == nil && strings.HasPrefix(replies[2].Text, "CLUSTERDOWN"): // rejected
			case err != nil || replies[2].IsError():
				t.Errorf("%v, %v", err, replies)
			case !replies[2].Nil:
				committed.Add(1)
			}
		})
	}
	wg.Wait()
	if won = int(committed.Load()); won > 1 {
		t.Fatalf("round %d: %d of %d transactions that watched the same key committed", round, won, len(conns))
	}
	return won, int(indeterminate.Load())
}
