package server

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// lineForm matches a line of CLIENT LIST: the fields of Redis 7.0 in their order, and later ones.
var lineForm = regexp.MustCompile(`^id=\d+ addr=\S+ laddr=\S+ fd=\d+ name=\S* age=\d+ idle=\d+ flags=\w+ db=\d+ sub=0 psub=0 ssub=0 multi=-1 watch=0 ` +
	`qbuf=\d+ qbuf-free=\d+ argv-mem=\d+ multi-mem=0 rbs=\d+ rbp=\d+ obl=\d+ oll=\d+ omem=\d+ tot-mem=\d+ events=\w+ cmd=\S+ user=default redir=-1 ` +
	`resp=[23] lib-name=\S* lib-ver=\S* tot-net-in=\d+ tot-net-out=\d+ tot-cmds=\d+$`)

// clientLines returns the lines of a reply to CLIENT LIST or CLIENT INFO, and checks their format.
func clientLines(t *testing.T, reply string) []string {
	t.Helper()
	_, text, _ := strings.Cut(reply, "\r\n")
	text = strings.TrimPrefix(strings.TrimSuffix(text, "\r\n"), "txt:")
	if text == "" {
		return nil
	}
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for _, l := range lines {
		if !lineForm.MatchString(l) {
			t.Errorf("malformed line %q", l)
		}
	}
	return lines
}

// TestClientListCoversAllEventLoops checks that CLIENT LIST shows the clients of all event loops in order of age, and
// filters them by ID and type.
func TestClientListCoversAllEventLoops(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 3")
	var clients []*servertest.Client
	var ids []string
	for range 9 {
		c := ts.dial()
		clients = append(clients, c)
		ids = append(ids, idOf(c))
	}
	c := clients[4]
	lines := clientLines(t, c.Do("CLIENT", "LIST"))
	if len(lines) != len(clients) {
		t.Fatalf("%d clients, %d lines", len(clients), len(lines))
	}
	for i, l := range lines { // in order of age
		cmd := " cmd=client|id "
		if i == 4 {
			cmd = " cmd=client|list "
		}
		if !strings.HasPrefix(l, "id="+ids[i]+" ") || !strings.Contains(l, cmd) {
			t.Errorf("line %d: %q", i, l)
		}
	}
	lines = clientLines(t, c.Do("CLIENT", "LIST", "ID", ids[7], "9999", ids[0], ids[7]))
	if len(lines) != 3 || !strings.HasPrefix(lines[0], "id="+ids[7]+" ") || !strings.HasPrefix(lines[1], "id="+ids[0]+" ") || lines[0] != lines[2] {
		t.Errorf("by ID: %q", lines)
	}
	if n := len(clientLines(t, c.Do("CLIENT", "LIST", "TYPE", "normal"))); n != len(clients) {
		t.Errorf("%d normal clients", n)
	}
	if n := len(clientLines(t, c.Do("CLIENT", "LIST", "TYPE", "pubsub"))); n != 0 {
		t.Errorf("%d pubsub clients", n)
	}
}

