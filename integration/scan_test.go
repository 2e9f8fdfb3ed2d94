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
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// startService starts a proxy that imitates a managed service in front of a redis-server. It replaces the given commands with scripts,
// which get the command's arguments. Replies stay in order, even in pipelines.
func startService(t *testing.T, s *server, scripts map[string]string) *server {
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
			go proxyCommands(client, s.addr(), scripts)
		}
	}()
	return &server{t: t, port: l.Addr().(*net.TCPAddr).Port}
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

// refusalScripts returns scripts that reject the commands with the error text words, in which %s stands for the command.
func refusalScripts(words string, commands ...string) map[string]string {
	scripts := map[string]string{}
	for _, c := range commands {
		scripts[c] = fmt.Sprintf("return redis.error_reply(%q)", strings.ReplaceAll(words, "%s", c))
	}
	return scripts
}

// interrupt stops an import with SIGINT, and returns its exit code.
func (p *process) interrupt(t *testing.T) int {
	t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	_ = p.wait(t)
	return p.cmd.ProcessState.ExitCode()
}

// awaitSameDigest waits until both servers have removed their expired keys and have the same digest.
func awaitSameDigest(t *testing.T, from, to *wire) {
	t.Helper()
	for end := time.Now().Add(patience); digestOf(t, to) != digestOf(t, from); time.Sleep(100 * time.Millisecond) {
		for i := range briefKeys { // redis-server's digest includes expired keys until they are accessed
			from.do(t, "EXISTS", fmt.Sprint("brief:", i))
		}
		if time.Now().After(end) {
			tellDifferences(t, from, to)
		}
	}
}

// A redis-server without PSYNC is imported by scanning, under random writes, while both kinds of connections to it are killed. In the end
// both servers must have the same data.
func TestImportByScan(t *testing.T) {
	long.Test(t, "copies a redis-server whose connections are lost at random")
	t.Parallel()
	old := startRedis(t, "--rename-command", "PSYNC", "", "--notify-keyspace-events", "Ex")
	seed := newSeed(t)
	manyKinds(t, old, seed, long.Or(manyMembers, 5000))
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "10000", "key", "100")
	from.want(t, "+OK\r\n", "XGROUP", "CREATE", "largestream", "readers", "0")
	from.do(t, "XREADGROUP", "GROUP", "readers", "first", "COUNT", "1500", "STREAMS", "largestream", ">")
	larder := startLarder(t)
	to := connect(t, larder)

	c := &changes{t: t, conn: connect(t, old), any: connect(t, old), g: newGenerator(seed + 1)}
	ownID := c.any.do(t, "CLIENT", "ID")
	c.do(500)
	p := startFollow(t, old, larder)
	p.awaitSaid(t, "following", func() { c.do(10) })
	for range 4 {
		c.do(300)
		from.do(t, "CLIENT", "KILL", "TYPE", "pubsub")
		for line := range strings.SplitSeq(from.do(t, "CLIENT", "LIST", "TYPE", "normal"), "\n") {
			id, _, _ := strings.Cut(strings.TrimPrefix(line, "id="), " ")
			if ":"+id+"\r\n" != ownID && (strings.Contains(line, "cmd=dump") || strings.Contains(line, "cmd=exists")) {
				from.do(t, "CLIENT", "KILL", "ID", id)
			}
		}
	}
	from.want(t, "+OK\r\n", "SET", "last", "word")
	for end := time.Now().Add(patience); to.do(t, "GET", "last") != bulk("word"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the last change did not reach the target")
		}
	}
	c.do(100)
	from.want(t, "+OK\r\n", "SWAPDB", "0", "1")
	from.want(t, "+OK\r\n", "SWAPDB", "0", "1")
	from.want(t, "+OK\r\n", "SELECT", "9")
	from.want(t, "+OK\r\n", "FLUSHDB")
	from.want(t, "+OK\r\n", "SELECT", "0")
	if code := p.interrupt(t); code != 0 || !strings.Contains(p.output.String(), "does not allow replication") {
		t.Fatalf("the import exited with code %d, want 0 and a note about replication: %s", code, p.output.String())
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
		words   string
		refuses []string
		events  string
		want    string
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
			old := startRedis(t, "--notify-keyspace-events", c.events)
			seed := newSeed(t)
			manyKinds(t, old, seed, long.Or(manyMembers, 5000))
			connect(t, old).do(t, "EVAL", "for _, k in ipairs(redis.call('KEYS', 'fill:*')) do redis.call('DEL', k) end", "0")
			service := startService(t, old, refusalScripts(c.words, c.refuses...))
			larder := startLarder(t)
			all := &changes{t: t, conn: connect(t, old), any: connect(t, old), g: newGenerator(seed + 1)}
			p := startFollow(t, service, larder)
			p.awaitSaid(t, "following", func() { all.do(10) })
			all.do(100)
			if code := p.interrupt(t); code != 0 || !strings.Contains(p.output.String(), c.want) {
				t.Fatalf("the import exited with code %d, want 0 and %q: %s", code, c.want, p.output.String())
			}
			awaitSameDigest(t, connect(t, old), connect(t, larder))
		})
	}
}

