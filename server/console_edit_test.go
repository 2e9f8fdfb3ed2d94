package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// seenState is the state that an edit names.
type seenState struct {
	Type  string   `json:"type,omitempty"`
	Read  []string `json:"read,omitempty"`
	Value *string  `json:"value"`
}

// edit sends an edit, and returns the text of its error, or "".
func (b *browser) edit(command string, state seenState) string {
	b.t.Helper()
	body, _ := json.Marshal(map[string]any{"changes": true, "command": strings.Fields(command), "seen": state})
	status, text := b.call("POST", "/console/api/edit", string(body))
	if status != http.StatusOK {
		b.t.Fatalf("%s: %d %s", command, status, text)
	}
	var a struct{ Replies []struct{ Error string } }
	_ = json.Unmarshal([]byte(text), &a) // a reply that is no object is no error
	return a.Replies[0].Error
}

// wantsEdit checks that an edit succeeds, or that its error contains a text that is not empty.
func (b *browser) wantsEdit(command string, state seenState, want string) {
	b.t.Helper()
	if got := b.edit(command, state); (got == "") != (want == "") || !strings.Contains(got, want) {
		b.t.Errorf("%s: got the error %q, want %q", command, got, want)
	}
}

// startFollowerWithConsole starts a cluster of two nodes, and returns a browser for the node that joined.
func startFollowerWithConsole(t *testing.T, directives ...string) (first, second *testServer, b *browser) {
	port := servertest.FreePort(t)
	lines := func(more ...string) []string {
		own := []string{"cluster-secret only-for-tests", fmt.Sprint("cluster-port ", servertest.FreePort(t))}
		return append(append(own, directives...), more...)
	}
	first = start(t, lines(fmt.Sprint("port ", port), "admin-port -1")...)
	second, b = startWithConsole(t, lines(fmt.Sprint("cluster-join 127.0.0.1:", port))...)
	b.logIn("default", "")
	servertest.Eventually(t, "a write succeeds", func() bool { return b.run(withChanges, `["DEL","k"]`)[0] == "0" })
	return first, second, b
}

func TestConsoleEditsCompareTheirKey(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t)
	b.logIn("default", "")
	c := ts.dial()
	state := func(kind, read string, value *string) seenState { return seenState{kind, strings.Fields(read), value} }
	for _, x := range []struct {
		setUp, other, edit string
		seen               seenState
	}{
		{"SET k a", "SET k b", "SET k c KEEPTTL", state("string", "GET k", new("a"))},
		{"SET k a", "DEL k", "UNLINK k", state("string", "STRLEN k", new("1"))},
		{"SET k a PXAT 9999999999998", "PEXPIREAT k 9999999999999", "PERSIST k", state("string", "PEXPIRETIME k", new("9999999999998"))},
		{"DEL k", "RPUSH k a", "SET k c", state("none", "", nil)},
		{"RPUSH k a", "DEL k", "RPUSH k c", state("list", "", nil)},
		{"RPUSH k a b", "LPUSH k x", "LREM k 1 b", state("list", "LINDEX k 1", new("b"))},
		{"HSET k f a g a", "HDEL k f", "HSETEX k KEEPTTL FIELDS 1 f c", state("hash", "HGET k f", new("a"))},
		{"HSET k g a", "HSET k f b", "HSET k f c", state("hash", "HGET k f", nil)},
		{"SADD k a", "SADD k b", "SADD k b", state("set", "SISMEMBER k b", new("0"))},
		{"ZADD k 0.1 m", "ZINCRBY k 1 m", "ZADD k 5 m", state("zset", "ZSCORE k m", new("0.1"))},
		{"XADD k 1-1 f v", "XDEL k 1-1", "XDEL k 1-1", state("stream", "XRANGE k 1-1 1-1", new("1"))},
	} {
		for _, isRaced := range []bool{true, false} {
			c.Do("DEL", "k")
			c.Do(strings.Fields(x.setUp)...)
			want := ""
			if isRaced {
				c.Do(strings.Fields(x.other)...)
				want = "CONFLICT"
			}
			before := c.Do("DUMP", "k") + c.Do("PEXPIRETIME", "k")
			b.wantsEdit(x.edit, x.seen, want)
			if changed := c.Do("DUMP", "k")+c.Do("PEXPIRETIME", "k") != before; changed == isRaced {
				t.Errorf("%s, raced %v: the key has changed: %v", x.edit, isRaced, changed)
			}
		}
	}
	c.Must("RPUSH list a b a", ":3\r\n")
	b.wantsEdit("LREM list 1 a", state("list", "LINDEX list 2", new("a")), "")
	c.Must("LRANGE list 0 -1", "*2\r\n$1\r\na\r\n$1\r\nb\r\n")

	for _, command := range []string{"FLUSHALL", "DEL a b", "GET k", "NOSUCH k", "SET k", "CONFIG SET timeout 1", "EVAL return 1 k"} {
		b.wantsEdit(command, state("none", "", nil), "an edit must change one key")
	}
	b.wantsEdit("SET k v", seenState{}, "must name the type")
	b.wantsEdit("SET k v", state("none", "DEL k", nil), "must only read")
	b.wantsEdit("SET k v", state("none", "GET other", nil), "must only read")
	b.wants(http.StatusOK, "changes are off", "POST", "/console/api/edit", `{"command":["SET","k","v"],"seen":{"type":"none"}}`)
	b.wants(http.StatusOK, "empty command", "POST", "/console/api/edit", `{"changes":true}`)
}

