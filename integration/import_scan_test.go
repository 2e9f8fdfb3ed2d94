package integration

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// startManagedServiceProxy starts a proxy that imitates a managed service in front of a redis-server. It replaces the given commands with scripts,
// which get the command's arguments. Replies stay in order, even in pipelines.
func startManagedServiceProxy(t *testing.T, s *nodes.Server, scripts map[string]string) *nodes.Server {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go proxyCommands(client, s.Addr(), scripts)
		}
	}()
	return &nodes.Server{Host: "127.0.0.1", Port: l.Addr().(*net.TCPAddr).Port}
}

// proxyCommands forwards a client's commands to a server, and substitutes the scripts.
func proxyCommands(client net.Conn, addr string, scripts map[string]string) {
	defer client.Close()
	to, err := dial(addr)
	if err != nil {
		return
	}
	defer to.conn.Close()
	go func() {
		_, _ = io.Copy(client, to.conn)
		_ = client.Close()
	}()
	for in := bufio.NewReader(client); ; {
		var command bytes.Buffer
		if err := redistest.ReadReply(in, &command); err != nil {
			return
		}
		head, rest, _ := strings.Cut(command.String(), "\r\n")
		_, words, _ := strings.Cut(rest, "\r\n")
		name, args, _ := strings.Cut(words, "\r\n")
		if script := scripts[strings.ToUpper(name)]; script != "" {
			n := 0
			if _, err := fmt.Sscanf(head, "*%d", &n); err != nil {
				return
			}
			command.Reset()
			fmt.Fprintf(&command, "*%d\r\n%s%s%s%s", n+2, bulk("EVAL"), bulk(script), bulk("0"), args)
		}
		if _, err := to.conn.Write(command.Bytes()); err != nil {
			return
		}
	}
}

// refusalScripts returns scripts that reject the commands with the error text format, in which %s stands for the command.
func refusalScripts(format string, commands ...string) map[string]string {
	scripts := map[string]string{}
	for _, c := range commands {
		scripts[c] = fmt.Sprintf("return redis.error_reply(%q)", strings.ReplaceAll(format, "%s", c))
	}
	return scripts
}

// A redis-server without PSYNC is imported by scanning, under random writes, while both kinds of connections to it are killed. In the end
// both servers must have the same data.
func TestImportByScan(t *testing.T) {
	long.Test(t, "copies a redis-server whose connections are lost at random")
	t.Parallel()
	old := nodes.StartRedis(t, "--rename-command", "PSYNC", "", "--notify-keyspace-events", "Ex")
	seed := newSeed(t)
	fillAllTypes(t, old, seed, long.Or(largeCollectionSize, 5000))
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "10000", "key", "100")
	from.want(t, "+OK\r\n", "XGROUP", "CREATE", "largestream", "readers", "0")
	from.do(t, "XREADGROUP", "GROUP", "readers", "first", "COUNT", "1500", "STREAMS", "largestream", ">")
	larder := startLarder(t)
	to := connect(t, larder)

	c := &writeWorkload{t: t, conn: connect(t, old), anyDBConn: connect(t, old), g: newGenerator(seed + 1)}
	ownID := c.anyDBConn.do(t, "CLIENT", "ID")
	c.run(500)
	p := startLiveImport(t, old, larder)
	p.AwaitOutputWhile(t, "following", func() { c.run(10) })
	for range 4 {
		c.run(300)
		from.do(t, "CLIENT", "KILL", "TYPE", "pubsub")
		for line := range strings.SplitSeq(from.do(t, "CLIENT", "LIST", "TYPE", "normal"), "\n") {
			id, _, _ := strings.Cut(strings.TrimPrefix(line, "id="), " ")
			if ":"+id+"\r\n" != ownID && (strings.Contains(line, "cmd=dump") || strings.Contains(line, "cmd=exists")) {
				from.do(t, "CLIENT", "KILL", "ID", id)
			}
		}
	}
	awaitMarker(t, from, to, "marker")
	c.run(100)
	from.want(t, "+OK\r\n", "SWAPDB", "0", "1")
	from.want(t, "+OK\r\n", "SWAPDB", "0", "1")
	from.want(t, "+OK\r\n", "SELECT", "9")
	from.want(t, "+OK\r\n", "FLUSHDB")
	from.want(t, "+OK\r\n", "SELECT", "0")
	if code := p.Interrupt(t); code != 0 || !strings.Contains(p.Output(), "does not allow replication") {
		t.Fatalf("the import exited with code %d, want 0 and a note about replication: %s", code, p.Output())
	}
	awaitSameDigest(t, from, to)
	to.want(t, from.do(t, "GET", "counter"), "GET", "counter")
	to.want(t, ":3\r\n", "FCALL", "add", "0", "1", "2")
	to.want(t, from.do(t, "PEXPIRETIME", "largehash"), "PEXPIRETIME", "largehash")
	to.want(t, from.do(t, "XPENDING", "largestream", "readers"), "XPENDING", "largestream", "readers")
	from.want(t, "*2\r\n"+bulk("notify-keyspace-events")+bulk("xE"), "CONFIG", "GET", "notify-keyspace-events")
}

