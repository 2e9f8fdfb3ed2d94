package integration

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// larder import finish cuts over while a client writes. The target must have every write that the source acknowledged, and the source must
// accept no more.
func TestImportFinish(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	larder := startLarder(t)
	to := connect(t, larder)
	finish := func(flags ...string) (string, error) {
		out, err := exec.Command(larderProgram, append([]string{"import", "finish", "--to", larder.Addr()}, flags...)...).CombinedOutput()
		return string(out), err
	}
	if out, err := finish(); err == nil || !strings.Contains(out, "no import from a running server is in progress") {
		t.Errorf("import finish without an import: got %v and %s, want an error", err, out)
	}
	p := startLiveImport(t, old, larder)
	p.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })

	writer, counted, ended := connect(t, old), make(chan string, 1), make(chan struct{})
	go func() {
		last := ""
		defer func() { counted <- last }()
		for {
			writer.enqueue("INCR", "counter")
			if writer.flush() != nil {
				return
			}
			reply, err := writer.readReply()
			if err != nil {
				return
			}
			last = reply
			select {
			case <-ended:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	time.Sleep(100 * time.Millisecond) // lets some writes be in flight
	var out string
	var err error
	eventually(t, "the import finishes", func() bool {
		out, err = finish("--pause-source")
		return err == nil || !strings.Contains(out, "did not catch up within") // after this timeout, the import continues unchanged
	})
	if err != nil || !strings.Contains(out, "has taken over") || !strings.Contains(out, "are paused until") {
		t.Fatalf("import finish: got %v and %q, want a cutover with a paused source; the import printed %s", err, out, p.Output())
	}
	if err := p.Wait(t); err != nil {
		t.Fatalf("the import exited with %v: %s", err, p.Output())
	}
	old.Kill() // releases the writer, which the pause has blocked
	close(ended)
	last := <-counted
	if got := to.do(t, "INCRBY", "counter", "0"); got != last {
		t.Errorf("the target's counter is %q, want the source's %q", got, last)
	}
	to.want(t, "+OK\r\n", "SET", "mine", "1")
}
