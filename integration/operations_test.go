package integration

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// docsPatience bounds what a page tells the reader to do.
const docsPatience = 10 * time.Minute

// TestOperationsAsWritten runs docs/operations.md.
func TestOperationsAsWritten(t *testing.T) {
	long.Test(t, "runs a whole page of the documentation, with the waits that it tells the reader of")
	out := runPage(t, "operations.md")
	for _, want := range []string{"again", "MAY LOSE ACKNOWLEDGED WRITES", "nothing has been changed"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is nowhere in\n%s", want, out)
		}
	}
	if strings.Contains(out, "+ echo 'not settled") {
		t.Errorf("the upgrade was given up:\n%s", out)
	}
}

// runPage runs every block for the shell of a page, in order, in one shell that ends with the first command that fails, and returns what
// was said. Ports are others, so that it disturbs nobody.
func runPage(t *testing.T, name string) string {
	t.Helper()
	spawn.Program(t, "redis-cli")
	spawn.Program(t, "redis-server")
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("no bash in PATH")
	}
	page, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	script := "set -euo pipefail\nPS4='+ '\nset -x\ntrap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT\n"
	for i, block := range strings.Split(string(page), "```sh\n")[1:] {
		code, _, ended := strings.Cut(block, "\n```")
		if !ended {
			t.Fatalf("block %d does not end", i)
		}
		script += code + "\n"
	}
	script = strings.ReplaceAll(script, "700", freePorts(t))
	script = strings.ReplaceAll(script, "--settled\n", "--settled --timeout "+docsPatience.String()+"\n") // half a minute may be too little here
	folder := t.TempDir()
	ctx, cancel := context.WithTimeout(context.Background(), docsPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, bash, "-c", script)
	cmd.Dir = folder
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	err = cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // whoever the page has left running
	out := said.Bytes()
	if err != nil {
		t.Errorf("%v:\n%s", err, out[max(0, len(out)-8000):])
		logs, _ := filepath.Glob(filepath.Join(folder, "*.log"))
		for _, name := range logs {
			said, _ := os.ReadFile(name)
			t.Logf("%s:\n%s", filepath.Base(name), said[max(0, len(said)-1500):])
		}
	}
	return string(out)
}

// givenTens are what freePorts has returned: whoever has the ports may not have started yet.
var givenTens sync.Map

// freePorts is what ten ports begin with that are free now, and so are those for nodes and administrators beside them. nodes.FreePort gives
// none of them.
func freePorts(t *testing.T) string {
	t.Helper()
	for range 100 {
		base, free := 300+200*rand.IntN(3)+rand.IntN(100), true
		if _, had := givenTens.LoadOrStore(base, true); had {
			continue
		}
		for i := 1; i < 10 && free; i++ {
			for _, offset := range []int{0, 1000, 10000} {
				l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base*10+i+offset))
				if free = free && err == nil; err == nil {
					_ = l.Close()
				}
			}
		}
		if free {
			return fmt.Sprint(base)
		}
	}
	t.Fatal("no ten ports in a row are free")
	return ""
}