// The data of a managed service is imported whichever commands it rejects besides PSYNC, and the output suggests better settings.
func TestImportByScanFromManagedServices(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		errorFormat string
		refuses     []string
		events      string
		want        string
	}{
		"ElastiCache": {"ERR unknown command '%s', with args beginning with: ", []string{"PSYNC", "SYNC", "REPLCONF", "CONFIG", "DEBUG"}, "AKE", "service's settings"},
		"Azure":       {"ERR Command disallowed", []string{"PSYNC", "REPLCONF", "CONFIG", "PEXPIRETIME", "FUNCTION", "CLUSTER"}, "", "service's settings"},
		"Upstash": {"ERR Command is not available: '%s'. See the documentation for details",
			[]string{"PSYNC", "REPLCONF", "CONFIG", "DUMP", "MEMORY", "PSUBSCRIBE", "CLUSTER", "FUNCTION"}, "", "'PSUBSCRIBE'"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "Azure" {
				long.Test(t, "imports from a third kind of service")
			}
			t.Parallel()
			old := nodes.StartRedis(t, "--notify-keyspace-events", c.events)
			seed := newSeed(t)
			fillAllTypes(t, old, seed, long.Or(largeCollectionSize, 5000))
			connect(t, old).do(t, "EVAL", "for _, k in ipairs(redis.call('KEYS', 'fill:*')) do redis.call('DEL', k) end", "0")
			service := startManagedServiceProxy(t, old, refusalScripts(c.errorFormat, c.refuses...))
			larder := startLarder(t)
			all := &writeWorkload{t: t, conn: connect(t, old), anyDBConn: connect(t, old), g: newGenerator(seed + 1)}
			p := startLiveImport(t, service, larder)
			p.AwaitOutputWhile(t, "following", func() { all.run(10) })
			all.run(100)
			if code := p.Interrupt(t); code != 0 || !strings.Contains(p.Output(), c.want) {
				t.Fatalf("the import exited with code %d, want 0 and %q: %s", code, c.want, p.Output())
			}
			awaitSameDigest(t, connect(t, old), connect(t, larder))
		})
	}
}

// Data that cannot be imported by scanning is reported before anything is changed, or is skipped and counted.
func TestImportByScanReportsUnsupportedData(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t)
	from := connect(t, old)
	from.want(t, "+OK\r\n", "SET", "doc", "{}")
	from.want(t, ":1\r\n", "RPUSH", "list", "a")
	scripts := refusalScripts("ERR unknown command '%s'", "PSYNC", "DUMP")
	scripts["SELECT"] = "if ARGV[1] == '0' then return redis.status_reply('OK') end return redis.error_reply('ERR DB index is out of range')"
	scripts["TYPE"] = "if ARGV[1] == 'doc' then return redis.status_reply('TSDB-TYPE') end return redis.call('TYPE', ARGV[1])"
	service := startManagedServiceProxy(t, old, scripts)
	larder := startLarder(t)
	full := startLarder(t)
	other := connect(t, full)
	other.want(t, "+OK\r\n", "SET", "key", "value")
	other.want(t, "+OK\r\n", "SELECT", "1")
	other.want(t, "+OK\r\n", "SET", "key", "value")
	for _, c := range []struct {
		to    *nodes.Server
		code  int
		want  string
		flags []string
	}{
		{larder, 2, "does not allow replication", []string{"--by", "psync"}},
		{larder, 2, "only for files", []string{"--by", "scan", "--existing", "keep"}},
		{full, 2, "already has keys", []string{"--by", "scan"}},
		{larder, 1, "TSDB-TYPE", nil},
	} {
		code, out := runImport(t, c.to, "redis://"+service.Addr(), c.flags...)
		if code != c.code || !strings.Contains(out, c.want) || code == 2 && !strings.Contains(out, "nothing has been changed") {
			t.Errorf("import %v exited with code %d, want %d and %q:\n%s", c.flags, code, c.code, c.want, out)
		}
	}
	p := startLiveImport(t, service, full, "--existing", "replace", "--skip-unsupported")
	p.AwaitOutput(t, "following")
	if code := p.Interrupt(t); code != 3 || !strings.Contains(p.Output(), `1 × "TSDB-TYPE", the first is "doc"`) ||
		!strings.Contains(p.Output(), "1 keys exist only on the target") { // database 1 is not part of the import
		t.Errorf("the import exited with code %d, want 3 and counts of the skipped and extra keys: %s", code, p.Output())
	}
	connect(t, full).want(t, "*1\r\n"+bulk("a"), "LRANGE", "list", "0", "-1")
	connect(t, full).want(t, bulk("value"), "GET", "key")
	other.want(t, bulk("value"), "GET", "key")
}

