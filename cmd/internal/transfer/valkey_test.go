package transfer

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/redistest"
)

func runLines(t *testing.T, c *redistest.Client, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if reply := c.Do(redistest.Words(t, line)...); strings.HasPrefix(reply, "-") {
			t.Fatalf("%.100s: %s", line, reply)
		}
	}
}

// setLargeHash creates a hash that is imported in parts. Its fields are f0 to f599.
func setLargeHash(c *redistest.Client, key string) {
	args := []string{"HSET", key}
	for i := range 600 {
		random := make([]byte, 2000)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(random) // never fails
		args = append(args, fmt.Sprint("f", i), string(random))
	}
	c.Do(args...)
}

func TestValkeyLoadsAnExport(t *testing.T) {
	t.Parallel()
	from, source := startLarder(t)
	setLargeHash(source, "large")
	setLargeHash(source, "plain")
	runLines(t, source, "SET string v PXAT 4000000000000", "SETBIT bits 100 1", "PFADD hll a b", "RPUSH list a 1", "SADD set a", "ZADD zset 1.5 a -inf b",
		"GEOADD geo 13 52 a", "XADD stream 1-1 f v", "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c STREAMS stream >",
		"HSET hash a 1 b 2 c 3", "HPEXPIREAT hash 4000000000001 FIELDS 1 a", "HPEXPIREAT hash 4000000000002 FIELDS 1 c", "PEXPIREAT hash 4000000000003",
		"HPEXPIREAT large 4000000000004 FIELDS 1 f7", "FT.CREATE index PREFIX 1 doc: SCHEMA f TAG", "SELECT 3", "HSETEX other PXAT 4000000000005 FIELDS 1 a 1")
	source.Do("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('one', function() return 1 end)")
	dir := t.TempDir()
	path := filepath.Join(dir, "dump.rdb")
	if _, err := (Export{Path: path, From: from, ForValkey: true}).Run(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the export is %v, %v; want a file that only its owner may read", info, err)
	}
	compare := func(name string, target *redistest.Client) {
		for _, line := range []string{
			"SELECT 0", "DBSIZE", "GET string", "PEXPIRETIME string", "GET bits", "PFCOUNT hll", "LRANGE list 0 -1", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES",
			"GEOHASH geo a", "XRANGE stream - +", "XPENDING stream g", "HMGET hash a b c", "HPEXPIRETIME hash FIELDS 3 a b c", "PEXPIRETIME hash",
			"HLEN plain", "HLEN large", "HGET large f599", "HPEXPIRETIME large FIELDS 2 f7 f8", "FCALL one 0", "SELECT 3", "HPEXPIRETIME other FIELDS 1 a",
		} {
			if got, want := target.Do(strings.Fields(line)...), source.Do(strings.Fields(line)...); got != want {
				t.Errorf("%s: %s: got %.100q, want %.100q", name, line, got, want)
			}
		}
	}
	to, target := startLarder(t)
	if _, err := (Import{Path: path, To: to}).Run(); err != nil {
		t.Fatal(err)
	}
	compare("Larder", target)
	compare("Valkey", redistest.Valkey.Start(t, "--dir", dir).Dial())
}

// A single node does not start beside an export unless that names its cluster.
func TestEveryExportNamesItsCluster(t *testing.T) {
	t.Parallel()
	from, source := startLarder(t)
	runLines(t, source, "SET key value")
	clusterOf := func(o Export) string {
		o.Path, o.From = filepath.Join(t.TempDir(), "dump.rdb"), from
		if _, err := o.Run(); err != nil {
			t.Fatal(err)
		}
		contents, err := os.ReadFile(o.Path)
		if err != nil {
			t.Fatal(err)
		}
		f, err := rdb.NewFile(bytes.NewReader(contents))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = f.Next() // the auxiliary fields precede the first item, if there is one
		return f.Cluster
	}
	want := clusterOf(Export{})
	for name, o := range map[string]Export{
		"for Valkey":     {ForValkey: true},
		"one database":   {Databases: DatabaseMap{0: 1}},
		"empty database": {Databases: DatabaseMap{2: 2}},
	} {
		if got := clusterOf(o); got != want || got == "" {
			t.Errorf("%s: got the cluster %q, want %q", name, got, want)
		}
	}
}

