package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// largeCollectionSize is large enough that a collection is imported in several parts.
const largeCollectionSize = 70_000

// fillAllTypes fills a server with random data, a function library, and one expiring collection of each type with the given size.
func fillAllTypes(t *testing.T, s *nodes.Server, seed uint64, members int) {
	t.Helper()
	conn := connect(t, s)
	g := newGenerator(seed)
	for range 4000 {
		args := g.command()
		huge := slices.Contains(args, "536870912") // as a bit offset, this creates a string of 64 MB
		if args[0] != "SELECT" && args[0] != "CONFIG" && args[0] != "QUIT" && (!huge || long.All()) {
			conn.do(t, args...)
		}
	}
	conn.want(t, "+OK\r\n", "SELECT", "9")
	conn.want(t, ":2\r\n", "ZADD", "bounds", "-inf", "least", "inf", "most")
	conn.want(t, "+OK\r\n", "SELECT", "0")
	fillKeys(t, conn, 3000)
	for kind, add := range map[string]string{
		"list": "redis.call('RPUSH', KEYS[1], i, 'element of the list:' .. i * 7919 % 100003)",
		"set":  "redis.call('SADD', KEYS[1], 'member of the set:' .. i)",
		"hash": "redis.call('HSET', KEYS[1], 'field:' .. i, 'value:' .. i * 7919 % 100003)",
		"zset": "redis.call('ZADD', KEYS[1], i / 7, 'member:' .. i)",

		"stream": "redis.call('XADD', KEYS[1], i .. '-1', 'name', i, 'value', 'text' .. i * 7919 % 100003)",
	} {
		conn.want(t, "$-1\r\n", "EVAL", "for i = 1, ARGV[1] do "+add+" end", "1", "large"+kind, fmt.Sprint(members))
		conn.want(t, ":1\r\n", "PEXPIRE", "large"+kind, "100000000")
	}
	conn.want(t, "$5\r\nadder\r\n", "FUNCTION", "LOAD", "#!lua name=adder\nredis.register_function('add', function(k, a) return a[1] + a[2] end)")
}

// runImport runs larder import, and returns its exit code and output.
func runImport(t *testing.T, s *nodes.Server, file string, flags ...string) (code int, out string) {
	t.Helper()
	out, err := runTool(larderProgram, append([]string{"import", file, "--to", s.Addr()}, flags...)...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), out
	}
	if err != nil {
		t.Fatal(err)
	}
	return 0, out
}

// Every key, value and TTL of an RDB file is imported. A damaged file changes nothing.
func TestImport(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--databases", "128", "--hash-max-listpack-entries", "64")
	seed := newSeed(t)
	members := long.Or(largeCollectionSize, 5000)
	fillAllTypes(t, old, seed, members)
	from := connect(t, old)
	from.want(t, "+OK\r\n", "XGROUP", "CREATE", "largestream", "readers", "0")
	from.do(t, "XREADGROUP", "GROUP", "readers", "first", "COUNT", "1500", "STREAMS", "largestream", ">")
	from.want(t, ":1\r\n", "XACK", "largestream", "readers", "7-1")
	from.want(t, ":1\r\n", "XDEL", "largestream", fmt.Sprint(members-1, "-1"))
	from.want(t, "+OK\r\n", "SAVE")
	file := filepath.Join(old.Dir, "dump.rdb")

	larder := startLarder(t, "--databases", "128")
	to := connect(t, larder)
	empty := digestOf(t, to)
	run := func(want int, word string, file string, flags ...string) {
		t.Helper()
		if code, out := runImport(t, larder, file, flags...); code != want || !strings.Contains(out, word) {
			t.Errorf("import %v exited with code %d, want %d and %q:\n%s", flags, code, want, word, out)
		}
	}

	damaged := filepath.Join(t.TempDir(), "damaged.rdb")
	original, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{
		"cut off":       original[:len(original)-1000],
		"the checksum":  append(append([]byte{}, original[:len(original)-1]...), original[len(original)-1]^1),
		"after the end": append(append([]byte{}, original...), 'x'),
		"no RDB file":   []byte("hello, world\n"),
	} {
		if err := os.WriteFile(damaged, b, 0o644); err != nil {
			t.Fatal(err)
		}
		run(2, name, damaged)
	}
	to.want(t, empty, "DEBUG", "DIGEST")

	run(0, "1 function libraries", file)
	digest := digestOf(t, from)
	to.want(t, digest, "DEBUG", "DIGEST")
	to.want(t, ":3\r\n", "FCALL", "add", "0", "1", "2")
	ttl := from.do(t, "PEXPIRETIME", "largehash")
	from.want(t, ":1\r\n", "EXISTS", "largehash")
	to.want(t, ttl, "PEXPIRETIME", "largehash")
	to.want(t, from.do(t, "PEXPIRETIME", "largestream"), "PEXPIRETIME", "largestream")
	for _, query := range [][]string{{"XPENDING", "largestream", "readers"}, {"XINFO", "GROUPS", "largestream"}} {
		to.want(t, from.do(t, query...), query...)
	}

	run(2, "already exist", file) // the library has the same code
	to.want(t, bulk("adder"), "FUNCTION", "LOAD", "REPLACE", "#!lua name=adder\nredis.register_function('add', function() return 0 end)")
	run(2, "adder", file)
	to.want(t, "+OK\r\n", "FUNCTION", "FLUSH")
	run(2, "already exist", file)
	key, value := filledKey(1)
	to.want(t, "+OK\r\n", "SET", key, "another")
	to.want(t, ":1\r\n", "SADD", "largeset", "another")
	run(3, "were kept", file, "--existing", "keep")
	to.want(t, bulk("another"), "GET", key)
	to.want(t, ":1\r\n", "SISMEMBER", "largeset", "another")
	run(0, "imported", file, "--existing", "replace")
	to.want(t, bulk(value), "GET", key)
	to.want(t, digest, "DEBUG", "DIGEST")

	from.want(t, ":1\r\n", "DEL", "largelist")
	from.do(t, "XADD", "{a}stream", "1-1", "field", "value")
	from.want(t, "+OK\r\n", "XGROUP", "CREATE", "{a}stream", "group", "0")
	from.do(t, "XREADGROUP", "GROUP", "group", "alice", "STREAMS", "{a}stream", ">")
	from.want(t, "+OK\r\n", "SAVE")
	to.want(t, "+OK\r\n", "FLUSHALL")
	run(0, "imported", file, "--existing", "replace")
	to.want(t, ":1\r\n", "XACK", "{a}stream", "group", "1-1")
	to.want(t, digestOf(t, from), "DEBUG", "DIGEST")
}

