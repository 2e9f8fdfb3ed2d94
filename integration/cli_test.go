package integration

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
)

// toolTimeout is long because backups run at low priority, and some commands have long timeouts of their own.
const toolTimeout = 4 * waitTimeout

// runTool runs a program to completion, and returns its combined output.
func runTool(program string, args ...string) (string, error) {
	return nodes.Run(exec.Command(program, args...), toolTimeout)
}

// runToolWithInput is like runTool, but also supplies the standard input.
func runToolWithInput(input []byte, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Stdin = bytes.NewReader(input)
	return nodes.Run(cmd, toolTimeout)
}

// mustRun runs a command of a larder binary that must succeed, and returns its output.
func mustRun(t testing.TB, program string, args ...string) string {
	t.Helper()
	out, err := nodes.CLI{Program: program}.Run(toolTimeout, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// mustRunLarder is mustRun for the binary under test.
func mustRunLarder(t testing.TB, args ...string) string {
	t.Helper()
	return mustRun(t, larderProgram, args...)
}

func clusterArgs(n *nodes.Server, args []string) []string {
	return append([]string{"cluster", args[0], "--addr", n.Addr()}, args[1:]...)
}

// clusterCLI runs a larder cluster command against a node.
func clusterCLI(n *nodes.Server, args ...string) (string, error) {
	return runTool(larderProgram, clusterArgs(n, args)...)
}

// mustClusterCLI is like clusterCLI, but fails the test on an error.
func mustClusterCLI(t testing.TB, n *nodes.Server, args ...string) string {
	t.Helper()
	return mustRunLarder(t, clusterArgs(n, args)...)
}

// wantClusterCLIError runs a larder cluster command, which must fail with an error that contains want.
func wantClusterCLIError(t testing.TB, n *nodes.Server, want string, args ...string) {
	t.Helper()
	if out, err := clusterCLI(n, args...); err == nil || !strings.Contains(out, want) {
		t.Errorf("larder cluster %s: got %v and %q, want an error with %q", strings.Join(args, " "), err, out, want)
	}
}

// clusterStatus returns the cluster's status as a node reports it.
func clusterStatus(t testing.TB, n *nodes.Server) status.Report {
	t.Helper()
	r, err := nodes.CLI{Program: larderProgram}.Status(toolTimeout, n.Addr())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// awaitSettled waits until no move or migration is in progress, and every group has the given number of voters.
func awaitSettled(t testing.TB, n *nodes.Server, voters int) {
	t.Helper()
	if err := (nodes.CLI{Program: larderProgram}).AwaitVoters(waitTimeout, n.Addr(), voters, "--settled"); err != nil {
		t.Fatal(err)
	}
}

// wantContains fails the test unless a program's output contains every text.
func wantContains(t testing.TB, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("got the output\n%s\nwant it to contain %q", output, text)
		}
	}
}