// TestClientInfoShowsConnectionSettings checks that CLIENT INFO shows the name, flags, database, protocol and library that a client has
// set, and that RESET clears all but the library.
func TestClientInfoShowsConnectionSettings(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Do("HELLO", "3", "SETNAME", "bob")
	c.Must("CLIENT SETINFO lib-name go-redis", "+OK\r\n")
	c.Must("CLIENT SETINFO LIB-VER 9.1", "+OK\r\n")
	c.Must("CLIENT SETINFO lib-x 9.1", "-ERR Unrecognized option 'lib-x'\r\n")
	c.Send(servertest.Encode("CLIENT", "SETINFO", "lib-ver", "a b"))
	c.Want("-ERR lib-ver cannot contain spaces, newlines or special characters.\r\n")
	c.Must("CLIENT NO-EVICT on", "+OK\r\n")
	c.Must("CLIENT NO-TOUCH on", "+OK\r\n")
	c.Must("SELECT 3", "+OK\r\n")
	reply := c.Do("CLIENT", "INFO")
	if !strings.HasPrefix(reply, "=") {
		t.Errorf("not verbatim: %q", reply)
	}
	l := clientLines(t, reply)[0]
	for _, want := range []string{" name=bob ", " flags=UeT ", " db=3 ", " resp=3 ", " lib-name=go-redis lib-ver=9.1", " cmd=client|info "} {
		if !strings.Contains(l+" ", want) {
			t.Errorf("no %q in %q", want, l)
		}
	}
	c.Do("RESET")
	l = clientLines(t, c.Do("CLIENT", "INFO"))[0]
	for _, want := range []string{" name= ", " flags=U ", " db=0 ", " resp=2 ", " lib-name=go-redis lib-ver=9.1"} {
		if !strings.Contains(l+" ", want) {
			t.Errorf("after RESET no %q in %q", want, l)
		}
	}
}

// TestClientListFlagsMatchRedis checks that tracking clients have the same flags in CLIENT INFO as in redis-server.
func TestClientListFlagsMatchRedis(t *testing.T) {
	t.Parallel()
	theirs, port := startRedis(t), servertest.FreePort(t)
	ours := start(t, "bind 127.0.0.1", fmt.Sprint("port ", port))
	flags := func(dial func() *servertest.Client) (list []string) {
		for _, way := range []string{"ON", "ON BCAST", "ON OPTIN NOLOOP", "ON REDIRECT"} {
			c, other := dial(), dial()
			if strings.HasSuffix(way, "REDIRECT") {
				way += " " + idOf(other)
			}
			c.Must("CLIENT TRACKING "+way, "+OK\r\n")
			_, rest, _ := strings.Cut(c.Do("CLIENT", "INFO"), " flags=")
			word, _, _ := strings.Cut(rest, " ")
			list = append(list, strings.TrimSuffix(word, "U")) // a Unix socket
		}
		return list
	}
	if got, want := flags(ours.dial), flags(theirs.dial); !slices.Equal(got, want) {
		t.Errorf("ours %q, theirs %q", got, want)
	}
}

// TestClientListCounts checks that CLIENT INFO reports a client's watched keys, commands, and bytes sent and received.
func TestClientListCounts(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	sent := servertest.Line("WATCH a b") + servertest.Line("WATCH b c") + servertest.Line("CLIENT INFO")
	c.Send(sent)
	c.Want("+OK\r\n")
	c.Want("+OK\r\n")
	line := c.Reply()
	for _, want := range []string{" watch=3 ", fmt.Sprintf(" tot-net-in=%d ", len(sent)), " tot-cmds=2\n"} {
		if !strings.Contains(line, want) {
			t.Errorf("no %q in %q", want, line)
		}
	}
	received := len("+OK\r\n+OK\r\n") + len(line)
	if line = c.Do("CLIENT", "INFO"); !strings.Contains(line, fmt.Sprintf(" tot-net-out=%d ", received)) {
		t.Errorf("%d bytes were received, but CLIENT INFO is %q", received, line)
	}
}

