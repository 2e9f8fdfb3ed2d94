package server

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// smallSpool leaves replies two blocks of memory, so that those of a few megabytes reach the disk.
const smallSpool = "maxmemory-clients 512kb"

// largeData describes the keys that fillLarge stores.
type largeData struct {
	elements []string // of "list"; each is also a key of database 1
	text     string   // of "string"
}

func fillLarge(c *servertest.Client) largeData {
	var d largeData
	for i := range 1000 {
		d.elements = append(d.elements, fmt.Sprintf("%04d", i)+strings.Repeat("e", 2000))
	}
	d.text = strings.Join(d.elements, "")
	c.Do(append([]string{"RPUSH", "list"}, d.elements...)...)
	c.Do(append([]string{"SADD", "set"}, d.elements...)...)
	c.Do("SET", "string", d.text)
	return d
}

func arrayReply(elements []string) string { return servertest.Encode(elements...) }

func wantLarge(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %d bytes %.100q, want %d bytes %.100q", what, len(got), got, len(want), want)
	}
}

const queuedReply = "+QUEUED\r\n"

func wantReplies(c *servertest.Client, replies ...string) {
	c.T.Helper()
	for _, want := range replies {
		c.Want(want)
	}
}

func awaitEmptySpool(t *testing.T, ts *testServer) {
	t.Helper()
	servertest.Eventually(t, "the spool is empty", func() bool { return ts.host.Spool.InMemory()+ts.host.Spool.OnDisk() == 0 })
}

// TestLargeRepliesAreSpooled checks that a large reply spills to disk instead of staying in the heap, and arrives intact, on each
// execution path: reads, writes, pipelines, transactions and scripts.
func TestLargeRepliesAreSpooled(t *testing.T) {
	t.Parallel()
	ts := start(t, smallSpool)
	c := ts.dial()
	d := fillLarge(c)
	list, text, ok := arrayReply(d.elements), servertest.Bulk(d.text), "+OK\r\n"
	const queued = queuedReply
	for _, x := range []struct {
		commands []string
		replies  []string
	}{
		{[]string{"LRANGE list 0 -1"}, []string{list}},
		{[]string{"GET string", "PING"}, []string{text, "+PONG\r\n"}},
		{[]string{"GETRANGE string 5 -6"}, []string{servertest.Bulk(d.text[5 : len(d.text)-5])}},
		{[]string{"MGET string" + strings.Repeat(" none", 40) + " string"}, []string{"*42\r\n" + text + strings.Repeat("$-1\r\n", 40) + text}},
		{[]string{"MGET string none string"}, []string{"*3\r\n" + text + "$-1\r\n" + text}},
		{[]string{"SET a 1", "GET string", "INCR a", "ECHO b"}, []string{ok, text, ":2\r\n", "$1\r\nb\r\n"}},
		{[]string{"MULTI", "LRANGE list 0 -1", "INCR a", "EXEC"}, []string{ok, queued, queued, "*2\r\n" + list + ":3\r\n"}},
		{[]string{"MULTI", "GET string", "SELECT 0", "LRANGE list 0 -1", "EXEC"}, []string{ok, queued, queued, queued, "*3\r\n" + text + ok + list}},
		{[]string{"COPY list l", "LPOP l 5000"}, []string{":1\r\n", list}},
		{[]string{"COPY list l", "BLMPOP 0 1 l LEFT COUNT 5000"}, []string{":1\r\n", "*2\r\n$1\r\nl\r\n" + list}},
		{[]string{"COPY string s", "GETEX s", "SET s 1 GET"}, []string{":1\r\n", text, text}},
		{[]string{"COPY string s REPLACE", "GETDEL s"}, []string{":1\r\n", text}},
		{[]string{"EVAL_RO return(redis.call('GET','string')) 0"}, []string{text}},
	} {
		var pipeline string
		for _, command := range x.commands {
			pipeline += servertest.Line(command)
		}
		c.Send(pipeline)
		servertest.Eventually(t, "the reply of "+strings.Join(x.commands, ", ")+" is on disk", func() bool { return ts.host.Spool.OnDisk() > 0 })
		if heap := ts.host.Net.UnreadInHeap(); heap > 512<<10 {
			t.Errorf("%v: %d unread bytes are in the heap", x.commands, heap)
		}
		for i, want := range x.replies {
			wantLarge(t, x.commands[i], c.Reply(), want)
		}
		awaitEmptySpool(t, ts)
	}
}

