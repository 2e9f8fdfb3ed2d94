package integration

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/datadir"
)

// The first start in a directory of Redis imports its files, and so does larder import.
func TestImportRedisDataDirectory(t *testing.T) {
	t.Parallel()
	for name, appendOnly := range map[string]string{"dump.rdb": "no", "appendonlydir": "yes"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old := nodes.StartRedis(t, "--appendonly", appendOnly, "--databases", "128")
			from := connect(t, old)
			fillKeys(t, from, 3000)
			if appendOnly == "yes" { // puts some of the data in the base file, and the rest in the incremental log
				from.want(t, "+Background append only file rewriting started\r\n", "BGREWRITEAOF")
				eventually(t, "the rewrite ends", func() bool { return strings.Contains(from.do(t, "INFO", "persistence"), "aof_rewrite_in_progress:0") })
			}
			seed := newSeed(t)
			fillAllTypes(t, old, seed, long.Or(largeCollectionSize, 5000))
			// When the log is replayed, this key's TTL may have passed before the second INCR.
			from.want(t, ":1\r\n", "INCR", "counter")
			from.enqueue("PEXPIRE", "counter", "5000") // one pipeline, so that a slow disk cannot delay the commands in between
			from.enqueue("INCR", "counter")
			from.enqueue("PERSIST", "counter")
			if err := from.flush(); err != nil {
				t.Fatal(err)
			}
			for _, want := range []string{":1\r\n", ":2\r\n", ":1\r\n"} {
				if got, err := from.readReply(); err != nil || got != want {
					t.Fatalf("the counter: %q, %v; want %q", got, err, want)
				}
			}
			from.want(t, "+OK\r\n", "MULTI")
			from.want(t, "+QUEUED\r\n", "LPUSH", "{t}a", "x", "y")
			from.want(t, "+QUEUED\r\n", "RENAME", "{t}a", "{t}b")
			from.want(t, "*2\r\n:2\r\n+OK\r\n", "EXEC")
			if appendOnly == "no" {
				from.want(t, "+OK\r\n", "SAVE")
			} else { // Redis 7.0 does not log a BITFIELD that creates a key of zeros, so compare with the reloaded log
				from.want(t, "+OK\r\n", "DEBUG", "LOADAOF")
			}
			digest := digestOf(t, from)
			old.Terminate()

			larder := startLarderIn(t, old.Dir, "--appendonly", appendOnly, "--databases", "128")
			connect(t, larder).want(t, digest, "DEBUG", "DIGEST")
			larder.Kill()
			larder.Start()
			connect(t, larder).want(t, digest, "DEBUG", "DIGEST")
			larder.Terminate()

			imported := filepath.Join(old.Dir, name+".imported")
			larder = startLarder(t, "--databases", "128")
			if code, out := runImport(t, larder, imported); code != 0 {
				t.Fatalf("the import exited with code %d, want 0: %s", code, out)
			}
			to := connect(t, larder)
			to.want(t, digest, "DEBUG", "DIGEST")
			if appendOnly == "no" {
				return
			}

			// Before Redis 7.0, the base and the log were one file. A crash may truncate it in a command that was never acknowledged.
			singleFile := filepath.Join(t.TempDir(), "appendonly.aof")
			var all []byte
			for _, pattern := range []string{"*.base.rdb", "*.incr.aof"} {
				found, err := filepath.Glob(filepath.Join(imported, pattern))
				if err != nil || len(found) != 1 {
					t.Fatalf("%s matches %v (%v), want one file", pattern, found, err)
				}
				b, err := os.ReadFile(found[0])
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, b...)
			}
			if err := os.WriteFile(singleFile, append(all, "*3\r\n$3\r\nSET\r\n$4\r\nha"...), 0o644); err != nil {
				t.Fatal(err)
			}
			if code, out := runImport(t, larder, singleFile, "--existing", "replace"); code != 0 || !strings.Contains(out, "was truncated") {
				t.Fatalf("the import exited with code %d, want 0 and a truncation warning: %s", code, out)
			}
			to.want(t, digest, "DEBUG", "DIGEST")
		})
	}
}

// redisDump returns an RDB file in which each key has the value 1.
func redisDump(keys ...string) []byte {
	dump := []byte("REDIS0009\xfe\x00")
	for _, key := range keys {
		dump = append(append(append(dump, 0, byte(len(key))), key...), 1, '1')
	}
	return append(dump, 0xff, 0, 0, 0, 0, 0, 0, 0, 0)
}

