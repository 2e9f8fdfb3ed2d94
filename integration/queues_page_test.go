package integration

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Runs the producer and the worker of docs/guide/queue.md, and kills the server while a job is in progress.
func TestFirstQueue(t *testing.T) {
	long.Test(t, "runs a page of the manual, including its waits")
	t.Parallel()
	python := pythonWithRedis(t)
	blocks := pageBlocks(t, "guide/queue.md", "python", 2)
	s := startLarder(t)
	// The test supplies the worker's input, and so decides how long each job takes.
	adapt := strings.NewReplacer(guidePort, strconv.Itoa(s.Port), "time.sleep(0.3)", "input()", "time.sleep(1)", "time.sleep(0.05)")
	program := func(code string) *exec.Cmd {
		return exec.Command(python, "-c", adapt.Replace(code))
	}
	if out, err := nodes.Run(program(blocks[0]), toolTimeout); err != nil {
		t.Fatalf("the producer failed: %v\n%s", err, out)
	}

	input, finishJobs, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer input.Close()
	worker := program(blocks[1])
	worker.Stdin = input
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		if out, err := nodes.Run(worker, toolTimeout); err != nil || !strings.HasSuffix(out, "\n100 jobs are done\n") {
			t.Errorf("the worker exited with %v and printed %q, want 100 jobs done", err, out)
		}
	}()
	defer func() {
		finishJobs.Close()
		<-exited
	}()

	// This waits until the worker has taken a job, and leaves its list as it is.
	connect(t, s).want(t, "$1\r\n0\r\n", "BLMOVE", "working", "working", "LEFT", "LEFT", "0")
	s.Kill()
	if _, err := finishJobs.WriteString(strings.Repeat("\n", 200)); err != nil {
		t.Fatal(err)
	}
	s.Start()
}