// TestLargeRepliesOfUnknownLength checks that spooled replies whose length is not known in advance, such as those of KEYS, SSCAN, SPOP
// and DUMP, arrive complete.
func TestLargeRepliesOfUnknownLength(t *testing.T) {
	long.Costly(t, "reads replies of many megabytes")
	t.Parallel()
	for _, mode := range []string{"cluster-enabled no", "cluster-enabled yes"} {
		ts := start(t, smallSpool, mode, "port "+strconv.Itoa(servertest.FreePort(t)))
		c := ts.dial()
		d := fillLarge(c)
		hasAll := func(command, head string) {
			t.Helper()
			got := c.Do(strings.Fields(command)...)
			elements, ok := strings.CutPrefix(got, head+"*1000\r\n")
			seen := map[string]bool{}
			for line := range strings.SplitSeq(elements, "\r\n") {
				seen[line] = true
			}
			for _, e := range d.elements {
				ok = ok && seen[e]
			}
			if !ok || len(got) != len(head)+len(arrayReply(d.elements)) {
				t.Errorf("%s: %s: got %d bytes %.50q", mode, command, len(got), got)
			}
		}
		for _, e := range d.elements {
			c.Send(servertest.Encode("SET", e, "1"))
		}
		for range d.elements {
			c.Want("+OK\r\n")
		}
		hasAll("KEYS 0*", "")
		hasAll("SSCAN set 0 COUNT 10000", "*2\r\n$1\r\n0\r\n")
		hasAll("SPOP set 1000", "")

		c.Do("SETRANGE", "long", strconv.Itoa(9<<20), "end")
		for key, read := range map[string]string{"list": "LRANGE list 0 -1", "string": "GET string", "long": "GET long"} {
			want := c.Do(strings.Fields(read)...)
			_, payload, _ := strings.Cut(strings.TrimSuffix(c.Do("DUMP", key), "\r\n"), "\r\n")
			wantLarge(t, "RESTORE "+key, c.Do("RESTORE", key, "0", payload, "REPLACE"), "+OK\r\n")
			wantLarge(t, read, c.Do(strings.Fields(read)...), want)
		}
		awaitEmptySpool(t, ts)
	}
}

// TestLargeRepliesThroughFollower checks that large forwarded replies are spooled on the follower, arrive intact, and are
// freed on both nodes.
func TestLargeRepliesThroughFollower(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	c := follower.dial()
	c.Must("CONFIG SET "+smallSpool, "+OK\r\n")
	d := fillLarge(c)
	list := arrayReply(d.elements)
	wantLarge(t, "LRANGE", c.Do("LRANGE", "list", "0", "-1"), list)
	c.Send(servertest.Line("MULTI") + servertest.Line("LRANGE list 0 -1") + servertest.Line("CLIENT GETNAME") + servertest.Line("GET string") + servertest.Line("EXEC"))
	servertest.Eventually(t, "the reply is on disk", func() bool { return follower.host.Spool.OnDisk() > 0 })
	wantReplies(c, "+OK\r\n", queuedReply, queuedReply, queuedReply)
	wantLarge(t, "EXEC", c.Reply(), "*3\r\n"+list+"$-1\r\n"+servertest.Bulk(d.text))
	awaitEmptySpool(t, follower)
	awaitEmptySpool(t, leader)
}

// TestReplyBeyondSpillLimit checks that a reply that exceeds max-reply-spill is replaced by an explanatory error, which INFO counts,
// while neighboring replies are unaffected.
func TestReplyBeyondSpillLimit(t *testing.T) {
	t.Parallel()
	ts := start(t, smallSpool, "max-reply-spill 512kb")
	c := ts.dial()
	d := fillLarge(c)
	const lost = "-ERR the command was executed, but there is no room for its reply: max-reply-spill is reached. " +
		"Request less at a time, raise max-reply-spill, or free disk space\r\n"
	c.Must("GET string", lost)
	c.Send(servertest.Line("INCR a") + servertest.Line("GETEX string") + servertest.Line("INCR a"))
	wantReplies(c, ":1\r\n", lost, ":2\r\n")
	c.Send(servertest.Line("MULTI") + servertest.Line("GET string") + servertest.Line("SELECT 0") + servertest.Line("EXEC"))
	wantReplies(c, "+OK\r\n", queuedReply, queuedReply, "*2\r\n"+lost+"+OK\r\n")
	awaitEmptySpool(t, ts)
	if got := infoFields(c.Do("INFO", "stats"))["larder_lost_replies"]; got != "3" {
		t.Errorf("larder_lost_replies is %q, want 3", got)
	}
	c.Must("CONFIG SET max-reply-spill 1gb", "+OK\r\n")
	wantLarge(t, "GET", c.Do("GET", "string"), servertest.Bulk(d.text))
}

// TestSlowReaderDoesNotShrinkTheCache checks that a large unread reply is kept on disk rather than charged to the cache's memory, and is
// freed when its client is killed.
func TestSlowReaderDoesNotShrinkTheCache(t *testing.T) {
	t.Parallel()
	ts := start(t, "maxmemory 64mb")
	slow := ts.dial()
	slow.Do("SETRANGE", "long", strconv.Itoa(60<<20), "end")
	slow.Send(servertest.Line("GET long"))
	servertest.Eventually(t, "the reply is on disk", func() bool { return ts.host.Spool.OnDisk() > 40<<20 })
	if charged, inMemory := ts.host.Node.Serving().Unread(), ts.host.Spool.InMemory(); charged > 1<<20 || inMemory > 16<<20 {
		t.Errorf("the fronts lose %d bytes, and %d bytes of the reply are in memory", charged, inMemory)
	}
	ts.dial().Do("CLIENT", "KILL", "TYPE", "normal")
	awaitEmptySpool(t, ts)
}
