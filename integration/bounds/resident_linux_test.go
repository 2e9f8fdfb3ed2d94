package bounds

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/integration/nodes"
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
		t.Errorf("the server on port %d had %d MB resident, want at most %d", s.Port, mb, maxResidentMB)
	}
}

// largeData runs a server on copies of prepared data directories, because a copy is much cheaper than creating the keys again.
type largeData struct {
	*server
	templates map[string]string // directories, by the keys that they hold
	current   string            // the template that the running server's data equals, if any
	client    *client
}

// Each template has small strings in database 9, as large as maxmemory together. Reading them fills the memory of a new process.
const ballastKeys, ballastSize = 8000, 8000

// use makes the server hold the given keys, as fill creates them.
func (d *largeData) use(t *testing.T, keys []string) {
	t.Helper()
	name := strings.Join(slices.Sorted(slices.Values(keys)), " ")
	if d.templates[name] == "" {
		d.templates[name] = d.createTemplate(t, keys)
	}
	if d.current == d.templates[name] {
		return
	}
	d.current = d.templates[name]
	d.restartOn(t, d.current)
	d.eachBallast(t, func(key string, _ int) []string { return []string{"GET", key} })
}

func (d *largeData) createTemplate(t *testing.T, keys []string) string {
	t.Helper()
	d.current = ""
	d.restartOn(t, d.server.t.TempDir())
	d.eachBallast(t, func(key string, i int) []string { return []string{"SET", key, randomText(i, ballastSize)} })
	for _, key := range keys {
		d.client.fill(t, key)
	}
	d.client.do(t, "SAVE")
	d.checkPeak(t)
	d.Kill()
	template := d.server.t.TempDir()
	cloneDir(t, d.Dir, template)
	return template
}

func (d *largeData) eachBallast(t *testing.T, command func(key string, i int) []string) {
	t.Helper()
	d.client.do(t, "SELECT 9")
	for from := 0; from < ballastKeys; from += 100 {
		var pipeline [][]string
		for i := from; i < from+100; i++ {
			pipeline = append(pipeline, command(strconv.Itoa(i), i))
		}
		d.client.must(t, pipeline...)
	}
	d.client.do(t, "SELECT 0")
}

func (d *largeData) restartOn(t *testing.T, template string) {
	t.Helper()
	d.Kill()
	if err := os.RemoveAll(d.Dir); err != nil {
		t.Fatal(err)
	}
	cloneDir(t, template, d.Dir)
	d.Start()
	d.client = d.connect(t)
}

// cloneDir copies a data directory. Tables and value files are immutable, so it links those.
func cloneDir(t *testing.T, from, to string) {
	t.Helper()
	if err := filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(target, 0o700)
		case store.IsDataFile(path):
			return os.Link(path, target)
		}
		data, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(target, data, 0o600))
	}); err != nil {
		t.Fatal(err)
	}
}

// TestResidentSizeOfEveryCommand runs each case on a server with "maxmemory 64mb" and values of 200 MB. The peak includes the checkpoint
// that follows a write.
func TestResidentSizeOfEveryCommand(t *testing.T) {
	long.Test(t, "writes tens of gigabytes")
	s := startServer(t, "unlimited", "--appendfsync", "everysec", "--cluster-port", "-1", "--admin-port", "-1")
	d := largeData{server: s, templates: map[string]string{}}
	cases := allCases(t)
	slices.SortStableFunc(cases, func(a, b testCase) int { // the reads of the same keys share a process
		return cmp.Or(slices.Compare(a.keys, b.keys), cmp.Compare(a.desc().Flags&command.Write, b.desc().Flags&command.Write))
	})
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d.use(t, c.keys)
			writes := c.desc().Flags&command.Write != 0 || c.args[0] == "EVAL"
			if writes {
				d.current = ""
			}
			r, err := d.client.try(slices.Repeat([][]string{c.args}, c.repeat)...)
			if err != nil {
				d.current = ""
				t.Fatal(err)
			}
			c.checkError(t, r.err)
			if writes {
				d.client.do(t, "SAVE")
			}
			s.checkPeak(t)
		})
	}
}

