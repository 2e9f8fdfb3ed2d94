package server

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/local"
)

// TestOnlyImportersWrite checks that during a live import, other clients see the server as a read-only replica of the source, also after
// a restart, and that blocked clients are served only once the import ends.
func TestOnlyImportersWrite(t *testing.T) {
	t.Parallel()
	ts := start(t)
	source, other := ts.dial(), ts.dial()
	other.Must("CONFIG SET import-mode yes", "+OK\r\n")
	source.Must("CLIENT IMPORT-SOURCE on", "+OK\r\n")
	other.Must("SET k v", "+OK\r\n")
	wantInfo := func(wants ...string) {
		t.Helper()
		info := other.Do("INFO", "replication")
		for _, want := range wants {
			if !strings.Contains(info, "\r\n"+want+"\r\n") {
				t.Errorf("%s is not in\n%s", want, info)
			}
		}
	}
	setProgress := func(stage string) {
		t.Helper()
		if got := source.Do("IMPORT.SET", keyspace.ProgressName(0), stage); got != "+OK\r\n" {
			t.Fatal(got)
		}
	}
	wantInfo("role:master")

	worker := ts.dial()
	worker.Send(servertest.Pipeline("BLPOP jobs 0"))
	ts.waitsFor("keys", 1)

	setProgress("copying 5 0 alone redis://old:6380")
	wantInfo("role:slave", "master_host:old", "master_port:6380", "master_link_status:up", "master_sync_in_progress:1", "slave_repl_offset:0")
	other.Must("ROLE", "*5\r\n$5\r\nslave\r\n$3\r\nold\r\n:6380\r\n$4\r\nsync\r\n:0\r\n")
	setProgress("history 77 0 alone redis://old:6380")
	wantInfo("master_sync_in_progress:0", "slave_repl_offset:77")
	other.Must("ROLE", "*5\r\n$5\r\nslave\r\n$3\r\nold\r\n:6380\r\n$9\r\nconnected\r\n:77\r\n")

	const refused = "-READONLY You can't write against a read only replica.\r\n"
	for _, write := range []string{"SET k w", "BLPOP l 0", "FLUSHDB", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "EVAL return{redis.call('SET',KEYS[1],1)} 1 k", "CACHE.LOCK lock me 1000"} {
		other.Must(write, refused)
	}
	other.Send(servertest.Pipeline("MULTI\nSET k w\nEXEC"))
	other.Want("+OK\r\n")
	if got := other.Reply(); got != refused {
		t.Errorf("SET in MULTI: %q", got)
	}
	if got := other.Reply(); !strings.HasPrefix(got, "-EXECABORT") {
		t.Errorf("EXEC: %q", got)
	}
	other.Must("GET k", servertest.Bulk("v"))
	reader := ts.dial() // a replica could be the source itself, which keeps its data after this error
	reader.Must("REPLCONF capa eof", "+OK\r\n")
	reader.Must("PSYNC ? -1", "-NOMASTERLINK Can't SYNC while not connected with my master\r\n")
	source.Must("SET k theirs", "+OK\r\n")
	other.Must("GET k", servertest.Bulk("theirs"))

	source.Must("RPUSH jobs theirs ours", ":2\r\n") // for the source's workers, not for clients blocked here
	source.Must("LPOP jobs", servertest.Bulk("theirs"))
	setProgress("")
	worker.Want("*2\r\n" + servertest.Bulk("jobs") + servertest.Bulk("ours"))
	setProgress("history 77 0 alone redis://old:6380")

	ts.end(false)
	ts = startFile(t, filepath.Join(filepath.Dir(ts.path), "larder.conf"))
	other = ts.dial()
	wantInfo("role:slave", "master_link_status:down", "slave_repl_offset:77")
	other.Must("SET k w", refused)
	other.Must("FLUSHALL", "+OK\r\n")
	wantInfo("role:master")
	other.Must("SET k w", "+OK\r\n")
}

// TestImportersLearnOfCancellation checks that CLIENT IMPORT-SOURCE ON reports a cancelled import until its progress is deleted. An
// importer would otherwise mistake the cancellation for a restart.
func TestImportersLearnOfCancellation(t *testing.T) {
	t.Parallel()
	ts := start(t, "import-mode yes")
	c, name := ts.dial(), keyspace.ProgressName(0)
	ts.host.Node.ExpireOff.Store(true) // delays the deletion
	c.Must("CLIENT IMPORT-SOURCE ON", "+OK\r\n")
	c.Must("IMPORT.SET "+name+" half", "+OK\r\n")
	c.Must("CONFIG SET import-mode no", "+OK\r\n")
	c.Must("CLIENT IMPORT-SOURCE ON", "-ERR Server is not in import mode: the import was given up\r\n")

	ts.host.Node.ExpireOff.Store(false)
	servertest.Eventually(t, "the progress is deleted", func() bool { return c.Do("IMPORT.GET", name) == "$-1\r\n" })
	c.Must("CLIENT IMPORT-SOURCE ON", "-ERR Server is not in import mode\r\n")
}

// TestNewImportOutlastsAnOldCancellation checks that a leader keeps a new import's progress for two seconds despite an earlier
// cancellation. A follower may forward that command before its import-mode yes reaches the leader.
func TestNewImportOutlastsAnOldCancellation(t *testing.T) {
	long.Test(t, "waits 3 s for the deletion of the progress")
	t.Parallel()
	ts := start(t)
	c, name, sh := ts.dial(), keyspace.ProgressName(0), ts.host.Node.Shard(1)
	c.Must("SET ready 1", "+OK\r\n")
	c.Must("CONFIG SET import-mode no", "+OK\r\n")
	cancelled := sh.Group.Now()
	servertest.Eventually(t, "the cancellation is old", func() bool { return sh.Group.Now() > cancelled+1000 })

	b := &engine.Batch{Replies: new(local.RemovedKeyCounter)}
	args := [][]byte{[]byte("IMPORT.SET"), []byte(name), []byte("claim")}
	b.Add(engine.Call{Descriptor: command.Lookup(args[0]), Importer: true}, args)
	if err := sh.ProposeAndWait(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the progress is deleted", func() bool { return c.Do("IMPORT.GET", name) == "$-1\r\n" })
	if kept := sh.Group.Now() - sh.Engine.Keys().Imported(); kept < 2000 {
		t.Errorf("the progress was deleted after %d ms", kept)
	}
}