// TestRedisFilesPage runs docs/redis-files.md.
func TestRedisFilesPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	out := runPage(t, "redis-files.md")
	wantContains(t, out, "2 keys imported", "visits\n3", "3 keys exported")
}

// TestMigrationPage runs docs/migration.md: from redis-server to Larder, and back.
func TestMigrationPage(t *testing.T) {
	long.Test(t, "runs a whole page of the manual, including its waits")
	out := runPage(t, "migration.md")
	for _, want := range []string{"has taken over", "are paused until", "master_link_status:up", "Mary"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output does not contain %q:\n%s", want, out)
		}
	}
}

// The import supports passwords and TLS, and reports clearly which of them is missing.
func TestImportWithPasswordAndTLS(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t)
	fillKeys(t, connect(t, old), 100)
	connect(t, old).want(t, "+OK\r\n", "SAVE")
	file := filepath.Join(old.Dir, "dump.rdb")
	dir := t.TempDir()
	ca := newCertAuthority(t)
	ca.write(t, dir, "ca.pem")
	ca.issue(t, filepath.Join(dir, "node"))
	tlsPort := strconv.Itoa(nodes.LocalPort(t))
	larder := startLarder(t, "--tls-port", tlsPort, "--tls-cert-file", filepath.Join(dir, "node.pem"),
		"--tls-key-file", filepath.Join(dir, "node.key"), "--tls-ca-cert-file", filepath.Join(dir, "ca.pem"))
	connect(t, larder).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	for _, c := range []struct {
		want    int
		message string
		flags   []string
	}{
		{2, "NOAUTH", nil},
		{2, "WRONGPASS", []string{"--pass", "wrong"}},
		{2, "require TLS", []string{"--to", "127.0.0.1:" + tlsPort, "--pass", "secret"}},
		{2, "certificate", []string{"--to", "127.0.0.1:" + tlsPort, "--pass", "secret", "--tls"}},
		{0, "100 keys", []string{"--to", "127.0.0.1:" + tlsPort, "--pass", "secret", "--tls", "--cacert", filepath.Join(dir, "ca.pem"),
			"--cert", filepath.Join(dir, "node.pem"), "--key", filepath.Join(dir, "node.key")}},
		{0, "100 keys", []string{"--pass", "secret", "--existing", "replace"}},
	} {
		if code, out := runImport(t, larder, file, c.flags...); code != c.want || !strings.Contains(out, c.message) {
			t.Errorf("import %v exited with code %d, want %d and %q:\n%s", c.flags, code, c.want, c.message, out)
		}
	}
}

// Every key reaches its shard, even if a node is killed and restarted during the import.
func TestImportAcrossFailover(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	old := nodes.StartRedis(t)
	const keys = 200_000
	connect(t, old).want(t, "+OK\r\n", "DEBUG", "POPULATE", strconv.Itoa(keys), "key", "200")
	connect(t, old).want(t, ":3\r\n", "RPUSH", "list", "a", "b", "c")
	connect(t, old).want(t, "+OK\r\n", "SAVE")
	c := startSharded(t, nodes.Options{Count: 3, Failover: true}, 4)
	c.awaitSettled()
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, larderProgram, "import", filepath.Join(old.Dir, "dump.rdb"), "--to", c.Nodes[0].Addr())
	p := nodes.StartProcess(t, cmd)
	for c.countKeys() < keys/10 {
		if ctx.Err() != nil {
			t.Fatalf("no keys were imported")
		}
		time.Sleep(10 * time.Millisecond)
	}
	last := c.Nodes[2]
	last.Kill()
	if err := last.Start(); err != nil {
		t.Fatal(err)
	}
	<-p.Exited() // bounded by ctx
	if p.Err() != nil {
		t.Fatal(c.WithLogs(fmt.Errorf("%w: %s", p.Err(), p.Output())))
	}
	if !strings.Contains(p.Output(), fmt.Sprint(keys+1, " keys imported")) {
		t.Errorf("the import printed %q, want %d keys imported", p.Output(), keys+1)
	}
	c.retry(func() error {
		if n := c.countKeys(); n != keys+1 {
			return fmt.Errorf("the cluster has %d keys, want %d", n, keys+1)
		}
		list, err := c.client.LRange(c.ctx, "list", 0, -1).Result()
		if err == nil && strings.Join(list, "") != "abc" {
			err = fmt.Errorf("the list is %q, want a, b, c", list)
		}
		return err
	})
}

// countKeys returns the total number of keys on the leaders. Unreachable leaders count as empty.
func (c *shardedCluster) countKeys() (n int64) {
	var sum atomic.Int64
	_ = c.client.ForEachMaster(c.ctx, func(ctx context.Context, one *redis.Client) error {
		got, err := one.DBSize(ctx).Result()
		sum.Add(got)
		return err
	})
	return sum.Load()
}