func TestExportNamesTheServersThatLoadIt(t *testing.T) {
	t.Parallel()
	from, source := startLarder(t)
	path := filepath.Join(t.TempDir(), "dump.rdb")
	for _, step := range []struct{ command, want string }{
		{"SADD set a", "Redis 5.0 or later and any Valkey"},
		{"XADD stream 1-1 f v", "Redis 7.0 or later and any Valkey"},
		{"JSON.SET document $ 1", "Redis 7.0 or later and any Valkey, with the JSON module"},
		{"HSETEX hash EX 100000 FIELDS 1 a 1", "Redis 7.4 or later, with the JSON module"},
		{"BF.ADD filter a", "Redis 7.4 or later, with the modules for its types"},
		{"SEXPIRE set 100000 MEMBERS 1 a", "Redis 8.12 or later, with the modules for its types"},
	} {
		runLines(t, source, step.command)
		if r, err := (Export{Path: path, From: from}).Run(); err != nil || r.Requirements.String() != step.want {
			t.Errorf("after %s: got %+v, %v; want %s", step.command, r, err, step.want)
		}
	}
	o := Export{Path: path + ".valkey", From: from, ForValkey: true}
	if _, err := o.Run(); err == nil || !strings.Contains(err.Error(), "--skip-unsupported") {
		t.Errorf("got %v, want an error about a type that Valkey lacks", err)
	}
	if _, err := os.Stat(o.Path); err == nil {
		t.Error("the failed export has left a file")
	}
	o.SkipUnsupported = true
	const want = "Valkey 9.0 or later, with the JSON module"
	if r, err := o.Run(); err != nil || r.Keys != 3 || len(r.Skipped) != 2 || r.Requirements.String() != want {
		t.Errorf("got %+v, %v; want 3 keys for %s, and 2 skipped types", r, err, want)
	}
}

func TestExportedLibrariesAndDatabases(t *testing.T) {
	t.Parallel()
	const everywhere, onlyValkey = "Redis 7.0 or later and any Valkey", "Valkey 8.0 or later"
	from, source := startLarder(t, "databases 32")
	dir := t.TempDir()
	export := func(want string) {
		t.Helper()
		r, err := Export{Path: filepath.Join(dir, "dump.rdb"), From: from}.Run()
		if err != nil || r.Requirements.String() != want || r.Requirements.UsesServerAPI != (len(r.ValkeyLibraries) > 0) {
			t.Errorf("got %+v, %v; want %s", r, err, want)
		}
	}
	for _, c := range []struct{ body, want string }{
		{"redis.register_function('f', function(keys) return keys.server or 'server' end) -- server.call", everywhere},
		{"local server = redis server.register_function('f', function() return 1 end)", everywhere},
		{"redis.register_function('f', function() return server.call('PING') end)", onlyValkey},
		{"server.register_function('f', function() return 1 end)", onlyValkey},
	} {
		if reply := source.Do("FUNCTION", "LOAD", "REPLACE", "#!lua name=lib\n"+c.body); reply != "$3\r\nlib\r\n" {
			t.Fatalf("%s: %s", c.body, reply)
		}
		export(c.want)
	}
	runLines(t, source, "SELECT 20", "SET k v")
	export(onlyValkey + ", if databases is at least 21")
	t.Run("Valkey", func(t *testing.T) {
		if reply := redistest.Valkey.Start(t, "--dir", dir, "--databases", "21").Dial().Do("FCALL", "f", "0"); reply != ":1\r\n" {
			t.Errorf("FCALL: got %q, want 1", reply)
		}
	})
	runLines(t, source, "HSETEX hash EX 100000 FIELDS 1 a 1")
	export("neither Redis nor Valkey")
}

const year9999 = 253402300799000

