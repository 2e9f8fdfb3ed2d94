package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// dialIn returns a client that has selected db.
func dialIn(ts *testServer, db int) *servertest.Client {
	c := ts.dial()
	c.Must(fmt.Sprint("SELECT ", db), "+OK\r\n")
	return c
}

// claimDatabase returns an importer that has claimed db, and a function that releases it.
func claimDatabase(ts *testServer, db int) (importer *servertest.Client, release func()) {
	c := dialIn(ts, db)
	c.Must("CLIENT IMPORT-SOURCE DATABASES", "+OK\r\n")
	store := func(text string) {
		if got := c.Do("IMPORT.SET", keyspace.ClaimName(0), text); got != "+OK\r\n" {
			c.T.Fatalf("IMPORT.SET returned %q", got)
		}
	}
	store("history 77 0 alone redis://old:6380")
	return c, func() { store("") }
}

func TestClaimRefusesOnlyWritesToItsDatabase(t *testing.T) {
	t.Parallel()
	for _, db := range []int{0, 2} {
		ts := start(t)
		importer, release := claimDatabase(ts, db)
		inside, outside := dialIn(ts, db), dialIn(ts, 1)
		refused := "-" + command.DatabaseClaimed(db) + "\r\n"
		importer.Must("SET k theirs", "+OK\r\n")
		for _, write := range []string{"SET k w", "BLPOP l 0", "FLUSHDB", "MOVE k 1", "EVAL return(redis.call('DEL','k')) 0", "FEED.CREATE f", "CACHE.PURGE 0 k"} {
			if got := inside.Do(strings.Fields(write)...); got != refused {
				t.Errorf("%s in database %d returned %q, want %q", write, db, got, refused)
			}
		}
		outside.Must("SET k ours", "+OK\r\n")
		for _, write := range []string{
			"MOVE k %d", "COPY k c DB %d", "SWAPDB 1 %d",
			"EVAL redis.call('SELECT',%d)return(redis.pcall('DEL','k')) 0", "EVAL return(redis.pcall('SWAPDB',1,%d)) 0",
		} {
			outside.Must(fmt.Sprintf(write, db), refused)
		}
		outside.Send(servertest.Pipeline(fmt.Sprintf("MULTI\nSELECT %d\nDEL k\nDISCARD", db)))
		for _, want := range []string{"+OK\r\n", "+QUEUED\r\n", refused, "+OK\r\n"} {
			outside.Want(want)
		}
		outside.Must("FEED.CREATE f", "+OK\r\n")
		outside.Must("COPY k c DB 3", ":1\r\n")
		outside.Must("FLUSHDB", "+OK\r\n")
		inside.Must("GET k", servertest.Bulk("theirs"))
		wantContains(t, outside.Do("INFO", "replication"), "\nrole:master\r", fmt.Sprintf("\nimport_db%d:state=following,offset=77\r", db))

		outside.Must("CONFIG SET import-mode no", "+OK\r\n")
		importer.Must("APPEND k !", ":7\r\n")
		release()
		inside.Must("APPEND k !", ":8\r\n")
	}
}

func TestClaimSuspendsOnlyItsExpiryAndPops(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	ts := start(t, "hz 100")
	waiting, worker, other := dialIn(ts, 2), dialIn(ts, 1), dialIn(ts, 1)
	waiting.Send(servertest.Pipeline("BLPOP jobs 0"))
	worker.Send(servertest.Pipeline("BLPOP jobs 0"))
	ts.waitsFor("keys", 2)
	importer, release := claimDatabase(ts, 2)
	importer.Must("SET n 1 PXAT 1", "+OK\r\n")
	importer.Must("RPUSH jobs theirs ours", ":2\r\n")
	other.Must("RPUSH jobs first", ":1\r\n")
	worker.Want(servertest.Encode("jobs", "first"))

	other.Must("SET brief 1 PX 1", "+OK\r\n")
	reader := dialIn(ts, 2)
	servertest.Eventually(t, "the other database's key is deleted", func() bool {
		importer.Must("SET busy 1", "+OK\r\n")
		reader.Must("GET n", "$-1\r\n")
		return other.Do("DBSIZE") == ":0\r\n"
	})
	importer.Must("INCR n", ":2\r\n")
	importer.Must("LPOP jobs", servertest.Bulk("theirs"))
	release()
	waiting.Want(servertest.Encode("jobs", "ours"))
	servertest.Eventually(t, "the imported key is deleted", func() bool { return reader.Do("DBSIZE") == ":1\r\n" })
}

func TestClaimSuspendsOnlyItsEviction(t *testing.T) {
	t.Parallel()
	ts := start(t, policy("allkeys-lru")...)
	importer, _ := claimDatabase(ts, 2)
	const imported = 1000
	fill(importer, "k", 0, imported)
	cache := ts.dial()
	for n := 0; infoOf(cache, "evicted_keys") < 2*imported; n += imported {
		fill(cache, "k", n, n+imported)
	}
	if present := countPresent(importer, "k", 0, imported); present != imported {
		t.Errorf("%d of %d imported keys are left", present, imported)
	}
}

func TestDatabaseImportersNeedPermission(t *testing.T) {
	t.Parallel()
	ts := start(t)
	admin := ts.dial()
	for _, rules := range []string{"+@all -@dangerous", "+@all db=1"} {
		admin.Must("ACL SETUSER app reset on nopass ~* "+rules, "+OK\r\n")
		c := ts.dial()
		c.Must("AUTH app any", "+OK\r\n")
		if got := c.Do("CLIENT", "IMPORT-SOURCE", "DATABASES"); !strings.HasPrefix(got, "-NOPERM") {
			t.Errorf("a user with %s got %q, want NOPERM", rules, got)
		}
	}
}

// An importer batches the commands of all its databases in one transaction, which must not bind them to one shard.
func TestImportCombinesOnlyTheDatabasesOfOneCommand(t *testing.T) {
	t.Parallel()
	ts := start(t)
	claimDatabase(ts, 2)
	claimDatabase(ts, 3)
	importer, _ := claimDatabase(ts, 1)
	importer.Must("MULTI", "+OK\r\n")
	for _, queued := range []string{"SET k v", "SELECT 2", "SET k v", "MOVE k 3", "SELECT 1"} {
		importer.Must(queued, "+QUEUED\r\n")
	}
	importer.Must("EXEC", "*5\r\n+OK\r\n+OK\r\n+OK\r\n:1\r\n+OK\r\n")
	want := keyspace.DatabasesOf(2).Union(keyspace.DatabasesOf(3))
	if got := ts.host.Node.Combined.Groups(); len(got) != 1 || got[0] != want {
		t.Errorf("the combined databases are %v, want only %v", got, want)
	}
}
