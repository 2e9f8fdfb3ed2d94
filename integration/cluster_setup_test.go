package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// daemonPID returns the PID of the server that larder cluster init or join has started in a data directory, or 0.
func daemonPID(dir string) int {
	text, _ := os.ReadFile(filepath.Join(dir, "pid"))
	pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return pid
}

// stopDaemon stops that server, if there is one.
func stopDaemon(t *testing.T, dir string) {
	if pid := daemonPID(dir); pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGTERM)
		eventually(t, "the server has stopped", func() bool { return daemonPID(dir) == 0 })
	}
}

// runSetup runs larder cluster init or join for a server on the loopback interface. A server that it starts is killed when the test ends.
func runSetup(t *testing.T, s *nodes.Server, password string, args ...string) (string, error) {
	t.Cleanup(func() { stopDaemon(t, s.Dir) })
	cmd := exec.Command(larderProgram, append(args, "--host", s.Host, "--port", strconv.Itoa(s.Port), "--dir", s.Dir)...)
	cmd.Env = append(os.Environ(), "REDISCLI_AUTH="+password)
	return nodes.Run(cmd, toolTimeout)
}

// newSetupServer configures a plain process whose own ports are free, and whose configuration file will be in a temporary directory.
func newSetupServer(t *testing.T, directives ...string) *nodes.Server {
	s := newLarder(t, filepath.Join(t.TempDir(), "data"), directives...)
	s.JoinVia(nil)
	return s
}

func TestClusterInitDropsNoDirectiveOfTheCommandLine(t *testing.T) {
	for _, line := range []string{"user app on >secret ~* +@all", "rename-command FLUSHALL WIPE"} {
		words := strings.Fields(line)
		t.Run(words[0], func(t *testing.T) {
			s := newSetupServer(t, strings.Fields("--"+line)...)
			s.Start()
			out, err := runSetup(t, s, "", "cluster", "init")
			if err == nil || s.HasExited() {
				t.Fatalf("got %v, want a refusal without a restart:\n%s", err, out)
			}
			wantContains(t, out, words[0]+" directives", "add them to that file")

			if err := os.WriteFile(s.Dir+".conf", []byte(line+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			if out, err := runSetup(t, s, "password", "cluster", "init"); err != nil {
				t.Fatalf("%v:\n%s", err, out)
			}
			c := connect(t, s)
			if words[0] == "user" {
				c.want(t, "+OK\r\n", "AUTH", "app", "secret")
			} else {
				c.want(t, "+OK\r\n", "AUTH", "password")
				c.want(t, "+OK\r\n", "WIPE")
			}
		})
	}
}

func TestClusterInitReportsFailingBackups(t *testing.T) {
	long.Test(t, "waits for a timeout")
	s := newSetupServer(t)
	s.Start()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := runSetup(t, s, "password", "cluster", "init", "--backup-to", filepath.Join(file, "backups"), "--timeout", "10s")
	if err == nil {
		t.Fatalf("the command has succeeded:\n%s", out)
	}
	wantContains(t, out, "takes no backups")
	if out, err := runSetup(t, s, "password", "cluster", "init", "--backup-to", t.TempDir()); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
}

func TestClusterJoinBeforeTheFinalization(t *testing.T) {
	long.Test(t, "builds the last release")
	first := newSetupServer(t, "--requirepass", "password")
	first.Program = nodes.BuildRelease(t, nodes.LastRelease)
	first.Launch()
	first.AwaitOutput(t, "Ready to accept connections")
	first.Terminate()
	first.Program = larderProgram
	first.Launch()
	first.AwaitOutput(t, "Ready to accept connections")
	out, err := runSetup(t, first, "password", "cluster", "init", "--token-file", first.Dir+".token")
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}

	second := newSetupServer(t)
	second.Start()
	join := []string{"cluster", "join", first.Dir + ".token"}
	if out, err := runSetup(t, second, "", join...); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	c := connect(t, second)
	c.want(t, "-NOAUTH Authentication required.\r\n", "PING")
	c.want(t, "+OK\r\n", "AUTH", "password")
}

func TestClusterJoinTakesTheSizesUnlessItHasItsOwn(t *testing.T) {
	long.Test(t, "forms a cluster")
	first, second := newSetupServer(t), newSetupServer(t)
	first.Start()
	second.Start()
	token := first.Dir + ".token"
	out, err := runSetup(t, first, "password", "cluster", "init", "--token-file", token, "--set", "maxdisk=1gb", "--set", "maxmemory=200mb")
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	if out, err = runSetup(t, second, "password", "cluster", "join", token, "--set", "maxmemory=100mb"); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	c := connect(t, second)
	c.want(t, "+OK\r\n", "AUTH", "password")
	c.want(t, "*2\r\n$7\r\nmaxdisk\r\n$10\r\n1073741824\r\n", "CONFIG", "GET", "maxdisk")
	c.want(t, "*2\r\n$9\r\nmaxmemory\r\n$9\r\n104857600\r\n", "CONFIG", "GET", "maxmemory")
}
