package transfer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/lardertest"
)

// writeLargeLog returns an AOF with 4 MB of strings in database 0, and a key that has expired.
func writeLargeLog(t *testing.T) string {
	commands := []string{"SET expired 1 PXAT 1000"}
	for i := range 400 {
		commands = append(commands, fmt.Sprintf("SET key%d %s", i, strings.Repeat("x", 10_000)))
	}
	return write(t, t.TempDir(), "large.aof", log(commands...))
}

func TestFileImportReportsEvictions(t *testing.T) {
	t.Parallel()
	path := writeLargeLog(t)
	check := func(o Import, want string) {
		t.Helper()
		o.Path, o.Existing = path, Refuse
		r, err := o.Run()
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(r.Evictions, "\n"); r.Whole() != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got the evictions %q, want %q", got, want)
		}
	}
	s := lardertest.Start(t)
	s.Do("DB.CONFIG", 1, "POLICY", "allkeys-lru", "MAXBYTES", "100mb")
	s.Do("DB.CONFIG", 2, "POLICY", "allkeys-lru", "MAXBYTES", "3mb")
	check(Import{To: s.Addr(), Databases: mustMap(t, "0:1")}, "")
	// The sizes show this, whether or not the eviction has begun. The file's values are compressed.
	check(Import{To: s.Addr(), Databases: mustMap(t, "0:2")}, "its limit is 3145728: to keep them, run DB.CONFIG 2 POLICY noeviction")
	s.Do("DB.CONFIG", 3, "POLICY", "allkeys-lru", "MAXBYTES", 4_050_000) // eviction begins below the limit
	check(Import{To: s.Addr(), Databases: mustMap(t, "0:3")}, "its limit is 4050000")

	to, do := startRedis(t) // it has a node's limit, and evicts before it replies
	do("CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru")
	check(Import{To: to, Dialer: viaSocket(to)}, "has evicted")
}

func TestRestoreRefusesADatabaseThatEvicts(t *testing.T) {
	t.Parallel()
	s := lardertest.Start(t)
	o := Import{To: s.Addr(), Databases: mustMap(t, "0:5")}
	s.Do("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	wantError(t, o.CheckRestorable(), "DB.CONFIG 5 POLICY noeviction")
	s.Do("DB.CONFIG", 5, "POLICY", "noeviction")
	if err := o.CheckRestorable(); err != nil {
		t.Fatal(err)
	}
	s.Do("CONFIG", "SET", "maxmemory-policy", "noeviction")
	s.Do("DB.CONFIG", 5, "POLICY", "volatile-ttl")
	wantError(t, o.CheckRestorable(), "volatile-ttl")
}