// TestClientKill checks that CLIENT KILL closes exactly the connections that match its filters: ID, TYPE, USER, MAXAGE,
// ADDR, LADDR and SKIPME.
func TestClientKill(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 3")
	c := ts.dial()
	victim := ts.dial()
	id := idOf(victim)
	c.Must("CLIENT KILL ID "+id+" ADDR 1.2.3.4:5", ":0\r\n")
	c.Must("CLIENT KILL ID "+id+" TYPE pubsub", ":0\r\n")
	victim.Must("PING", "+PONG\r\n")
	c.Must("CLIENT KILL ID "+id+" TYPE normal USER default", ":1\r\n")
	victim.WantEnd()

	subscriber := ts.dial()
	id = idOf(subscriber)
	subscriber.Must("SUBSCRIBE +switch-master", "*3\r\n"+servertest.Bulk("subscribe")+servertest.Bulk("+switch-master")+":1\r\n")
	if list := c.Do("CLIENT", "LIST", "TYPE", "pubsub"); strings.Count(list, "id=") != 1 || !strings.Contains(list, "id="+id+" ") {
		t.Errorf("subscribers: %q", list)
	}
	c.Must("CLIENT KILL ID "+id+" TYPE normal", ":0\r\n")
	c.Must("CLIENT KILL TYPE pubsub MAXAGE 100000", ":0\r\n")
	c.Must("CLIENT KILL TYPE pubsub", ":1\r\n")
	subscriber.WantEnd()

	old := ts.dial()
	old.Must("PING", "+PONG\r\n")
	id = idOf(old)
	servertest.Eventually(t, "the client is four seconds old", func() bool {
		_, age, _ := strings.Cut(c.Do("CLIENT", "LIST", "ID", id), " age=")
		age, _, _ = strings.Cut(age, " ")
		n, err := strconv.Atoi(age)
		return err == nil && n >= 4
	})
	dialled := time.Now()
	young := ts.dial()
	young.Must("PING", "+PONG\r\n")
	if killed := c.Do("CLIENT", "KILL", "MAXAGE", "4"); killed == ":2\r\n" && time.Since(dialled) >= 4*time.Second {
		young.WantEnd() // the machine stalled, so this client was old enough too
		young = ts.dial()
	} else if killed != ":1\r\n" {
		t.Fatalf("CLIENT KILL MAXAGE 4: %q", killed)
	}
	old.WantEnd()
	young.Must("PING", "+PONG\r\n")
	c.Must("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0\r\n")
	c.Must("CLIENT KILL MAXAGE x", "-ERR maxage is not an integer or out of range\r\n")
	c.Must("CLIENT KILL ADDR "+ts.path+":0", ":1\r\n")

	others := []*servertest.Client{ts.dial(), ts.dial(), ts.dial(), ts.dial()}
	for _, o := range others {
		o.Must("PING", "+PONG\r\n")
	}
	c.Must("CLIENT KILL ADDR "+ts.path+":0", ":4\r\n")
	for _, o := range others {
		o.WantEnd()
	}
	c.Must("CLIENT KILL LADDR "+ts.path+":0 SKIPME yes", ":0\r\n")

	c.Send(servertest.Line("SET a 1") + servertest.Line("CLIENT KILL SKIPME no ID "+idOf(c)) + servertest.Line("SET a 2"))
	c.Want("+OK\r\n")
	c.Want(":1\r\n")
	c.WantEnd()

	last := ts.dial()
	last.Must("GET a", servertest.Bulk("1"))
	last.Must("CLIENT KILL "+ts.path+":0", "+OK\r\n")
	last.WantEnd()
}

// TestNoTouch checks that reads by a client with CLIENT NO-TOUCH do not reset a key's idle time, although its TOUCH does.
func TestNoTouch(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	keys := ts.host.Node.Sole().Engine.Keys()
	idle := func() bool {
		keys.SetRecencyClock(uint32(1 << 31)) // far from the current time, so that an untouched key is no longer idle for 0 s
		return c.Do("OBJECT", "IDLETIME", "a") != ":0\r\n"
	}
	c.Must("SET a 1", "+OK\r\n")
	c.Must("CLIENT NO-TOUCH on", "+OK\r\n")
	keys.SetRecencyClock(uint32(1 << 31))
	c.Must("GET a", servertest.Bulk("1"))
	c.Send(servertest.Line("SET b 1") + servertest.Line("GET a"))
	c.Want("+OK\r\n")
	c.Want(servertest.Bulk("1"))
	if !idle() {
		t.Error("a read with NO-TOUCH reset the idle time")
	}
	servertest.Eventually(t, "TOUCH resets the idle time", func() bool { // the server sets the clock, too, once a second
		keys.SetRecencyClock(uint32(1 << 31))
		c.Must("TOUCH a", ":1\r\n")
		return !idle()
	})
}

