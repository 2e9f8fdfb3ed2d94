package integration

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// randomText returns n incompressible bytes.
func randomText(n int) string {
	b := make([]byte, n)
	rand.Read(b)
	return string(b)
}

// A cache in one shard evicts neither the jobs nor the sessions in others, although the queue is larger and has been moved.
func TestCacheEvictsNothingFromOtherShards(t *testing.T) {
	long.Test(t, "moves databases, and fills a node")
	t.Parallel()
	for name, limits := range map[string][]string{
		"memory": {"--overflow", "no", "--maxmemory", "48mb"},
		"disk":   {"--maxdisk", "64mb", "--maxmemory", "32mb"},
	} {
		t.Run(name, func(t *testing.T) {
			const queues, sessions, size = 200, 200, 100_000
			s := newMember(t, nil, append(limits, "--maxmemory-policy", "allkeys-lru", "--appendfsync", "no")...)
			s.Start()
			cache, jobs, logins := connect(t, s), connectTo(t, s, 1), connectTo(t, s, 2)
			jobs.want(t, ":1\r\n", "RPUSH", "first", "job")
			jobs.want(t, "*2\r\n"+bulk("first")+bulk("job"), "BRPOP", "first", "0")
			for _, db := range []string{"1", "2"} {
				mustRunLarder(t, clusterArgs(s, []string{"move-database", db, "--to", "new", "--force", "--watch"})...)
			}
			for i := range queues {
				jobs.want(t, ":1\r\n", "RPUSH", fmt.Sprint("queue:", i), randomText(size))
			}
			for i := range sessions {
				logins.want(t, "+OK\r\n", "SET", fmt.Sprint("session:", i), randomText(size/10))
			}
			const pages = 1500
			for i := range pages {
				cache.want(t, "+OK\r\n", "SET", fmt.Sprint("page:", i), randomText(size))
			}
			if cache.do(t, "DBSIZE") == ":"+strconv.Itoa(pages)+"\r\n" {
				t.Fatal("no page was evicted")
			}
			jobs.want(t, ":"+strconv.Itoa(queues)+"\r\n", "DBSIZE")
			logins.want(t, ":"+strconv.Itoa(sessions)+"\r\n", "DBSIZE")
		})
	}
}

func TestRestoredQueueIsEvictedLast(t *testing.T) {
	long.Test(t, "restores a database, and fills a node")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--backup-to", location, "--overflow", "no", "--maxmemory", "32mb", "--appendfsync", "no")
	s.Start()
	cache, jobs := connect(t, s), connectTo(t, s, 1)
	jobs.want(t, ":2\r\n", "RPUSH", "jobs", "first", randomText(6<<20))
	jobs.want(t, "*2\r\n"+bulk("jobs")+bulk("first"), "BLPOP", "jobs", "0")
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	jobs.want(t, "+OK\r\n", "FLUSHDB")
	cache.want(t, "+OK\r\n", "DB.CONFIG", "2", "POLICY", "noeviction")
	mustRunLarder(t, "restore", location, "--db", "1:2", "--into", s.Addr())

	restored := connectTo(t, s, 2)
	restored.want(t, "*1\r\n"+bulk("jobs"), "KEYS", "*")
	cache.want(t, "+OK\r\n", "DB.CONFIG", "2", "POLICY", "allkeys-lru", "MAXBYTES", "8mb")
	for i := range 100 {
		restored.want(t, "+OK\r\n", "SET", fmt.Sprint("page:", i), randomText(100_000))
	}
	eventually(t, "pages are evicted", func() bool { return len(restored.do(t, "KEYS", "page:*")) < 50*len(bulk("page:10")) })
	restored.want(t, ":1\r\n", "EXISTS", "jobs")
}
