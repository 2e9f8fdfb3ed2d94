package integration

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

// TestImportFinish: while clients write, larder import finish has the server take over, and no write is lost: what the source has done is
// there, and it does no more.
func TestImportFinish(t *testing.T) {
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	larder := startLarder(t)
	to := connect(t, larder)
	finish := func(flags ...string) (string, error) {
		said, err := exec.Command(larderProgram, append([]string{"import", "finish", "--to", larder.addr()}, flags...)...).CombinedOutput()
		return string(said), err
	}
	if said, err := finish(); err == nil || !strings.Contains(said, "no import from a running server is in progress") {
		t.Errorf("nothing to finish: %v, %s", err, said)
	}
	p := startFollow(t, old, larder)
	p.awaitSaid(t, "following", func() { from.do(t, "INCR", "counter") })

	writer, counted, ended := connect(t, old), make(chan string, 1), make(chan struct{})
	go func() {
		last := ""
		defer func() { counted <- last }()
		for {
			writer.put("INCR", "counter")
			if writer.send() != nil {
				return
			}
			reply, err := writer.reply()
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
	time.Sleep(100 * time.Millisecond) // so that there is something in flight
	var said string
	var err error
	eventually(t, "the import comes to its end", func() bool {
		said, err = finish("--pause-source")
		return err == nil || !strings.Contains(said, "did not catch up within") // then all goes on as before
	})
	if err != nil || !strings.Contains(said, "has taken over") || !strings.Contains(said, "are paused until") {
		t.Fatalf("%v: %s; the import said %s", err, said, p.output.String())
	}
	if err := p.wait(t); err != nil {
		t.Fatalf("the import ended with %v: %s", err, p.output.String())
	}
	old.kill() // the writer waits for an answer since the pause
	close(ended)
	last := <-counted
	if got := to.do(t, "INCRBY", "counter", "0"); got != last {
		t.Errorf("the source had counted to %q, the server has %q", last, got)
	}
	to.want(t, "+OK\r\n", "SET", "mine", "1")
}