// TestConsoleDeletionsCompareTheWholeValue reads the digests on a follower.
func TestConsoleDeletionsCompareTheWholeValue(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	first, _, b := startFollowerWithConsole(t, "enable-debug-command yes")
	c := first.dial()
	post := func(path, body string) string {
		_, text := b.call("POST", "/console/api/"+path, body)
		var a struct{ Replies []json.RawMessage }
		if err := json.Unmarshal([]byte(text), &a); err != nil || len(a.Replies) != 1 {
			t.Fatalf("%s: got %s", body, text)
		}
		return string(a.Replies[0])
	}
	// The script adds n elements of 1000 random bytes, each in place of the argument %.
	const fill = `for i = 1, ARGV[1] do
		local args, bytes = {unpack(ARGV, 2)}, {}
		for j = 1, 1000 do bytes[j] = math.random(0, 255) end
		for j, a in ipairs(args) do args[j] = a == "%" and string.char(unpack(bytes)) or a end
		redis.call(unpack(args))
	end`
	large := long.Shrink(5000, 300) // 5000 exceed the size up to which the whole value is compared
	for _, x := range []struct{ kind, add, other string }{
		{"string", "APPEND k %", "SETRANGE k 100 other"},
		{"list", "RPUSH k %", "LSET k 0 other"},
		{"hash", "HSETEX k EX 9999 FIELDS 1 % v", "HSET k other v"},
		{"set", "SADD k %", "SPOP k"},
		{"zset", "ZADD k 1 %", "ZADD k 0 other"},
		{"stream", "XADD k * f %", "XADD k * f other"},
	} {
		for _, n := range []int{2, large} {
			c.Must("EXISTS k", ":0\r\n")
			c.Do(append([]string{"EVAL", fill, "1", "k", strconv.Itoa(n)}, strings.Fields(x.add)...)...)
			unlink := func(digest string) string {
				return post("edit", fmt.Sprintf(`{"changes":true,"command":["UNLINK","k"],"seen":{"type":%q,"digest":%s}}`, x.kind, digest))
			}
			outdated := post("digest", `{"key":"k"}`)
			c.Do(strings.Fields(x.other)...)
			if got := unlink(outdated); !strings.Contains(got, "CONFLICT") {
				t.Fatalf("%d times %s, and %s: got %s, want a conflict", n, x.add, x.other, got)
			}
			current := post("digest", `{"key":"k"}`)
			c.Must("DEBUG RELOAD", "+OK\r\n") // the digest must not depend on where the value is
			if got := unlink(current); !strings.Contains(got, "OK") {
				t.Fatalf("%d times %s: got %s, want OK", n, x.add, got)
			}
		}
	}
}

// TestConsoleEditsAreAtomic increments a field from several tabs of a follower, while a client keeps writing another field.
func TestConsoleEditsAreAtomic(t *testing.T) {
	t.Parallel()
	first, _, b := startFollowerWithConsole(t)
	c := first.dial()
	c.Must("HSET h n 0", ":1\r\n")
	const tabs, increments = 3, 5
	var editing sync.WaitGroup
	for range tabs {
		busy := first.dial()
		editing.Go(func() {
			for done := 0; done < increments; {
				value := strings.Trim(b.run("", `["HGET","h","n"]`)[0], `"`)
				n, _ := strconv.Atoi(value)
				busy.Do("HINCRBY", "h", "other", "1")
				switch fault := b.edit(fmt.Sprint("HSET h n ", n+1), seenState{"hash", []string{"HGET", "h", "n"}, &value}); {
				case fault == "":
					done++
				case !strings.HasPrefix(fault, "CONFLICT"):
					t.Error(fault)
					return
				}
			}
		})
	}
	editing.Wait()
	c.Must("HGET h n", servertest.Bulk(fmt.Sprint(tabs*increments)))
}

// TestConsoleEditsCountAsTheirCommand checks that an edit needs no permission for scripts, gains none, and is audited by its name.
func TestConsoleEditsCountAsTheirCommand(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "audit.log")
	ts, b := startWithConsole(t, "audit-log "+file, "audit-commands @write")
	c := ts.dial()
	c.Must("ACL SETUSER ada on >pw ~app:* %W~secret +@read +@write -hset", "+OK\r\n")
	c.Must("SET secret a", "+OK\r\n")
	b.logIn("ada", "pw")
	b.wantsEdit("SET app:1 v", seenState{Type: "none"}, "")
	b.wantsEdit("SET other v", seenState{Type: "none"}, "NOPERM")
	b.wantsEdit("HSET app:2 f v", seenState{Type: "none"}, "NOPERM")
	b.wantsEdit("SET secret b", seenState{"string", []string{"GET", "secret"}, new("a")}, "ermission")
	b.wants(http.StatusOK, `{"replies":["`, "POST", "/console/api/digest", `{"key":"app:1"}`)
	b.wants(http.StatusOK, "NOPERM", "POST", "/console/api/digest", `{"key":"secret"}`)
	b.wantsEdit("ACL SETUSER eve on", seenState{}, "NOPERM")
	b.must(withChanges, `["EVAL","return 1","0"]`, `{"error":"NOPERM User ada has no permissions to run the 'eval' command"}`)
	c.Must("MGET app:1 secret", "*2\r\n$1\r\nv\r\n$1\r\na\r\n")
	servertest.Eventually(t, "the audit log has the edit", func() bool {
		text, err := os.ReadFile(file)
		return err == nil && strings.Contains(string(text), `"command":"set"`) && !strings.Contains(string(text), "eval")
	})
}