// A target that restarts receives the changes that it missed.
func TestImportByScanAcrossTargetRestart(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t)
	from := connect(t, old)
	from.want(t, ":1\r\n", "INCR", "counter")
	larder := startLarder(t)
	p := nodes.StartProcess(t, exec.Command(larderProgram, "import", "redis://"+old.Addr(), "--to", larder.Addr(), "--by", "scan"))
	p.AwaitOutput(t, "following")
	larder.Kill()
	from.want(t, ":2\r\n", "INCR", "counter")
	larder.Start()
	if code := p.Interrupt(t); code != 0 {
		t.Errorf("the import exited with code %d, want 0: %s", code, p.Output())
	}
	connect(t, larder).want(t, bulk("2"), "GET", "counter")
}

// All masters of a Redis Cluster are scanned into a Larder cluster.
func TestImportByScanFromCluster(t *testing.T) {
	t.Parallel()
	var masters []*respConn
	var old *nodes.Server
	for _, slots := range [][]string{{"0", "8000"}, {"8001", "16383"}} {
		bus := strconv.Itoa(nodes.LocalPort(t))
		s := nodes.StartRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus)
		m := connect(t, s)
		m.want(t, "+OK\r\n", "CLUSTER", "ADDSLOTSRANGE", slots[0], slots[1])
		if old != nil {
			masters[0].want(t, "+OK\r\n", "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(s.Port), bus)
		}
		masters, old = append(masters, m), s
	}
	for _, m := range masters {
		eventually(t, "the Redis Cluster is up", func() bool {
			info := m.do(t, "CLUSTER", "INFO")
			return strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "slots_assigned:16384")
		})
	}
	set := func(value string, from, to int) {
		for i := from; i < to; i++ {
			key := fmt.Sprint("key:", i)
			if reply := masters[0].do(t, "SET", key, value); strings.HasPrefix(reply, "-MOVED") {
				masters[1].want(t, "+OK\r\n", "SET", key, value)
			}
		}
	}
	set("first", 0, 300)
	larder := startLarder(t, "--cluster-enabled", "yes")
	p := startLiveImport(t, old, larder, "--by", "scan")
	p.AwaitOutput(t, "following")
	masters[0].want(t, "+OK\r\n", "FLUSHALL")
	set("second", 200, 400)
	if code := p.Interrupt(t); code != 0 {
		t.Fatalf("the import exited with code %d, want 0: %s", code, p.Output())
	}
	to, all := connect(t, larder), 0
	for _, m := range masters {
		for _, key := range redistest.Parts(t, m.do(t, "KEYS", "*")) {
			key = bulkText(t, key)
			to.want(t, m.do(t, "GET", key), "GET", key)
			all++
		}
	}
	to.want(t, fmt.Sprintf(":%d\r\n", all), "DBSIZE")
	if all < 200 || all >= 400 {
		t.Errorf("the source has %d keys, want 200 to 399", all)
	}
}

// The target of a scan rejects other clients' writes, which the final pass would undo. A killed scan can be repeated.
func TestImportByScanRejectsOtherWriters(t *testing.T) {
	t.Parallel()
	old, larder := nodes.StartRedis(t), startLarder(t)
	from, to := connect(t, old), connect(t, larder)
	from.want(t, ":1\r\n", "INCR", "counter")
	killed := exec.Command(larderProgram, "import", "redis://"+old.Addr(), "--to", larder.Addr(), "--by", "scan")
	p := nodes.StartProcess(t, killed)
	p.AwaitOutput(t, "following")
	if got := to.do(t, "INCR", "counter"); !strings.HasPrefix(got, "-READONLY") {
		t.Errorf("a write during the import returned %q, want READONLY", got)
	}
	if code, out := runImport(t, larder, "finish"); code != 1 || !strings.Contains(out, "Ctrl-C") {
		t.Errorf("import finish exited with code %d, want 1 and the remedy: %s", code, out)
	}
	if err := killed.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	from.want(t, ":2\r\n", "INCR", "counter")
	again := startLiveImport(t, old, larder, "--by", "scan", "--existing", "replace")
	again.AwaitOutput(t, "following")
	if code := again.Interrupt(t); code != 0 {
		t.Fatalf("the import exited with code %d, want 0: %s", code, again.Output())
	}
	to.want(t, ":3\r\n", "INCR", "counter")
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}

