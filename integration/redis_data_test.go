package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// The server warns about Redis data files in its data directory, and larder import loads them.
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

			larder := startLarderIn(t, old.Dir)
			larder.AwaitOutput(t, "ignoring a redis-server data file")
			larder.AwaitOutput(t, "name="+name)
			larder.Terminate()

			larder = startLarder(t, "--databases", "128")
			if code, out := runImport(t, larder, filepath.Join(old.Dir, name)); code != 0 {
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
				found, err := filepath.Glob(filepath.Join(old.Dir, name, pattern))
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
