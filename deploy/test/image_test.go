package test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// TestTheShellMakesWayForTheServer checks that a server started by sh -c replaces the shell, and so receives signals. A trailing newline
// prevents that in the image's shell, so the entrypoint removes it.
func TestTheShellMakesWayForTheServer(t *testing.T) {
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "sh"), []byte("#!/bin/sh\nprintf '%s|' \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		want string
		args []string
	}{
		{"-c|cp a b\nredis-server --port \"$1\"|name|60|", []string{"sh", "-c", "cp a b\nredis-server --port \"$1\"\n\n", "name", "60"}},
		{"-e|-c|true\n|", []string{"sh", "-e", "-c", "true\n"}},
		{"|", []string{"sh"}},
	} {
		entrypoint := exec.Command("/bin/sh", append([]string{"../../deploy/entrypoint.sh"}, c.args...)...)
		entrypoint.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
		if got, err := entrypoint.CombinedOutput(); err != nil || string(got) != c.want {
			t.Errorf("%q: %q, %v, want %q", c.args, got, err, c.want)
		}
	}
}

// TestImageServesAsRedisDoes performs the Dockerfile's steps without Docker. It uses the command of a Compose file for Redis, and a data
// directory that root owns.
func TestImageServesAsRedisDoes(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("a container's first process is root's")
	}
	file, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	environ := os.Environ()
	for _, line := range regexp.MustCompile(`(?m)^ENV (.*)$`).FindAllStringSubmatch(string(file), -1) {
		environ = append(environ, strings.Fields(line[1])...)
	}
	root, err := os.MkdirTemp("", "image") // t.TempDir is closed to other users
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	data, bin := filepath.Join(root, "data"), filepath.Join(root, "larder")
	if err := os.Chmod(root, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", program, bin).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"redis-server", "redis-cli"} {
		if !regexp.MustCompile(`(?m)for name in .*\b` + name + `\b.*ln -s /larder /usr/local/bin/\$name`).Match(file) {
			t.Errorf("the image has no %s", name)
		}
		if err := os.Symlink(bin, filepath.Join(root, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(data, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(data, "dump.rdb"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	port, metrics := freePort(t), freePort(t)
	server := exec.Command(bin, "redis-server", "--port", port, "--requirepass", "a secret")
	server.Dir, server.Env = data, append(environ, "LARDER_CONF_METRICS_PORT="+metrics)
	server.Stdout, server.Stderr = t.Output(), t.Output()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = server.Process.Signal(syscall.SIGTERM)
		if err := server.Wait(); err != nil {
			t.Error(err)
		}
	}()
	client := func(args ...string) string {
		cli := exec.Command(filepath.Join(root, "redis-cli"), append([]string{"-p", port, "--no-auth-warning"}, args...)...)
		out, _ := cli.CombinedOutput() // callers check the output
		return string(out)
	}
	eventually(t, "the server answers its own redis-cli", func() bool { return client("-a", "a secret", "ping") == "PONG\n" })
	if got := client("ping"); !strings.HasPrefix(got, "NOAUTH") {
		t.Errorf("without the password: %q", got)
	}
	if got := client("-a", "a secret", "config", "get", "protected-mode"); got != "protected-mode\nprivate\n" {
		t.Errorf("arguments close the published port: %q", got)
	}
	proc := fmt.Sprint("/proc/", server.Process.Pid)
	status, err := os.ReadFile(proc + "/status")
	if err != nil || !strings.Contains(string(status), "\nUid:\t65532\t65532\t") || !strings.Contains(string(status), "\nGroups:\t65532 \n") {
		t.Errorf("the server does not run as its user: %v\n%s", err, status)
	}
	words, err := os.ReadFile(proc + "/cmdline")
	if got := strings.TrimRight(string(words), "\x00"); err != nil || got != strings.Join([]string{bin, "redis-server", "--port", port, "--requirepass", "***"}, "\x00") {
		t.Errorf("ps shows %q, %v", got, err)
	}
	for _, name := range []string{"", "dump.rdb", "node.json"} {
		about, err := os.Stat(filepath.Join(data, name))
		if err != nil || about.Sys().(*syscall.Stat_t).Uid != 65532 {
			t.Errorf("%q is not the server's: %v", name, err)
		}
	}
}
