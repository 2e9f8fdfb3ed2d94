package integration

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// application is a program that works in rounds, and checks its results when its input ends.
type application struct {
	*nodes.Process
	input io.Closer
}

func startApplication(t *testing.T, cmd *exec.Cmd) application {
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	return application{nodes.StartProcess(t, cmd), input}
}

// awaitRounds waits until the application has completed a few more rounds.
func (a application) awaitRounds(t *testing.T, when string) {
	t.Helper()
	goal := strings.Count(a.Output(), "round\n") + 5
	eventually(t, fmt.Sprintf("%s makes progress %s", a.Cmd, when), func() bool {
		if a.HasExited() {
			t.Fatalf("%s exited %s: %v", a.Cmd, when, a.Err())
		}
		return strings.Count(a.Output(), "round\n") >= goal
	})
}

// finish stops the application, and returns the number with which its last line begins.
func (a application) finish(t *testing.T) int {
	t.Helper()
	_ = a.input.Close() // a program that has failed is reported below
	if err := a.Wait(t); err != nil {
		t.Fatalf("%s: %v", a.Cmd, err)
	}
	summary := strings.TrimSpace(strings.ReplaceAll(a.Output(), "round\n", ""))
	t.Logf("%s: %s", a.Cmd, summary)
	n, err := strconv.Atoi(strings.Fields(summary)[0])
	if err != nil {
		t.Fatalf("%s printed %q, want only a summary", a.Cmd, summary)
	}
	return n
}

// pythonWithCeleryAndDjango returns a function that creates Python commands which can import the programs in testdata.
func pythonWithCeleryAndDjango(t *testing.T) func(args ...string) *exec.Cmd {
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import celery, django, redis\nif django.VERSION[0] < 4: import django_redis").Run() == nil {
			return (&jobWorkers{python: python}).command
		}
	}
	skipMissingLibrary(t, "Celery or Django")
	return nil
}

// TestApplicationsKeepRunningWhileTheClusterGrowsAndShrinks goes from three nodes and one shard to six nodes and four shards, and
// back. Django's cache uses database 0, BullMQ database 1, and Celery database 2.
func TestApplicationsKeepRunningWhileTheClusterGrowsAndShrinks(t *testing.T) {
	long.Test(t, "adds and removes nodes and shards")
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "bullmq")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with BullMQ")
	}
	python := pythonWithCeleryAndDjango(t)
	members := startMembers(t, 3)
	first, addrs := members[0], addrsOf(members)

	var workers []*nodes.Process
	for i, addr := range addrs[1:] {
		url := "redis://" + addr + "/2"
		workers = append(workers, nodes.StartProcess(t, python("-m", "celery", "--app", "growth", "--broker", url, "--result-backend", url,
			"worker", "--pool", "solo", "--hostname", fmt.Sprint("worker", i))))
	}
	node := exec.Command("node", append([]string{"testdata/libraries/growth_bullmq.js"}, addrs...)...)
	node.Env = append(os.Environ(), "NODE_PATH="+modules)
	bullmq := startApplication(t, node)
	celery := startApplication(t, python(append([]string{"growth.py", "celery"}, addrs...)...))
	django := startApplication(t, python(append([]string{"growth.py", "django"}, addrs...)...))
	awaitProgress := func(when string) {
		t.Helper()
		for _, a := range []application{bullmq, celery, django} {
			a.awaitRounds(t, when)
		}
	}
	change := func(line string) {
		t.Helper()
		mustClusterCLI(t, first, strings.Fields(line)...)
		awaitSettled(t, first, 3)
		awaitProgress("after " + line)
	}
	wantSize := func(nodes, shards int) {
		t.Helper()
		if r := clusterStatus(t, first); len(r.Nodes) != nodes || len(r.Groups)-1 != shards {
			t.Fatalf("got %d nodes and %d shards, want %d and %d", len(r.Nodes), len(r.Groups)-1, nodes, shards)
		}
	}
	awaitProgress("at the start")

	var added []*nodes.Server
	for range 3 {
		n := newMember(t, first)
		n.Start()
		change("add " + n.Addr())
		added = append(added, n)
	}
	wantClusterCLIError(t, first, "would break clients", "spread-database", "1", "--shards", "2")
	wantClusterCLIError(t, first, "--split-transactions would split", "spread-database", "0", "--shards", "4")
	change("move-database 1 --to new --watch")
	change("move-database 2 --to new --watch")
	change("spread-database 0 --shards 4 --split-transactions --watch")
	wantSize(6, 4)

	change("move-database 0 --to 1 --watch")
	change("move-database 1 --to 1 --watch")
	change("move-database 2 --to 1 --watch")
	for _, n := range added {
		change("drain " + n.Addr())
		change("remove " + n.Addr())
	}
	wantSize(3, 1)

	bullmq.finish(t)
	keys := django.finish(t)
	if got := newClient(t, first).DBSize(t.Context()).Val(); got != int64(keys) {
		t.Errorf("Django's database has %d keys, want %d", got, keys)
	}
	jobs, runs := celery.finish(t), 0
	for _, w := range workers {
		output := w.Output()
		if runs += strings.Count(output, "finished <"); regexp.MustCompile(`Traceback|ERROR|CRITICAL|[Cc]onnection.* lost`).MatchString(output) {
			t.Errorf("%s logged an error:\n%s", w.Cmd, output)
		}
	}
	if runs != jobs {
		t.Errorf("Celery ran %d jobs, want %d", runs, jobs)
	}
}
