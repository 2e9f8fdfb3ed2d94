package bounds

import (
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	largeSize     = 200 << 20
	maxResidentMB = 64 + 64/4 + 100
)

func (s *server) checkPeak(t *testing.T) {
	t.Helper()
	mb := s.peakMB(t)
	t.Logf("peak resident size: %d MB", mb)
	if mb > maxResidentMB {
		t.Errorf("the server on port %d had %d MB resident, want at most %d", s.port, mb, maxResidentMB)
	}
}

// largeData keeps the keys of the cases in database 0 as fill has made them. Their originals are in database 9.
type largeData struct {
	*client
	created, intact map[string]bool
}

func (d *largeData) prepare(t *testing.T, keys []string) {
	t.Helper()
	for _, key := range keys {
		if d.intact[key] {
			continue
		}
		if key == "many" {
			d.fill(t, key)
		} else {
			d.do(t, "SELECT 9")
			if !d.created[key] {
				d.fill(t, key)
			}
			d.do(t, "COPY "+key+" "+key+" DB 0 REPLACE")
			d.do(t, "SELECT 0")
		}
		d.created[key], d.intact[key] = true, true
	}
	d.do(t, "SAVE")
}

// checkIntact notes which keys a write has changed so much that they have to be copied again.
func (d *largeData) checkIntact(t *testing.T, keys []string) {
	t.Helper()
	for _, key := range keys {
		size, _ := strconv.Atoi(d.do(t, "MEMORY USAGE "+key))
		d.do(t, "SELECT 9")
		original, _ := strconv.Atoi(d.do(t, "MEMORY USAGE "+key))
		d.do(t, "SELECT 0")
		d.do(t, "PERSIST "+key)
		d.intact[key] = key != "many" && key != "stream" && key != "json" && size > original-original/100 && size < original+original/100
	}
	d.do(t, "DEL dst")
	d.must(t, []string{"SELECT", "1"}, []string{"FLUSHDB"}, []string{"SELECT", "0"})
}

// TestResidentSizeOfEveryCommand runs each case on a server with "maxmemory 64mb" and values of 200 MB. The peak includes the checkpoint
// that follows a write.
func TestResidentSizeOfEveryCommand(t *testing.T) {
	long.Test(t, "writes tens of gigabytes")
	s := startServer(t, "unlimited", "--appendfsync", "everysec", "--cluster-port", "-1", "--admin-port", "-1")
	d := largeData{s.connect(t), map[string]bool{}, map[string]bool{}}
	for _, c := range allCases(t) {
		t.Run(c.name, func(t *testing.T) {
			d.prepare(t, c.keys)
			if mb := s.peakMB(t); mb > maxResidentMB {
				t.Errorf("the server had %d MB resident while the data was created, want at most %d", mb, maxResidentMB)
			}
			r, err := d.try(slices.Repeat([][]string{c.args}, c.repeat)...)
			if err != nil {
				t.Fatal(err)
			}
			c.checkError(t, r.err)
			if c.row().Flags&command.Write != 0 {
				d.do(t, "SAVE")
				d.checkIntact(t, c.keys)
			}
			s.checkPeak(t)
		})
	}
}

// dataLimit is a "ulimit -d", in kB, without room for a copy of a large value. The stacks of threads count towards it.
const dataLimit = "600000"

// TestClusterSurvivesLargeCommands has three nodes apply commands that write much more than their memory, and kills all three in the
// middle of one. Every node applies that entry again when it starts.
func TestClusterSurvivesLargeCommands(t *testing.T) {
	long.Test(t, "kills processes that hold hundreds of megabytes")
	var servers []*server
	var clients []*client
	for i := range 3 {
		directives := []string{"--appendfsync", "everysec", "--cluster-secret", "test", "--cluster-port", strconv.Itoa(freePort(t)), "--admin-port", strconv.Itoa(freePort(t))}
		if i > 0 {
			directives = append(directives, "--cluster-join", "127.0.0.1:"+strconv.Itoa(servers[0].port))
		}
		servers = append(servers, startServer(t, dataLimit, directives...))
	}
	for _, s := range servers {
		clients = append(clients, s.connect(t))
	}
	wait := exec.Command(servers[0].program, "cluster", "wait", "--addr", "127.0.0.1:"+strconv.Itoa(servers[0].port), "--voters", "3", "--timeout", timeout.String())
	if out, err := wait.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c := clients[0]
	for _, key := range []string{"list", "set", "many", "json"} {
		c.fill(t, key)
	}
	for _, line := range []string{
		"RENAME list renamed", "MOVE renamed 1", "SUNIONSTORE dst set", "BF.RESERVE bloom 0.001 200000000", "BF.MADD bloom " + numbers(10_000),
		"50 JSON.NUMINCRBY json $.n 1", "MULTI", "COPY set dst REPLACE", "DEL @many", "EXEC",
	} {
		x := parseCase(t, line)
		c.must(t, slices.Repeat([][]string{x.args}, x.repeat)...)
	}
	for i, s := range servers {
		if r, err := clients[i].try([]string{"SMEMBERS", "dst"}); err != nil || r.size != largeSize/elementSize*elementSize {
			t.Errorf("SMEMBERS on node %d returned %+v, %v; want all members", i, r, err)
		}
		s.checkPeak(t)
	}
	c.do(t, "SAVE")
	if err := c.send([]string{"SORT", "set", "ALPHA", "STORE", "sorted"}); err != nil {
		t.Fatal(err)
	}
	servers[0].awaitTemporaryFile(t)
	for _, s := range servers {
		s.kill()
	}
	for _, s := range servers {
		s.start()
	}
	for _, s := range servers {
		if got, want := s.connect(t).do(t, "LLEN sorted"), strconv.Itoa(largeSize/elementSize); got != want {
			t.Errorf("the list has %s elements after the restart, want %s", got, want)
		}
		s.checkPeak(t)
	}
}

func numbers(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(strconv.Itoa(i) + " ")
	}
	return strings.TrimSpace(b.String())
}

// awaitTemporaryFile waits until the server has opened more unnamed files than it has now, as it does in the middle of a large command.
func (s *server) awaitTemporaryFile(t *testing.T) {
	t.Helper()
	for begun, before := time.Now(), s.unnamedFiles(); s.unnamedFiles() <= before; time.Sleep(5 * time.Millisecond) {
		before = min(before, s.unnamedFiles())
		if time.Since(begun) > timeout {
			t.Fatal("the server has not opened a temporary file")
		}
	}
}