func writeDump(t *testing.T, s *nodes.Server, dump []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(s.Dir, "dump.rdb"), dump, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRedisFilesAreImportedOnlyIntoAnUnusedDatabase(t *testing.T) {
	t.Parallel()
	s := startLarder(t, "--cluster-enabled", "yes", "--shards", "2")
	s.Terminate()
	writeDump(t, s, redisDump("a", "b")[:15])
	wantContains(t, s.WantRefusal(), "cannot import")

	writeDump(t, s, redisDump("a", "b"))
	s.Start()
	wantValue(t, s, "a", "1")
	wantValue(t, s, "b", "1")
	mustSet(t, s, "a", "2")
	s.Kill()

	writeDump(t, s, redisDump("a", "c"))
	wantContains(t, s.WantRefusal(), "files of Redis that may be newer")

	dump := filepath.Join(s.Dir, "dump.rdb")
	if err := os.Rename(dump+".imported", dump); err != nil { // as if it could not be renamed
		t.Fatal(err)
	}
	s.Start()
	wantValue(t, s, "a", "2")
	mustRunLarder(t, "export", dump, "--from", s.Addr())
	s.Kill()
	s.Start()
	if left, _ := filepath.Glob(dump + "*"); len(left) != 2 || filepath.Ext(left[0]) != ".ignored" {
		t.Errorf("the directory has %v, want two ignored files", left)
	}
}

// A package starts the server before its operator can put a file into its directory.
func TestExportIsImportedIntoAnotherNodeThatHasStarted(t *testing.T) {
	t.Parallel()
	source, target := startLarder(t), startLarder(t)
	exportTo := func(s *nodes.Server) {
		mustRunLarder(t, "export", filepath.Join(s.Dir, "dump.rdb"), "--from", source.Addr())
		s.Terminate()
	}
	mustSet(t, source, "job", "1")
	exportTo(target)
	target.Start()
	wantValue(t, target, "job", "1")
	exportTo(target)
	wantContains(t, target.WantRefusal(), "may be newer")

	mustRunLarder(t, "export", filepath.Join(source.Dir, "dump.rdb"), "--from", source.Addr())
	connect(t, source).want(t, ":1\r\n", "DEL", "job")
	source.Terminate()
	source.Start()
	connect(t, source).want(t, ":0\r\n", "DBSIZE")
}

func TestFirstStartImportsWhateverClientsMayDo(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t)
	from := connect(t, old)
	from.want(t, ":2\r\n", "RPUSH", "list", "a", "b")
	from.want(t, "$1\r\nl\r\n", "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('one', function() return 1 end)")
	from.want(t, "+OK\r\n", "SAVE")
	old.Terminate()
	leftover, socket := filepath.Join(old.Dir, "larder-import-123"), filepath.Join(old.Dir, "larder.sock")
	if err := errors.Join(os.MkdirAll(filepath.Join(leftover, "store"), 0o700), os.WriteFile(socket, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	s := newLarder(t, old.Dir, "--maxclients", "1", "--unixsocket", "larder.sock",
		"--rename-command", "RESTORE", "", "--rename-command", "FUNCTION", "")
	s.Launch()
	s.AwaitOutput(t, "Ready to accept")
	wantContains(t, s.Output(), "keys=1 libraries=1")
	if _, err := os.Stat(leftover); err == nil {
		t.Error("the directory of a killed import has remained")
	}
}

func TestFirstStartImportsNothingWhileItsPortIsTaken(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir())
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	s.Port = other.Addr().(*net.TCPAddr).Port
	writeDump(t, s, redisDump("a"))
	wantContains(t, s.WantRefusal(), "its Redis may still be running")
	if _, err := os.Stat(filepath.Join(s.Dir, "dump.rdb")); err != nil {
		t.Error(err)
	}
}

// The last release rejects the identity of a directory whose import is unfinished.
func TestFailedImportLeavesTheDirectoryAsItWas(t *testing.T) {
	t.Parallel()
	for _, wasStarted := range []bool{false, true} {
		for _, length := range []int{10, len(redisDump("a", "b")) - 10} { // before the first key, and after it
			s := newLarder(t, t.TempDir())
			if wasStarted {
				s.Start()
				s.Terminate()
			}
			writeDump(t, s, redisDump("a", "b")[:length])
			wantContains(t, s.WantRefusal(), "cannot import")
			if id, exists, err := datadir.LoadIdentity(s.Dir); err != nil || id.Provisional || exists && !wasStarted {
				t.Errorf("started before: %t; %d bytes: the identity is %+v, %v", wasStarted, length, id, err)
			}
			if err := os.Remove(filepath.Join(s.Dir, "dump.rdb")); err != nil {
				t.Fatal(err)
			}
			s.Start()
			connect(t, s).want(t, ":0\r\n", "DBSIZE")
			s.Terminate()
		}
	}
}

func TestInterruptedImportAtTheFirstStartIsRepeated(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--requirepass", "secret")
	s.Launch()
	s.AwaitOutput(t, "Ready to accept")
	c := connect(t, s)
	c.want(t, "+OK\r\n", "AUTH", "secret")
	c.want(t, "+OK\r\n", "SET", "partial", "1")
	s.Kill()
	id, _, err := datadir.LoadIdentity(s.Dir)
	id.Provisional = true
	if err := errors.Join(err, id.Save(s.Dir)); err != nil {
		t.Fatal(err)
	}
	writeDump(t, s, redisDump("a"))
	s.Launch()
	s.AwaitOutput(t, "Ready to accept")
	c = connect(t, s)
	wantContains(t, c.do(t, "DBSIZE"), "NOAUTH") // the new cluster has the configuration's password too
	c.want(t, "+OK\r\n", "AUTH", "secret")
	c.want(t, "*2\r\n$1\r\n1\r\n$-1\r\n", "MGET", "a", "partial")
}

func TestOneOfTheExpectedNodesImports(t *testing.T) {
	t.Parallel()
	members := newBootstrapMembers(t, 3)
	writeDump(t, members[2], redisDump("a"))
	startTogether(members)
	wantValue(t, members[0], "a", "1")
}

func TestDirectoryOfARunningRedisIsRefused(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	t.Parallel()
	redis := nodes.StartRedis(t)
	connect(t, redis).want(t, "+OK\r\n", "SAVE")
	wantContains(t, newLarder(t, redis.Dir).WantRefusal(), "a redis-server is running")
}