// Data that cannot be imported by scanning is reported before anything is changed, or is skipped and counted.
func TestImportByScanReportsUnsupportedData(t *testing.T) {
	t.Parallel()
	old := startRedis(t)
	from := connect(t, old)
	from.want(t, "+OK\r\n", "SET", "doc", "{}")
	from.want(t, ":1\r\n", "RPUSH", "list", "a")
	scripts := refusalScripts("ERR unknown command '%s'", "PSYNC", "DUMP")
	scripts["SELECT"] = "if ARGV[1] == '0' then return redis.status_reply('OK') end return redis.error_reply('ERR DB index is out of range')"
	scripts["TYPE"] = "if ARGV[1] == 'doc' then return redis.status_reply('TSDB-TYPE') end return redis.call('TYPE', ARGV[1])"
	service := startService(t, old, scripts)
	larder := startLarder(t)
	full := startLarder(t)
	other := connect(t, full)
	other.want(t, "+OK\r\n", "SET", "key", "value")
	other.want(t, "+OK\r\n", "SELECT", "1")
	other.want(t, "+OK\r\n", "SET", "key", "value")
	for _, c := range []struct {
		to    *server
		code  int
		want  string
		flags []string
	}{
		{larder, 2, "does not allow replication", []string{"--by", "psync"}},
		{larder, 2, "only for files", []string{"--by", "scan", "--existing", "keep"}},
		{full, 2, "already has keys", []string{"--by", "scan"}},
		{larder, 1, "TSDB-TYPE", nil},
	} {
		code, out := runImport(t, c.to, "redis://"+service.addr(), c.flags...)
		if code != c.code || !strings.Contains(out, c.want) || code == 2 && !strings.Contains(out, "nothing has been changed") {
			t.Errorf("import %v exited with code %d, want %d and %q:\n%s", c.flags, code, c.code, c.want, out)
		}
	}
	p := startFollow(t, service, full, "--existing", "replace", "--skip-unsupported")
	p.awaitSaid(t, "following", func() { time.Sleep(10 * time.Millisecond) })
	if code := p.interrupt(t); code != 3 || !strings.Contains(p.output.String(), `1 × "TSDB-TYPE", the first is "doc"`) ||
		!strings.Contains(p.output.String(), "2 keys exist only on the target") {
		t.Errorf("the import exited with code %d, want 3 and counts of the skipped and extra keys: %s", code, p.output.String())
	}
	connect(t, full).want(t, "*1\r\n"+bulk("a"), "LRANGE", "list", "0", "-1")
	connect(t, full).want(t, bulk("value"), "GET", "key")
	other.want(t, bulk("value"), "GET", "key")
}

// A target that restarts receives the changes that it missed.
func TestImportByScanAcrossTargetRestart(t *testing.T) {
	t.Parallel()
	old := startRedis(t)
	from := connect(t, old)
	from.want(t, ":1\r\n", "INCR", "counter")
	larder := startLarder(t)
	p := startProcess(t, exec.Command(larderProgram, "import", "redis://"+old.addr(), "--to", larder.addr(), "--by", "scan"))
	p.awaitSaid(t, "following", func() { time.Sleep(10 * time.Millisecond) })
	larder.kill()
	from.want(t, ":2\r\n", "INCR", "counter")
	larder.restart()
	if code := p.interrupt(t); code != 0 {
		t.Errorf("the import exited with code %d, want 0: %s", code, p.output.String())
	}
	connect(t, larder).want(t, bulk("2"), "GET", "counter")
}

// All masters of a Redis Cluster are scanned into a Larder cluster.
func TestImportByScanFromCluster(t *testing.T) {
	t.Parallel()
	var masters []*wire
	var old *server
	for _, slots := range [][]string{{"0", "8000"}, {"8001", "16383"}} {
		bus := strconv.Itoa(freePort(t))
		s := startRedis(t, "--cluster-enabled", "yes", "--cluster-port", bus)
		m := connect(t, s)
		m.want(t, "+OK\r\n", "CLUSTER", "ADDSLOTSRANGE", slots[0], slots[1])
		if old != nil {
			masters[0].want(t, "+OK\r\n", "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(s.port), bus)
		}
		masters, old = append(masters, m), s
	}
	for _, m := range masters {
		for end := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
			if info := m.do(t, "CLUSTER", "INFO"); strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "slots_assigned:16384") {
				break
			}
			if time.Now().After(end) {
				t.Fatal("the Redis Cluster did not come up")
			}
		}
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
	p := startFollow(t, old, larder, "--by", "scan")
	p.awaitSaid(t, "following", func() { time.Sleep(10 * time.Millisecond) })
	masters[0].want(t, "+OK\r\n", "FLUSHALL")
	set("second", 200, 400)
	if code := p.interrupt(t); code != 0 {
		t.Fatalf("the import exited with code %d, want 0: %s", code, p.output.String())
	}
	to, all := connect(t, larder), 0
	for _, m := range masters {
		for _, key := range redistest.Parts(t, m.do(t, "KEYS", "*")) {
			key = text(t, key)
			to.want(t, m.do(t, "GET", key), "GET", key)
			all++
		}
	}
	to.want(t, fmt.Sprintf(":%d\r\n", all), "DBSIZE")
	if all < 200 || all >= 400 {
		t.Errorf("the source has %d keys, want 200 to 399", all)
	}
}
