package integration

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/spawn"
)

// startIoredis runs ioredis in a child process, as a cluster or Sentinel client. Tests must not download it, so LARDER_IOREDIS names a
// directory whose node_modules contains it; .ci/tools creates one. Without it, only strictClient, which follows the same rules, covers its
// handling of replies.
func startIoredis(t *testing.T, kind string, members []*nodes.Server) []kvClient {
	t.Helper()
	dir := os.Getenv("LARDER_IOREDIS")
	if dir == "" {
		t.Log("IOREDIS IS NOT TESTED: LARDER_IOREDIS is not set")
		return nil
	}
	cmd := exec.Command("node", append([]string{"testdata/ioredis.js", kind}, addrsOf(members)...)...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(dir, "node_modules"))
	return []kvClient{newDriverClient("ioredis", startDriver(t, "ioredis", cmd))}
}

// startDriver starts a program that speaks the protocol of testdata/ioredis.js, and returns a function that runs a command through it.
func startDriver(t *testing.T, name string, cmd *exec.Cmd) (run func(words ...string) (string, error)) {
	t.Helper()
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close() // makes the driver exit
		_, _ = io.Copy(io.Discard, out)
		if err := cmd.Wait(); err != nil {
			t.Error(name, ": ", err)
		}
	})
	replies := bufio.NewReader(out)
	return func(words ...string) (string, error) {
		text, err := json.Marshal(words)
		if err != nil {
			return "", err
		}
		if _, err := in.Write(append(text, '\n')); err != nil {
			return "", err
		}
		watchdog := time.AfterFunc(waitTimeout, func() { _ = cmd.Process.Kill() })
		defer watchdog.Stop()
		line, err := replies.ReadBytes('\n')
		if err != nil {
			return "", err
		}
		var reply struct{ Value, Error string }
		if err := json.Unmarshal(line, &reply); err == nil && reply.Error != "" {
			return "", errors.New(reply.Error)
		}
		return reply.Value, err
	}
}

// newDriverClient returns a kvClient that executes its commands with run.
func newDriverClient(name string, run func(words ...string) (string, error)) kvClient {
	return kvClient{
		name: name,
		set:  func(key, value string) error { _, err := run("SET", key, value); return err },
		get:  func(key string) (string, error) { return run("GET", key) },
	}
}
