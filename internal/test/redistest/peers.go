package redistest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Peer is a server that tests compare with where Redis 7.0 lacks a feature. Peers are optional: without one, its tests are skipped,
// in CI too.
type Peer struct {
	Name     string
	variable string // environment variable with the path of the program
	version  string // part of the output of --version
}

// The peers. make tools installs them in bin if micromamba is there, and Make sets their variables.
var (
	Redis8 = Peer{"Redis 8.8", "LARDER_REDIS8", "v=8.8."}
	Valkey = Peer{"Valkey 9.1", "LARDER_VALKEY", "v=9.1."}
)

// Program returns the path of the peer's server, or skips the test.
func (p Peer) Program(t testing.TB) string {
	t.Helper()
	program := os.Getenv(p.variable)
	if _, err := os.Stat(program); err != nil {
		t.Skipf("no %s: set %s to the path of its server, or install micromamba and run make tools", p.Name, p.variable)
	}
	if out, err := exec.Command(program, "--version").Output(); err != nil || !strings.Contains(string(out), p.version) {
		t.Skipf("%s is not %s: %s %v", p.variable, p.Name, out, err)
	}
	return program
}

// Start is like the function Start, but runs the peer's server.
func (p Peer) Start(t testing.TB, directives ...string) *Server {
	t.Helper()
	return startProgram(t, p.Program(t), directives)
}
