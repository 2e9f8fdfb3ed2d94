package server

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// watched is a script of one client's commands for MONITOR to show.
const watched = `
AUTH secret
AUTH default secret
HELLO 2 AUTH default secret SETNAME bob
HELLO 2
SELECT 3
SET a 1 EX 100
get ä"\
APPEND a \x00\r\n
GET
NOSUCH x
LPUSH a 1
MGET a b c
KEYS *
SORT nosuch
MULTI
SELECT 2
SET b 1
LPUSH b x
ECHO between
INCR b
EXEC
MULTI
EXEC
MULTI
SET c 1
exec
MULTI
SET c 1
DISCARD
MULTI
NOSUCH
EXEC
EXEC
DISCARD
WATCH w
MULTI
SET w 1
EXEC
WATCH w
SET w 2
MULTI
SET w 3
EXEC
WATCH w
MULTI
PING
GET w
EXEC
MULTI
PING
CONFIG SET timeout 0
EXEC
MULTI
MULTI
DISCARD
CLIENT SETNAME bob
CLIENT INFO
CLIENT LIST
CLIENT NOSUCH
CONFIG SET timeout 5
CONFIG GET timeout
SLOWLOG LEN
OBJECT HELP
OBJECT ENCODING a
COMMAND COUNT
CLIENT REPLY SKIP
PING
FLUSHALL
MIGRATE h 1 nosuch 0 1 COPY AUTH2 bob secret REPLACE KEYS
MIGRATE 127.0.0.1 1 nosuch 0 1 AUTH secret REPLACE
RESET
ECHO end
`

var lineHead = regexp.MustCompile(`^\+\d+\.\d{6} \[(\d+) [^]]+\] `)

// seen returns the lines that a monitor receives up to the script's last command, without timestamps and addresses.
func seen(t *testing.T, monitor *servertest.Client) (lines []string) {
	t.Helper()
	for {
		line := monitor.Reply()
		if !lineHead.MatchString(line) {
			t.Fatalf("the monitor received %q", line)
		}
		lines = append(lines, lineHead.ReplaceAllString(line, "$1 "))
		if strings.Contains(line, `"end"`) {
			return lines
		}
	}
}

// TestMonitorMatchesRedis checks that MONITOR shows the same commands as in redis-server, including transactions and redacted passwords,
// on a single node and on a follower.
func TestMonitorMatchesRedis(t *testing.T) {
	t.Parallel()
	commands := servertest.Pipeline(strings.NewReplacer(`\x00`, "\x00", `\r\n`, "\x07\x7f").Replace(watched))
	watch := func(monitor, client *servertest.Client) []string {
		monitor.Must("MONITOR", "+OK\r\n")
		client.Send(commands)
		return seen(t, monitor)
	}
	theirs := startRedis(t)
	want := watch(theirs.dial(), theirs.dial())
	_, follower := startPair(t)
	for name, ts := range map[string]*testServer{"alone": start(t), "follower": follower} {
		got := watch(ts.dial(), ts.dial())
		if name == "follower" { // a follower shows a transaction when it forwards it, even if WATCH then aborts it
			got = slices.DeleteFunc(got, func(line string) bool { return strings.Contains(line, `"SET" "w" "3"`) })
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s:\n ours   %q\n theirs %q", name, got, want)
		}
	}
}

// TestMonitoringClientMatchesRedis checks that a client that runs MONITOR itself gets the same replies as from redis-server to its other
// commands, up to and after RESET.
func TestMonitoringClientMatchesRedis(t *testing.T) {
	t.Parallel()
	conversation := `
MULTI
MONITOR
EXEC
SET a 1
MONITOR
MONITOR
GET a
SET a 2
MULTI
GET a
EXEC
RESET
GET a
SELECT 1
ECHO end`
	var want string
	for _, c := range []*servertest.Client{startRedis(t).dial(), start(t).dial()} {
		c.Send(servertest.Pipeline(conversation))
		var replies []string
		for {
			r := c.Reply()
			if !lineHead.MatchString(r) { // skip the monitor's lines for its own commands
				replies = append(replies, r)
			}
			if strings.Contains(r, "end") {
				break
			}
		}
		got := strings.Join(replies, "")
		if want == "" {
			want = got
		} else if got != want {
			t.Errorf("ours %q\ntheirs %q", got, want)
		}
	}
}

// TestSlowMonitorIsDisconnected checks that a monitor that does not read is disconnected at the pubsub output buffer limit.
func TestSlowMonitorIsDisconnected(t *testing.T) {
	t.Parallel()
	ts := start(t, "client-output-buffer-limit pubsub 2mb 0 0")
	monitor, c := ts.dial(), ts.dial()
	id := idOf(monitor)
	monitor.Must("MONITOR", "+OK\r\n")
	if list := c.Do("CLIENT", "LIST", "ID", id); !strings.Contains(list, " flags=OU ") {
		t.Errorf("a monitor is listed as %q", list)
	}
	value := strings.Repeat("v", 100_000)
	servertest.Eventually(t, "the monitor is disconnected", func() bool {
		c.Do("SET", "a", value)
		return !strings.Contains(c.Do("CLIENT", "LIST"), "id="+id+" ")
	})
	servertest.Eventually(t, "no monitor remains", func() bool { return !ts.host.IsMonitored() })
}