// All keys of a target that was empty belong to the import, also when that is repeated.
func TestRepeatedScanDeletesWhatTheSourceHasDeleted(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"killed", "failed"} {
		old, larder := nodes.StartRedis(t), startLarder(t)
		from, to := connect(t, old), connect(t, larder)
		from.want(t, "+OK\r\n", "MSET", "kept", "1", "deleted", "1")
		scripts := refusalScripts("ERR unknown command '%s'", "PSYNC", "DUMP")
		scripts["TYPE"] = "if ARGV[1] == 'series' then return redis.status_reply('TSDB-TYPE') end return redis.call('TYPE', ARGV[1])"
		service := startManagedServiceProxy(t, old, scripts)
		p := startLiveImport(t, service, larder)
		p.AwaitOutput(t, "following")
		if end == "killed" {
			p.Kill()
		} else {
			from.want(t, "+OK\r\n", "SET", "series", "1")
			if err := p.Wait(t); err == nil || !strings.Contains(p.Output(), "TSDB-TYPE") {
				t.Fatalf("the import exited with %v, want an unsupported type: %s", err, p.Output())
			}
		}
		from.do(t, "DEL", "deleted", "series")
		again := startLiveImport(t, service, larder, "--existing", "replace")
		again.AwaitOutput(t, "following")
		if code := again.Interrupt(t); code != 0 {
			t.Fatalf("%s: the import exited with code %d, want 0: %s", end, code, again.Output())
		}
		to.want(t, "*1\r\n"+bulk("kept"), "KEYS", "*")
	}
}

// A scan whose target is emptied has lost its claim, and must not succeed.
func TestImportByScanFailsWhenTargetIsFlushed(t *testing.T) {
	t.Parallel()
	old, larder := nodes.StartRedis(t), startLarder(t)
	connect(t, old).want(t, ":1\r\n", "INCR", "counter")
	p := startLiveImport(t, old, larder, "--by", "scan")
	p.AwaitOutput(t, "following")
	to := connect(t, larder)
	to.want(t, "+OK\r\n", "FLUSHALL")
	if err := p.Wait(t); err == nil || !strings.Contains(p.Output(), "the target was emptied") {
		t.Errorf("the import exited with %v, want the loss of its claim: %s", err, p.Output())
	}
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}

// Kvrocks is scanned without any option. It has types of its own, and reports no keys in INFO.
func TestImportFromKvrocks(t *testing.T) {
	t.Parallel()
	old := startKvrocks(t)
	from, larder := connect(t, old), startLarder(t)
	for _, write := range []string{
		"SET s v EX 1000", "SET gone 1", "SETBIT bits 100 1", "HSET h f v", "RPUSH l a b", "SADD set a", "ZADD z 1.5 a", "JSON.SET j $ [1]",
		"XADD x 1-1 f v", "XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >", "BF.ADD filter a", "PFADD visitors a",
	} {
		if got := from.do(t, strings.Fields(write)...); got[0] == '-' {
			t.Fatalf("%s returned %q", write, got)
		}
	}
	p := startLiveImport(t, old, larder, "--skip-unsupported")
	p.AwaitOutput(t, "following")
	from.want(t, ":1\r\n", "DEL", "gone")
	if code := p.Interrupt(t); code != 3 || !strings.Contains(p.Output(), `"filter"`) || !strings.Contains(p.Output(), `"visitors"`) {
		t.Fatalf("the import exited with code %d, want 3 and the two skipped keys: %s", code, p.Output())
	}
	to := connect(t, larder)
	for _, read := range []string{
		"GET s", "PEXPIRETIME s", "GET bits", "HGETALL h", "LRANGE l 0 -1", "SMEMBERS set", "ZSCORE z a", "JSON.GET j", "XRANGE x - +",
	} {
		words := strings.Fields(read)
		to.want(t, from.do(t, words...), words...)
	}
	to.want(t, ":1\r\n", "XACK", "x", "g", "1-1")
	to.want(t, ":8\r\n", "DBSIZE")
	to.want(t, "+OK\r\n", "SELECT", "1")
	to.want(t, ":0\r\n", "DBSIZE")
}