func TestDistantFieldDeadlinesAreCapped(t *testing.T) {
	for line, want := range map[string]string{
		"HPEXPIREAT k 253402300799000 FIELDS 1 f":           "HPEXPIREAT k 70368744177663 FIELDS 1 f",
		"HSETEX k FNX pxat 253402300799000 FIELDS 1 f v":    "HSETEX k FNX pxat 70368744177663 FIELDS 1 f v",
		"HSETEX PXAT KEEPTTL FIELDS 1 PXAT 253402300799000": "",
		"HPEXPIREAT k 4000000000000 FIELDS 1 f":             "",
		"PEXPIREAT k 253402300799000":                       "",
		"HSETEX k PXAT":                                     "",
	} {
		args := bytes.Fields([]byte(line))
		args, err := restorable(command.Lookup(args[0]), args)
		if got := string(bytes.Join(args, []byte(" "))); err != nil || got != cmp.Or(want, line) {
			t.Errorf("%s: got %s, %v; want %s", line, got, err, cmp.Or(want, line))
		}
	}
}

func TestImportOfValkeysDistantFieldDeadlines(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	valkey := redistest.Valkey.Start(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always").Dial()
	setLargeHash(valkey, "large")
	runLines(t, valkey, "HSET small f1 v f2 v f3 v f4 v")
	for _, key := range []string{"small", "large"} {
		runLines(t, valkey,
			fmt.Sprintf("HEXPIREAT %s %d FIELDS 1 f1", key, year9999/1000), fmt.Sprintf("HSETEX %s EXAT %d FIELDS 1 f2 v", key, year9999/1000),
			fmt.Sprintf("HGETEX %s PX %d FIELDS 1 f3", key, year9999), fmt.Sprintf("HPEXPIREAT %s %d FIELDS 1 f4", key, math.MaxInt64/2))
	}
	runLines(t, valkey, "SAVE")
	for _, file := range []string{"appendonlydir", "dump.rdb"} {
		to, target := startLarder(t)
		if _, err := (Import{Path: filepath.Join(dir, file), To: to}).Run(); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		for _, key := range []string{"small", "large"} {
			for _, field := range []string{"f1", "f2", "f3", "f4"} {
				var got int64
				reply := target.Do("HPEXPIRETIME", key, "FIELDS", "1", field)
				if _, err := fmt.Sscanf(reply, "*1\r\n:%d", &got); err != nil || got < collection.LastDeadline {
					t.Errorf("%s: %s of %s expires at %q, want at least %d", file, field, key, reply, collection.LastDeadline)
				}
			}
		}
	}
}

func TestPolygonSearchesMatchValkey(t *testing.T) {
	t.Parallel()
	_, larder := startLarder(t)
	valkey := redistest.Valkey.Start(t).Dial()
	random := rand.New(rand.NewPCG(1, 2))
	compare := func(line string) {
		t.Helper()
		if got, want := larder.Do(strings.Fields(line)...), valkey.Do(strings.Fields(line)...); got != want {
			t.Fatalf("%.300s:\ngot  %.500q\nwant %.500q", line, got, want)
		}
	}
	for round := range 60 {
		longitude, latitude, size := random.Float64()*300-150, random.Float64()*120-60, []float64{0.01, 1, 20}[round%3]
		point := func() string {
			return fmt.Sprintf(" %f %f", longitude+size*random.Float64(), latitude+size*random.Float64())
		}
		members, count := "", 3+random.IntN(6)
		for i := range 50 {
			members += fmt.Sprint(point(), " m", i)
		}
		polygon := fmt.Sprint(" BYPOLYGON ", count)
		for range count {
			polygon += point()
		}
		compare("GEOADD geo" + members)
		compare("GEOSEARCH geo" + polygon + " ASC WITHDIST")
		compare("GEOSEARCH geo COUNT 3" + polygon)
		compare("GEOSEARCHSTORE found geo" + polygon + " DESC COUNT 9")
		compare("ZRANGE found 0 -1")
	}
	for _, options := range []string{
		"BYPOLYGON 2 0 0 1 1", "BYPOLYGON 4 0 0 1 1 1 0", "BYPOLYGON x 0 0 1 1 1 0", "BYPOLYGON 3 0 0 1 1 1 90",
		"FROMLONLAT 0 0 BYPOLYGON 3 0 0 1 1 1 0", "BYPOLYGON 3 0 0 1 1 1 0 BYRADIUS 1 km",
	} {
		compare("GEOSEARCH geo " + options)
	}
}
