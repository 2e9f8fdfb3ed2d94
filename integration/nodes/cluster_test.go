package nodes

import (
	"os"
	"testing"
	"time"
)

var larderBinary string

func TestMain(m *testing.M) { os.Exit(Main(m, &larderBinary)) }

// must fails the test at the first non-nil error.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestNodeKeepsDataUntilWiped(t *testing.T) {
	c := Start(t, Options{Binary: larderBinary, Count: 1, DiskSize: 64 << 20})
	n := c.Nodes[0]
	command := func(want string, args ...string) {
		t.Helper()
		reply, err := n.Command(args...)
		for end := time.Now().Add(Timeout); err != nil && time.Now().Before(end); time.Sleep(time.Millisecond) {
			reply, err = n.Command(args...) // the process may exit some time after its disk was full
		}
		if err != nil || reply.Text != want {
			t.Fatalf("%v: %q, %v; want %q", args, reply.Text, err, want)
		}
	}
	command("OK", "SET", "k", "v")
	n.Kill()
	must(t, n.Start(), n.Start(), c.AwaitHealthy())
	command("v", "GET", "k")
	n.Pause()
	n.Resume()
	must(t, n.Stop(), n.Stop(), n.Start(), c.AwaitHealthy())
	command("v", "GET", "k")
	digest, err := c.AwaitSameData()
	must(t, err)
	if c.HasPrivateDisks() {
		must(t, n.FillDisk(), n.FreeDisk(), c.AwaitHealthy())
		command("v", "GET", "k")
	}
	must(t, c.ExitError(), n.Wipe(), n.Start(), c.AwaitHealthy())
	empty, err := c.AwaitSameData()
	must(t, err)
	if empty == digest {
		t.Error("the digest is unchanged after a wipe")
	}
}

func TestUnexpectedExitIsReported(t *testing.T) {
	c := Start(t, Options{Binary: larderBinary, Count: 1})
	conn, err := c.Nodes[0].Dial(Timeout)
	must(t, err)
	defer conn.Close()
	if _, err := conn.Do(Timeout, []string{"SHUTDOWN"}); err == nil {
		t.Error("SHUTDOWN got a reply, want a closed connection")
	}
	for deadline := time.Now().Add(Timeout); c.ExitError() == nil; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("ExitError is nil after the process exited")
		}
	}
}

func TestDifferingDigestsAreReported(t *testing.T) {
	if err := compareDigests(map[string][]string{"1": {"a", "a"}, "2": {"b"}}); err != nil {
		t.Error(err)
	}
	if compareDigests(map[string][]string{"1": {"a", "a"}, "2": {"b", "b", "c"}}) == nil {
		t.Error("compareDigests accepted differing digests")
	}
}