// TestPause checks that CLIENT PAUSE WRITE blocks writes, but not reads and read-only scripts, until CLIENT UNPAUSE, that the longer of
// two pauses applies, and that a pause ends by its timeout.
func TestPause(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 2")
	c, other, third := ts.dial(), ts.dial(), ts.dial()
	for _, each := range []*servertest.Client{c, other, third} {
		each.Must("PING", "+PONG\r\n")
	}
	c.Must("CLIENT PAUSE 100000 WRITE", "+OK\r\n")
	other.Send(servertest.Line("GET a") + servertest.Line("INCR a") + servertest.Line("GET a"))
	other.Want("$-1\r\n")
	c.Send(servertest.Encode("EVAL", "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1])", "1", "a") + servertest.Encode("EVAL_RO", "return 1", "0"))
	c.Want("$-1\r\n") // scripts that are declared read-only
	c.Want(":1\r\n")
	third.Send(servertest.Line("INCR b"))
	ts.waitsFor("pause", 2)
	c.Must("GET a", "$-1\r\n")
	if list := c.Do("CLIENT", "LIST"); strings.Count(list, "flags=bU") != 2 {
		t.Errorf("CLIENT LIST has\n%s", list)
	}
	if err := third.Close(); err != nil { // a paused client disconnects
		t.Fatal(err)
	}
	c.Must("CLIENT UNPAUSE", "+OK\r\n")
	other.Want(":1\r\n")
	other.Want(servertest.Bulk("1"))
	c.Must("INCR a", ":2\r\n")

	c.Must("CLIENT PAUSE 100000 WRITE", "+OK\r\n")
	c.Must("CLIENT PAUSE 50 WRITE", "+OK\r\n") // the longer pause applies
	c.Send(servertest.Line("INCR a"))
	ts.waitsFor("pause", 1)
	other.Must("CLIENT UNPAUSE", "+OK\r\n")
	c.Want(":3\r\n")

	c.Must("CLIENT PAUSE 5 ALL", "+OK\r\n")
	other.Must("GET a", servertest.Bulk("3")) // after the pause
	c.Must("INCR a", ":4\r\n")
}

// TestStopWhilePaused checks that shutdown does not wait for the end of a CLIENT PAUSE.
func TestStopWhilePaused(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("CLIENT PAUSE 100000", "+OK\r\n")
	c.Send(servertest.Line("SET a 1"))
	ts.waitsFor("pause", 1)
	ts.end(true)
}

// TestWritePauseLetsReadOnlyScriptsPass checks that during CLIENT PAUSE WRITE, a transaction with only read-only scripts and functions
// runs, while one with an ordinary script waits.
func TestWritePauseLetsReadOnlyScriptsPass(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, admin := ts.dial(), ts.dial()
	c.Do("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function{function_name='two', callback=function() return 2 end, flags={'no-writes'}}")
	writer := ts.dial()
	writer.Send(servertest.Line("MULTI") + servertest.Encode("EVAL", "return 3", "0"))
	wantInOrder(writer, "+OK\r\n", "+QUEUED\r\n")
	admin.Must("CLIENT PAUSE 600000 WRITE", "+OK\r\n")
	c.Send(servertest.Line("MULTI") + servertest.Encode("EVAL", "#!lua flags=no-writes\nreturn 1", "0") + servertest.Pipeline("FCALL two 0\nEXEC"))
	wantInOrder(c, "+OK\r\n", "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n:1\r\n:2\r\n")
	writer.Send(servertest.Line("EXEC"))
	ts.waitsFor("pause", 1)
	admin.Must("CLIENT UNPAUSE", "+OK\r\n")
	writer.Want("*1\r\n:3\r\n")
}
