package integration

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

func TestSecondServerOnSameDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SET", "k", "v")
	out := newLarder(t, s.Dir).WantRefusal()
	wantContains(t, out, s.Dir)
	conn.want(t, bulk("v"), "GET", "k")
	s.Kill()
	s.Start() // the second server must not have damaged anything
	connect(t, s).want(t, bulk("v"), "GET", "k")
}

// The server's output may be redirected to a file named log in its data directory, and that file may later be deleted.
func TestFileNamedLogInDataDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	logFile := filepath.Join(dir, "log")
	if err := os.WriteFile(logFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s := startLarderIn(t, dir)
	connect(t, s).want(t, "+OK\r\n", "SET", "k", "v")
	s.Kill()
	if err := os.Remove(logFile); err != nil {
		t.Fatal(err)
	}
	s.Start()
	connect(t, s).want(t, bulk("v"), "GET", "k")
}

func TestUnusableDataDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	t.Run("read-only", func(t *testing.T) {
		dir := t.TempDir()
		s := newLarder(t, dir)
		if os.Geteuid() == 0 {
			// Root can write anywhere, so run the server as an unprivileged user.
			openParents(t, dir)
			runAsNobody(t, s)
		}
		if err := os.Chmod(dir, 0o555); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.Chmod(dir, 0o755) })
		wantContains(t, s.WantRefusal(), "permission denied")
	})
	t.Run("a file", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		wantContains(t, newLarder(t, file).WantRefusal(), file)
	})
}

