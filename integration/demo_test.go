package integration

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// runningDemo is a process of larder demo whose application has started.
type runningDemo struct {
	*nodes.Process
	t       *testing.T
	tempDir string
	address string // of the first node
}

func startDemo(t *testing.T, args ...string) *runningDemo {
	t.Helper()
	d := &runningDemo{t: t, tempDir: t.TempDir()}
	cmd := exec.Command(larderProgram, append([]string{"demo"}, args...)...)
	// The variable stands for the configuration of a real server. If a node obeyed it, the file would remain.
	cmd.Env = append(os.Environ(), "TMPDIR="+d.tempDir, "LARDER_CONF_LOGFILE="+filepath.Join(d.tempDir, "other.log"))
	d.Process = nodes.StartProcess(t, cmd)
	d.AwaitOutput(t, "An application now uses")
	d.address = "127.0.0.1:" + strconv.Itoa(d.number(`redis-cli -p (\d+)`))
	return d
}

// number returns the number that the first match of pattern in the output captures.
func (d *runningDemo) number(pattern string) int {
	d.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(d.Output())
	if match == nil {
		d.t.Fatalf("the output lacks %q:\n%s", pattern, d.Output())
	}
	n, _ := strconv.Atoi(match[1]) // it has only digits
	return n
}

// wantNothingLeft checks that the demo has removed its files and its processes.
func (d *runningDemo) wantNothingLeft() {
	d.t.Helper()
	if files, err := os.ReadDir(d.tempDir); err != nil || len(files) > 0 {
		d.t.Errorf("the temporary directory has %v, %v; want nothing", files, err)
	}
	processes, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range processes {
		if command, _ := os.ReadFile(path); strings.Contains(string(command), d.tempDir) {
			d.t.Errorf("a process remains: %q", command)
		}
	}
}

func TestDemo(t *testing.T) {
	t.Parallel()
	d := startDemo(t, "--steps", long.Or("kill,add,kill", "kill"))
	if err := d.Wait(t); err != nil {
		t.Fatalf("%v\n%s", err, d.Output())
	}
	if d.number(`pause of writes: +(\d+) ms`) == 0 || d.number(`acknowledged writes: +(\d+)`) == 0 || d.number(`lost writes: +(\d+)`) != 0 {
		t.Errorf("want a pause, acknowledged writes and no lost ones:\n%s", d.Output())
	}
	d.wantNothingLeft()
}

func TestDemoFailsIfWritesAreLost(t *testing.T) {
	long.Test(t, "kills a leader")
	t.Parallel()
	d := startDemo(t, "--steps", "kill,kill")
	d.AwaitOutput(t, "lost writes:")
	conn, err := net.Dial("tcp", d.address)
	if err != nil {
		t.Fatal(err)
	}
	c := redistest.NewClient(t, conn)
	c.Must("SELECT 1", "+OK\r\n")
	c.Must("FLUSHDB", "+OK\r\n")
	if err := d.Wait(t); err == nil || !regexp.MustCompile(`lost writes: +[1-9]`).MatchString(d.Output()) {
		t.Errorf("the demo has ended with %v, want an error and lost writes:\n%s", err, d.Output())
	}
	d.wantNothingLeft()
}

func TestDemoCleansUpAfterAnInterrupt(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	if status := d.Interrupt(t); status != 0 {
		t.Errorf("the exit status is %d, want 0:\n%s", status, d.Output())
	}
	d.wantNothingLeft()
}