// dataLimit is a "ulimit -d", in kB, without room for a copy of a large value. The stacks of threads count towards it.
const dataLimit = "600000"

// startCluster starts three voters under dataLimit. The first one is the leader.
func startCluster(t *testing.T) (servers []*server, clients []*client) {
	t.Helper()
	var members []*nodes.Server
	for range 3 {
		s := newServer(t, dataLimit, "--appendfsync", "everysec")
		servers, members = append(servers, s), append(members, s.Server)
	}
	nodes.FormCluster(members)
	if err := (nodes.CLI{Program: larderProgram}).AwaitVoters(timeout, members[0].Addr(), 3); err != nil {
		t.Fatal(err)
	}
	for _, s := range servers {
		clients = append(clients, s.connect(t))
	}
	return servers, clients
}

// TestClusterSurvivesLargeCommands has three nodes apply commands that write much more than their memory, and kills all three in the
// middle of one. Every node applies that entry again when it starts.
func TestClusterSurvivesLargeCommands(t *testing.T) {
	long.Test(t, "kills processes that hold hundreds of megabytes")
	servers, clients := startCluster(t)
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
		s.Kill()
	}
	for _, s := range servers {
		s.Launch()
	}
	for _, s := range servers {
		if got, want := s.connect(t).do(t, "LLEN sorted"), strconv.Itoa(largeSize/elementSize); got != want {
			t.Errorf("the list has %s elements after the restart, want %s", got, want)
		}
		s.checkPeak(t)
	}
}

// TestFollowerCatchesUpWithLargeEntries suspends a follower while the leader logs 200 entries of 1 MB.
func TestFollowerCatchesUpWithLargeEntries(t *testing.T) {
	long.Test(t, "writes hundreds of megabytes")
	servers, clients := startCluster(t)
	servers[2].Signal(t, syscall.SIGSTOP)
	clients[0].fill(t, "many")
	servers[2].Signal(t, syscall.SIGCONT)
	servers[1].checkPeak(t)
	servers[1].Kill()
	clients[0].await(t, "SET needs-the-follower 1", "OK")
	servers[0].checkPeak(t)
	servers[2].checkPeak(t)
}

// TestStandbyAppliesLargeCommands has a standby replay the archived log of commands that write much more than its memory.
func TestStandbyAppliesLargeCommands(t *testing.T) {
	long.Test(t, "writes hundreds of megabytes")
	location := t.TempDir()
	start := func(directives ...string) *server {
		return startServer(t, dataLimit, append(directives, "--appendfsync", "everysec", "--cluster-port", "-1", "--admin-port", strconv.Itoa(nodes.LocalPort(t)))...)
	}
	source := start("--backup-to", location, "--backup-log-interval", "1")
	c := source.connect(t)
	c.do(t, "SET first 1")
	if _, err := (nodes.CLI{Program: larderProgram}).Run(timeout, "backup", "now", "--addr", source.Addr()); err != nil {
		t.Fatal(err)
	}
	standby := start("--follow-from", location)
	follower := standby.connect(t)
	follower.await(t, "EXISTS first", "1")
	c.fill(t, "many")
	c.fill(t, "list")
	for range 200 { // these entries are tiny in the archive
		c.must(t, []string{"SET", "compressible", strings.Repeat("x", 1<<20)})
	}
	for _, line := range []string{"RENAME list renamed", "COPY renamed copy", "BF.RESERVE bloom 0.001 200000000", "BF.MADD bloom " + numbers(10_000), "SET last 1"} {
		c.do(t, line)
	}
	follower.await(t, "EXISTS last", "1")
	if got, want := follower.do(t, "LLEN copy"), strconv.Itoa(largeSize/elementSize); got != want {
		t.Errorf("the list has %s elements on the standby, want %s", got, want)
	}
	source.checkPeak(t)
	standby.checkPeak(t)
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
