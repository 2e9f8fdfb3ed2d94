package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// jobWorkers holds a Celery worker and an RQ worker for each node of a cluster. Each has a queue of its own.
type jobWorkers struct {
	t       *testing.T
	python  string
	members []*nodes.Server
	queues  []string
	workers []*nodes.Process
}

// TestPythonWorkersSurviveFailovers checks that Celery and RQ workers on every node keep working through a rolling restart
// and the loss of the leader. Both exit if a blocking command returns an error.
func TestPythonWorkersSurviveFailovers(t *testing.T) {
	long.Test(t, "restarts every node of a cluster, and kills its leader")
	w := startJobWorkers(t)
	w.runJobs("at the start")
	leader, followers := awaitLeader(t, w.members)
	for i, n := range append([]*nodes.Server{leader}, followers...) {
		n.Terminate()
		n.Start()
		awaitSettled(t, n, 3)
		w.runJobs(fmt.Sprint("after restart ", i+1))
	}
	leader, followers = awaitLeader(t, w.members)
	leader.Kill()
	awaitLeader(t, followers)
	leader.Start()
	awaitSettled(t, leader, 3)
	w.runJobs("after the kill")
	for _, p := range w.workers {
		if got := strings.Count(p.Output(), "finished <"); got != 5 {
			t.Errorf("%s ran %d jobs, want 5", p.Cmd, got)
		}
	}
}

func startJobWorkers(t *testing.T) *jobWorkers {
	w := &jobWorkers{t: t}
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if w.python == "" && exec.Command(python, "-c", "import celery, redis, rq").Run() == nil {
			w.python = python
		}
	}
	if w.python == "" {
		skipMissingLibrary(t, "Celery or RQ")
	}
	w.members = startMembers(t, 3, failover)
	for i, n := range w.members {
		queue, url := fmt.Sprint("queue", i), "redis://"+n.Addr()
		w.queues = append(w.queues, queue)
		w.workers = append(w.workers,
			nodes.StartProcess(t, w.command("-m", "celery", "--app", "job_queues", "--broker", url, "worker", "--pool", "solo", "--hostname", queue, "--queues", queue,
				"--without-heartbeat", "--without-gossip", "--without-mingle")), // see docs/queues.md
			nodes.StartProcess(t, w.command("-c", "from rq.cli import main; main()", "worker", "--url", url, queue)))
	}
	return w
}

// command returns a Python command that can import the jobs.
func (w *jobWorkers) command(args ...string) *exec.Cmd {
	cmd := exec.Command(w.python, args...)
	cmd.Dir, cmd.Env = filepath.Join("testdata", "libraries"), append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	return cmd
}

// runJobs sends a job to every worker, and waits until all have run it and wait for the next one.
func (w *jobWorkers) runJobs(text string) {
	w.t.Helper()
	if out, err := w.command(append([]string{"job_queues.py", "redis://" + w.members[0].Addr(), text}, w.queues...)...).CombinedOutput(); err != nil {
		w.t.Fatalf("sending jobs %s: %v\n%s", text, err, out)
	}
	for _, p := range w.workers {
		eventually(w.t, fmt.Sprintf("%s runs its job %s", p.Cmd, text), func() bool {
			if p.HasExited() {
				w.t.Fatalf("%s exited %s: %v", p.Cmd, text, p.Err())
			}
			return strings.Contains(p.Output(), "finished <"+text+">")
		})
	}
	for _, n := range w.members {
		client := newClient(w.t, n)
		eventually(w.t, "the workers of "+n.Addr()+" wait for jobs", func() bool {
			waiting := 0
			for line := range strings.Lines(client.ClientList(w.t.Context()).Val()) {
				own := strings.Contains(line, " laddr="+n.Addr()+" ") // the leader also lists forwarded clients
				if own && (strings.Contains(line, " cmd=blpop ") || strings.Contains(line, " cmd=brpop ")) {
					waiting++
				}
			}
			return waiting >= 2
		})
	}
}