// openParents makes the parents of dir accessible to all users.
func openParents(t *testing.T, dir string) {
	t.Helper()
	for at := filepath.Dir(dir); at != os.TempDir() && at != "/"; at = filepath.Dir(at) {
		if err := os.Chmod(at, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

// runAsNobody makes the server run as an unprivileged user, with setpriv. That user may be unable to access the binary, so it is copied next
// to the data directory.
func runAsNobody(t *testing.T, s *nodes.Server) {
	t.Helper()
	program := filepath.Join(filepath.Dir(s.Dir), "larder")
	if out, err := exec.Command("cp", s.Program, program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.Program, s.Wrapper = program, []string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}
}

// limitFileSize makes the server start with a file size limit.
func limitFileSize(s *nodes.Server, kib int) { setUlimit(s, fmt.Sprint("-f ", kib)) }

// setUlimit makes the server start with one of bash's ulimits, which it cannot raise even as root.
func setUlimit(s *nodes.Server, limit string) {
	const script = `ulimit $0
without="setpriv --bounding-set=-sys_resource --inh-caps=-sys_resource"
if $without true 2>/dev/null; then exec $without "$@"; fi
exec "$@"`
	s.Wrapper = []string{"/bin/bash", "-c", script, limit}
}

// fillDiskAndRecover writes until the server rejects a write or exits. It then calls makeRoom, restarts the server, and checks every acknowledged
// write.
func fillDiskAndRecover(t *testing.T, s *nodes.Server, makeRoom func()) {
	t.Helper()
	s.Start()
	conn := connect(t, s)
	value := func(i int) string { // incompressible, also with a shared dictionary
		random := make([]byte, 3000)
		_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(random)
		return string(random)
	}
	acknowledged := 0
	var outcome string
	for ; outcome == ""; acknowledged++ {
		if acknowledged == 50_000 {
			t.Fatalf("50000 writes of 3000 bytes were acknowledged on a small disk")
		}
		conn.enqueue("SET", fmt.Sprint("full:", acknowledged), value(acknowledged))
		err := conn.flush()
		reply := ""
		if err == nil {
			reply, err = conn.readReply()
		}
		switch {
		case err != nil:
			outcome = "the connection was closed"
		case reply != "+OK\r\n":
			outcome = reply
		}
	}
	acknowledged-- // the last write failed
	t.Logf("after %d writes: %q", acknowledged, outcome)
	if outcome == "the connection was closed" {
		_ = s.Wait(t)
		if out := s.Output(); !strings.Contains(out, "no space left") && !strings.Contains(out, "too large") {
			t.Errorf("the server exited without reporting the full disk:\n%s", out)
		}
	} else {
		if !strings.HasPrefix(outcome, "-MISCONF ") && !strings.HasPrefix(outcome, "-OOM ") {
			t.Errorf("SET on a full disk returned %q, want MISCONF or OOM", outcome)
		}
		if reply := conn.do(t, "GET", "full:0"); reply != bulk(value(0)) {
			t.Errorf("GET on a full disk returned %s, want the stored value", shorten(reply))
		}
		s.Kill()
	}
	if out := s.Output(); strings.Contains(out, "goroutine ") {
		t.Errorf("the server printed a stack trace instead of an error:\n%s", out)
	}
	makeRoom()
	s.Start()
	conn = connect(t, s)
	for i := range acknowledged {
		if reply := conn.do(t, "GET", fmt.Sprint("full:", i)); reply != bulk(value(i)) {
			t.Fatalf("acknowledged write %d of %d reads as %s, want %s", i, acknowledged, shorten(reply), shorten(value(i)))
		}
	}
	conn.want(t, "+OK\r\n", "SET", "again", "writable")
}

// A damaged file may make the server exit with the file's name, at startup or on the first read, or it may make reads fail. It must never
// change or hide data.
func TestDamagedFilesAreReported(t *testing.T) {
	long.Test(t, "starts a process for each damaged file")
	t.Parallel()
	const keys = 3000
	s := startLarder(t)
	conn := connect(t, s)
	fillKeys(t, conn, keys)
	conn.save(t)
	conn.want(t, "+OK\r\n", "SET", "last", "written")
	s.Terminate() // a clean shutdown confirms the end of the log, so that damage cannot be taken for a torn write

	var files []string
	err := filepath.WalkDir(s.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		original, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if len(original) == 0 {
			continue
		}
		name, err := filepath.Rel(s.Dir, file)
		if err != nil {
			t.Fatal(err)
		}
		damages := map[string][]byte{"cut in half": original[:len(original)/2]}
		used := len(bytes.TrimRight(original, "\x00"))
		for _, at := range []int{0, used / 2, used - 1} {
			flipped := bytes.Clone(original)
			if at >= 0 {
				flipped[at] ^= 0x10
				damages[fmt.Sprintf("byte %d flipped", at)] = flipped
			}
		}
		for damage, content := range damages {
			t.Run(name+" "+damage, func(t *testing.T) { startDamaged(t, s.Dir, name, content, keys) })
		}
	}
}

// startDamaged starts a server on a copy of a data directory in which one file has been replaced with content.
func startDamaged(t *testing.T, from, name string, content []byte, keys int) {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("cp", "-a", from+"/.", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
		t.Fatal(err)
	}
	s := newLarder(t, dir)
	s.Launch()
	if err := s.AwaitReady(); err != nil {
		wantExitNamingFile(t, s, name)
		return
	}
	readDamaged(t, s, name, keys)
}

// wantExitNamingFile checks that the process failed with an error that names the file, and without a stack trace.
func wantExitNamingFile(t *testing.T, s *nodes.Server, name string) {
	t.Helper()
	if err := s.Wait(t); err == nil {
		t.Errorf("the server exited with code 0, want a failure")
	}
	out := s.Output()
	if !strings.Contains(out, filepath.Base(name)) {
		t.Errorf("the server exited without naming %s:\n%s", name, out)
	}
	if strings.Contains(out, "panic:") || strings.Contains(out, "goroutine ") {
		t.Errorf("the server exited with a stack trace:\n%s", out)
	}
}

// readDamaged reads all keys. Each read must return the correct value or an error, unless the process exits and names the file.
func readDamaged(t *testing.T, s *nodes.Server, name string, keys int) {
	t.Helper()
	conn := connect(t, s)
	reported := 0
	written := func(i int) (key, value string) {
		if i == keys {
			return "last", "written"
		}
		return filledKey(i)
	}
	for i := range keys + 1 {
		key, _ := written(i)
		conn.enqueue("GET", key)
	}
	if err := conn.flush(); err != nil {
		wantExitNamingFile(t, s, name)
		return
	}
	for i := range keys + 1 {
		key, value := written(i)
		reply, err := conn.readReply()
		switch {
		case err != nil:
			wantExitNamingFile(t, s, name)
			return
		case reply == bulk(value):
		case strings.HasPrefix(reply, "-CLUSTERDOWN"):
			t.Fatalf("the server runs without its shard, but should have exited:\n%s", s.Output())
		case reply[0] == '-':
			reported++
		default:
			t.Fatalf("%s is %s, want %s or an error", key, shorten(reply), shorten(value))
		}
	}
	t.Logf("%d keys were correct, and %d returned errors", keys+1-reported, reported)
	if reported > 0 {
		if reads := infoNumber(t, conn, "cold_reads"); reads > 10*keys {
			t.Errorf("a pipeline of %d keys caused %d reads from the disk, want at most ten for each", keys, reads)
		}
	}
}

// A server whose last log record is torn starts without that record. An idle log confirms its last record within a second, after which it
// no longer counts as torn. So the kill must be quick, and the test retries if it was too late.
func TestTornTail(t *testing.T) {
	t.Parallel()
	for range 5 {
		if s := startWithTornTail(t); s != nil {
			conn := connect(t, s)
			for i := range 500 {
				key, value := filledKey(i)
				conn.want(t, bulk(value), "GET", key)
			}
			conn.want(t, "$-1\r\n", "GET", "last")
			return
		}
	}
	t.Error("the server refused to start with a torn tail in all attempts")
}

// startWithTornTail starts a server whose last write is torn. It returns nil if the server refuses to start.
func startWithTornTail(t *testing.T) *nodes.Server {
	t.Helper()
	s := startLarder(t)
	conn := connect(t, s)
	fillKeys(t, conn, 500)
	conn.want(t, "+OK\r\n", "SET", "last", strings.Repeat("z", 300))
	s.Kill()
	tail := lastLogSegment(t, s.Dir)
	content, err := os.ReadFile(tail)
	if err != nil {
		t.Fatal(err)
	}
	clear(content[bytes.LastIndex(content, tornMarker):][:len(tornMarker)]) // a single flipped bit would count as corruption, not as a torn write
	if err := os.WriteFile(tail, content, 0o644); err != nil {
		t.Fatal(err)
	}
	s.Launch()
	if err := s.AwaitReady(); err != nil {
		t.Logf("refused:\n%s", s.Output())
		return nil
	}
	return s
}

// tornMarker occurs only in the write that is torn.
var tornMarker = []byte("zzzzzzzz")

// lastLogSegment returns the most recently modified file that contains tornMarker.
func lastLogSegment(t *testing.T, dir string) string {
	t.Helper()
	var newest string
	var newestTime int64
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(content, tornMarker) {
			return err
		}
		info, err := d.Info()
		if err == nil && info.ModTime().UnixNano() > newestTime {
			newest, newestTime = path, info.ModTime().UnixNano()
		}
		return err
	})
	if err != nil || newest == "" {
		t.Fatalf("no file in %s contains the last write: %v", dir, err)
	}
	return newest
}
