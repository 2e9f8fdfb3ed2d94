package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// storedKind is a row of the table of limits in docs/databases.md.
type storedKind struct {
	name string
	// write has the commands that store one item, and probe replies with present while the item exists. # is the item's
	// number, and $ is a value of 1 KB.
	write           []string
	probe, present  string
	evicts, withTTL bool // by allkeys-lru, and by volatile-lru
}

var storedKinds = []storedKind{
	{"key", []string{"SET k# $"}, "EXISTS k#", ":1", true, false},
	{"key with TTL", []string{"SET k# $ EX 3600"}, "EXISTS k#", ":1", true, true},
	{"large collection", []string{"RPUSH k# $ $ $"}, "EXISTS k#", ":1", true, false},
	{"GRACE value", []string{"CACHE.FILL k# 0 1 $ GRACE 3600000"}, "CACHE.FETCH k# LEASE 0", "stale", true, true},
	{"cached absence", []string{"CACHE.FILL k#$ 0 3600000"}, "CACHE.FETCH k#$ LEASE 0", "absent", true, true},
	{"rate limiter", []string{"CACHE.LIMIT k#$ 1 BUCKET 1 3600000 10"}, "EXISTS k#$", ":1", true, true},
	{"lock", []string{"CACHE.LOCK k# $ 3600000"}, "EXISTS k#", ":1", false, false},
	{"blessed key", []string{"SET k# $ EX 3600", "BLESS SET k# NO-EVICT"}, "EXISTS k#", ":1", false, false},
}

const storedItems = 100

func (k *storedKind) do(c *servertest.Client, command string, item int) string {
	return c.Do(strings.Fields(strings.NewReplacer("#", fmt.Sprint(item), "$", strings.Repeat("v", 1000)).Replace(command))...)
}

// store writes the items to database 1, and checks that they count only towards that database's size.
func (k *storedKind) store(t *testing.T, c *servertest.Client) {
	t.Helper()
	c.Must("SELECT 1", "+OK\r\n")
	for i := range storedItems {
		for _, command := range k.write {
			if reply := k.do(c, command, i); reply[0] == '-' {
				t.Fatalf("%s: %s", command, reply)
			}
		}
	}
	servertest.Eventually(t, "all items are present", func() bool { return k.count(c) == storedItems })
	if databaseStat(c, 1, "bytes") < storedItems*1000 || databaseStat(c, 0, "bytes") > 0 {
		t.Fatalf("the items do not count towards database 1 alone: %s", c.Do("INFO", "dbstats"))
	}
}

func (k *storedKind) count(c *servertest.Client) (n int) {
	for i := range storedItems {
		if strings.Contains(k.do(c, k.probe, i), k.present) {
			n++
		}
	}
	return n
}

// TestEachKindOfDataAtDatabaseLimit checks that at its database's size limit, each kind of data is either evicted or kept while the
// database is full, as docs/databases.md specifies for the policy.
func TestEachKindOfDataAtDatabaseLimit(t *testing.T) {
	long.Costly(t, "fills a database with each kind of data")
	t.Parallel()
	const limit = 64 << 10
	for _, k := range storedKinds {
		t.Run(k.name, func(t *testing.T) {
			ts := start(t)
			c := ts.dial()
			for _, policy := range long.Or([]string{"noeviction", "volatile-lru", "allkeys-lru"}, []string{"allkeys-lru"}) {
				for _, cold := range long.Or([]bool{false, true}, []bool{true}) {
					c.Must("DB.CONFIG 1 MAXBYTES 0", "+OK\r\n")
					c.Must("FLUSHALL", "+OK\r\n")
					if k.store(t, c); cold {
						ts.makeCold()
					}
					c.Must(fmt.Sprint("DB.CONFIG 1 MAXBYTES ", limit, " POLICY ", policy), "+OK\r\n")
					evicts := policy == "allkeys-lru" && k.evicts || policy == "volatile-lru" && k.withTTL
					servertest.Eventually(t, fmt.Sprint("the limit is enforced under ", policy, ", cold: ", cold), func() bool {
						if evicts {
							return databaseStat(c, 1, "estimated") == 0 && databaseStat(c, 1, "bytes") <= limit
						}
						return databaseStat(c, 1, "full") == 1
					})
					bytes := databaseStat(c, 1, "bytes")
					if left := k.count(c); evicts && (bytes < limit*85/100 || left*1000 > limit) || !evicts && left != storedItems {
						t.Errorf("%s, cold: %t: %d items and %d bytes are left", policy, cold, left, bytes)
					}
				}
			}
		})
	}
}