func TestConsoleEditsCompareUsersAndDatabases(t *testing.T) {
	t.Parallel()
	first, second, b := startFollowerWithConsole(t)
	c := first.dial()
	line := func() *string { return new(second.host.Accounts.Find("ada").Line()) }
	b.wantsEdit("ACL SETUSER ada on >old", seenState{}, "")
	b.wantsEdit("ACL SETUSER ada reset", seenState{}, "already exists")
	old := line()
	c.Must("ACL SETUSER ada resetpass >new", "+OK\r\n")
	b.wantsEdit("ACL SETUSER ada reset on >old +get", seenState{Value: old}, "changed by another client")
	b.wantsEdit("ACL DELUSER ada", seenState{Value: old}, "changed by another client")
	b.wantsEdit("ACL SETUSER ada +get", seenState{Value: line()}, "")
	last := line()
	b.wantsEdit("ACL DELUSER ada", seenState{Value: last}, "")
	b.wantsEdit("ACL SETUSER ada on", seenState{Value: last}, "no longer exists")
	c.Must("ACL GETUSER ada", "$-1\r\n")

	c.Must("DB.CONFIG 1 MAXBYTES 2gb", "+OK\r\n")
	b.wantsEdit("DB.CONFIG 1 MAXBYTES 1gb", seenState{Value: new("MAXBYTES 0 POLICY default")}, "changed by another client")
	b.wantsEdit("DB.CONFIG 1 MAXBYTES 1gb", seenState{Value: new("MAXBYTES 2gb POLICY noeviction")}, "changed by another client")
	b.wantsEdit("DB.CONFIG 1 POLICY allkeys-lru", seenState{Value: new("MAXBYTES 2gb POLICY default")}, "")
	b.must("", `["DB.CONFIG","1"]`, `{"map":[["maxbytes",2147483648],["policy","allkeys-lru"]]}`)
}

// TestConsoleEditKeepsARotation changes the rules of a user whose previous password is about to be revoked.
func TestConsoleEditKeepsARotation(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "requirepass new", "requirepass-previous old")
	b.logIn("default", "new")
	u := ts.host.Accounts.Default()
	b.wantsEdit("ACL SETUSER default reset "+u.String()+" -keys", seenState{Value: new(u.Line())}, "")
	if !ts.host.Accounts.Default().HasPrevious("old") {
		t.Error("the user has lost the state of its rotation")
	}
}

// TestConsoleReadsLeaveNoTrace reads on a follower, on its leader, and through a search.
func TestConsoleReadsLeaveNoTrace(t *testing.T) {
	t.Parallel()
	for _, followerReads := range []string{"yes", "no"} {
		first, second, b := startFollowerWithConsole(t, "maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0",
			"follower-reads "+followerReads)
		c := first.dial()
		c.Must("FT.CREATE index SCHEMA f TEXT", "+OK\r\n")
		c.Must("HSET h f word", ":1\r\n")
		c.Must("HOTKEYS START METRICS 1 NET", "+OK\r\n")
		lookups := func() (n uint64) {
			for _, totals := range []*testServer{first, second} {
				n += totals.host.Totals().Hits + totals.host.Totals().Misses
			}
			return n
		}
		frequency, before := c.Do("OBJECT", "FREQ", "h"), lookups()
		got := b.run("", `["TYPE","h"],["HSCAN","h","0"],["GET","none"],["FT.SEARCH","index","word"]`)
		if all := strings.Join(got, " "); strings.Count(all, "word") != 2 {
			t.Fatalf("the replies are %s", all)
		}
		b.wants(http.StatusOK, `{"replies":["`, "POST", "/console/api/digest", `{"key":"h"}`)
		if n := lookups() - before; n != 0 {
			t.Errorf("follower-reads %s: the console has caused %d hits and misses", followerReads, n)
		}
		c.Must("OBJECT FREQ h", frequency)
		if hot := c.Do("HOTKEYS", "GET"); strings.Contains(hot, "none") {
			t.Errorf("the hot keys are %q", hot)
		}

		application := second.dial()
		application.Must("CLIENT SETNAME console", "+OK\r\n")
		before = lookups()
		application.Do("HGET", "h", "f")
		if n := lookups() - before; n != 1 {
			t.Errorf("follower-reads %s: a client with the console's name has caused %d hits, want 1", followerReads, n)
		}
	}
}
