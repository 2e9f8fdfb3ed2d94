package integration

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// pageTimeout is the timeout for the commands of one manual page.
const pageTimeout = 10 * time.Minute

// TestOperationsPage runs docs/operations.md, and the page that continues its example.
func TestOperationsPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	clusterSections, _ := runbookSections(t)
	out := runBlocks(t, manualPage(t, "operations.md")+clusterSections)
	for _, want := range []string{"again", "MAY LOSE ACKNOWLEDGED WRITES", "nothing has been changed"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output does not contain %q:\n%s", want, out)
		}
	}
	if strings.Contains(out, "+ echo 'not settled") {
		t.Errorf("the upgrade was abandoned:\n%s", out)
	}
}

// TestGrowthPage runs docs/growth.md.
func TestGrowthPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	if out, want := runPage(t, "growth.md"), regexp.MustCompile(`\n0 +spread +1, 2, 3, 4\n1 +whole +2\n2 +whole +3\n`); !want.MatchString(out) {
		t.Errorf("the output does not match %q:\n%s", want, out)
	}
}

// printingCommand matches a shell command with a comment that gives a part of its output.
var printingCommand = regexp.MustCompile(`(?m)^(.*\S) +# prints ([^'\n]+)$`)

// manualPage returns the text of a page in docs.
func manualPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// runbookSections splits docs/failures.md into its two examples, which use different servers.
func runbookSections(t *testing.T) (cluster, singleNode string) {
	t.Helper()
	const heading = "### Damage on a single node"
	cluster, singleNode, found := strings.Cut(manualPage(t, "failures.md"), "\n"+heading+"\n")
	if !found {
		t.Fatalf("docs/failures.md has no heading %q", heading)
	}
	return cluster, singleNode
}

// runPage calls runBlocks for whole pages of the manual.
func runPage(t *testing.T, names ...string) string {
	t.Helper()
	var pages strings.Builder
	for _, name := range names {
		pages.WriteString(manualPage(t, name))
	}
	return runBlocks(t, pages.String())
}

// runBlocks runs all sh blocks of a Markdown text in order, in one shell that exits at the first failure, and returns the output. Their
// ports are replaced with free ones. A command also fails if it does not print what its comment promises.
func runBlocks(t *testing.T, text string) string {
	t.Helper()
	spawn.Program(t, "redis-cli")
	spawn.Program(t, "redis-server")
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("no bash in PATH")
	}
	script := "set -euo pipefail\nPS4='+ '\nset -x\ntrap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT\n"
	for i, block := range strings.Split(text, "```sh\n")[1:] {
		code, _, ended := strings.Cut(block, "\n```")
		if !ended {
			t.Fatalf("block %d is not terminated", i)
		}
		script += printingCommand.ReplaceAllString(code, `printed=$$($1); grep -F -- '$2' <<<"$$printed"`) + "\n"
	}
	script = strings.ReplaceAll(script, "700", nodes.LocalPortPrefix(t))
	script = strings.ReplaceAll(script, "--settled\n", "--settled --timeout "+pageTimeout.String()+"\n") // the default of 30 seconds can be too short on a busy machine
	dir := t.TempDir()
	ctx, cancel := context.WithTimeout(context.Background(), pageTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, bash, "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var printed bytes.Buffer
	cmd.Stdout, cmd.Stderr = &printed, &printed
	if err := spawn.Start(cmd); err != nil {
		t.Fatal(err)
	}
	err = cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // kills the processes that the page left running
	out := printed.Bytes()
	if err != nil {
		t.Errorf("%v:\n%s", err, out[max(0, len(out)-8000):])
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, name := range logs {
			printed, _ := os.ReadFile(name)
			t.Logf("%s:\n%s", filepath.Base(name), printed[max(0, len(printed)-1500):])
		}
	}
	return string(out)
}