// TestEachKindOfDataAtNodeLimit checks that at a maxmemory or maxdisk that no data fits into, exactly the evictable kinds
// of data disappear.
func TestEachKindOfDataAtNodeLimit(t *testing.T) {
	long.Test(t, "waits for the polls of the disk usage")
	t.Parallel()
	for _, limit := range []string{"maxmemory 1025kb", "maxdisk 1"} {
		for _, k := range storedKinds {
			t.Run(limit+" "+k.name, func(t *testing.T) {
				t.Parallel()
				ts := start(t, "db-config 1 policy allkeys-lru", "db-config 2 policy noeviction")
				c := ts.dial()
				k.store(t, c)
				for _, command := range []string{"SET witness 1", "SELECT 2", "SET kept 1", "SELECT 1"} {
					c.Must(command, "+OK\r\n")
				}
				ts.makeCold()
				c.Must("CONFIG SET "+limit, "+OK\r\n")
				want := storedItems
				if k.evicts {
					want = 0
				}
				servertest.Eventually(t, "the data that can be evicted is gone", func() bool { return c.Do("EXISTS", "witness") == ":0\r\n" && k.count(c) == want })
				if keys := databaseStat(c, 2, "keys"); keys != 1 {
					t.Errorf("the database without eviction has %d keys", keys)
				}
			})
		}
	}
}

// TestFeedsIndexesAndLibrariesAtDatabaseLimit checks that a feed's records count towards its database's size, while indexes and function
// libraries do not. All three survive eviction.
func TestFeedsIndexesAndLibrariesAtDatabaseLimit(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("FT.CREATE index SCHEMA a NUMERIC", "+OK\r\n")
	c.Do("FUNCTION", "LOAD", "#!lua name=library\nredis.register_function('f', function() return 1 end)")
	if bytes := databaseStat(c, 0, "bytes"); bytes > 0 {
		t.Errorf("a database without keys has %d bytes", bytes)
	}
	c.Must("FEED.CREATE changes", "+OK\r\n")
	writeKilobytes(t, c, 0, 100)
	if bytes := databaseStat(c, 0, "bytes"); bytes < 200*1000 {
		t.Errorf("100 KB of keys and their records have %d bytes", bytes)
	}
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY allkeys-lru", "+OK\r\n")
	servertest.Eventually(t, "keys are evicted", func() bool { return databaseStat(c, 0, "evicted_keys") > 0 })
	c.Must("EXISTS changes", ":1\r\n")
	if got := c.Do("FT._LIST") + c.Do("FUNCTION", "LIST"); !strings.Contains(got, "index") || !strings.Contains(got, "library") {
		t.Errorf("got %q", got)
	}
}

// TestShardSettingsReplaceOlderMetadata checks that if the cluster metadata has older database settings than a shard, as after a restore
// or recovery, the shard's settings win.
func TestShardSettingsReplaceOlderMetadata(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, meta := ts.dial(), ts.host.Node.Member.Meta.Load()
	c.Must("DB.CONFIG 0 MAXBYTES 64kb POLICY allkeys-lru", "+OK\r\n")
	old := meta.View().Metadata
	c.Must("DB.CONFIG 0 MAXBYTES 0", "+OK\r\n")
	writeKilobytes(t, c, 0, 200)
	if _, err := meta.Update(t.Context(), func(d metadata.Cluster) (metadata.Cluster, error) {
		d.Databases, d.DatabaseRevisions = old.Databases, old.DatabaseRevisions
		return d, nil
	}); err != nil {
		t.Fatal(err)
	}
	c.Must("DB.CONFIG 0", databaseConfigReply(0, "allkeys-lru"))
	servertest.Eventually(t, "the metadata has the shard's settings", func() bool { return meta.View().Metadata.Databases[0].MaxBytes == 0 })
	c.Must("DBSIZE", ":200\r\n")
}

// TestDiskRoomCountsDataThatIsNotEvicted checks that larder_disk_left falls near zero when a database without eviction fills maxdisk,
// even though a small evicting database exists beside it.
func TestDiskRoomCountsDataThatIsNotEvicted(t *testing.T) {
	long.Test(t, "fills maxdisk")
	t.Parallel()
	c := startWithMaxDisk(t, 16<<20, "db-config 0 maxbytes 1mb policy allkeys-lru").dial()
	writeKilobytes(t, c, 0, 100)
	c.Must("SELECT 1", "+OK\r\n")
	if refusal := setRandom(c, 0, 64<<20/diskValue); refusal != outOfDisk {
		t.Fatalf("got %q, want a refusal", refusal)
	}
	servertest.Eventually(t, "less than a tenth is left", func() bool { return infoOf(c, "larder_disk_left") < infoOf(c, "larder_disk_size")/10 })
}
