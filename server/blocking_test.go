package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// theatre runs multi-client scenarios against redis-server and Larder. Each client must get the same replies from both, and block on
// both or on neither.
type theatre struct {
	t      *testing.T
	theirs *redis
	ours   *testServer
	look   *servertest.Client // a redis-server client that checks which clients are blocked
	proto  string
	cast   map[string]*actor
}

// actor is a client with a connection to each server.
type actor struct {
	theirs, ours *servertest.Client
	id           string // the client ID on redis-server
	ourID        string
	waiting      bool // for a reply
}

func newTheatre(t *testing.T, directives ...string) *theatre {
	h := &theatre{t: t, theirs: startRedis(t), ours: start(t, directives...), proto: "2"}
	h.look = h.theirs.dial()
	return h
}

func (h *theatre) actor(name string) *actor {
	a := h.cast[name]
	if a == nil {
		a = &actor{theirs: h.theirs.dial(), ours: h.ours.dial()}
		for _, c := range []*servertest.Client{a.theirs, a.ours} {
			c.T = h.t
			c.Do("HELLO", h.proto)
		}
		a.id, a.ourID = strings.Trim(a.theirs.Do("CLIENT", "ID"), ":\r\n"), strings.Trim(a.ours.Do("CLIENT", "ID"), ":\r\n")
		h.cast[name] = a
	}
	return a
}

// blocked returns the IDs of the clients that are blocked on redis-server.
func (h *theatre) blocked() map[string]bool {
	list := map[string]bool{}
	for l := range strings.Lines(h.look.Do("CLIENT", "LIST")) {
		id, rest, _ := strings.Cut(strings.TrimPrefix(l, "id="), " ")
		_, flags, _ := strings.Cut(rest, " flags=")
		if flags, _, _ = strings.Cut(flags, " "); strings.Contains(flags, "b") {
			list[id] = true
		}
	}
	return list
}

// arrives waits until redis-server has replied to the client or blocked it.
func (h *theatre) arrives(a *actor) {
	for {
		if err := a.theirs.SetReadDeadline(time.Now().Add(5 * time.Millisecond)); err != nil {
			h.t.Fatal(err)
		}
		_, err := a.theirs.In.Peek(1)
		if err == nil || h.blocked()[a.id] {
			break
		}
	}
	if err := a.theirs.SetReadDeadline(time.Now().Add(servertest.Timeout)); err != nil {
		h.t.Fatal(err)
	}
}

// play runs a scenario, whose lines have a client's name and a command. "$name" in a command is that client's ID. A name alone waits for
// the client's reply. "name~" marks a command that times out: both replies are awaited, without checking whether the client blocks.
func (h *theatre) play(script string) {
	h.t.Helper()
	h.cast = map[string]*actor{}
	h.look.Do("FLUSHALL")
	h.ours.dial().Must("FLUSHALL", "+OK\r\n")
	for l := range strings.Lines(script) {
		if l = strings.TrimSpace(l); l != "" {
			h.step(l)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(h.cast)) { // detect surplus replies
		if a := h.cast[name]; a.waiting {
			h.step("end CLIENT UNBLOCK $" + name + " ERROR")
		}
		h.step(name + " ECHO end-of-" + name)
	}
	for _, a := range h.cast {
		_, _ = a.theirs.Close(), a.ours.Close()
	}
}

func (h *theatre) step(line string) {
	h.t.Helper()
	name, text, speaks := strings.Cut(line, " ")
	name, ends := strings.CutSuffix(name, "~")
	a := h.actor(name)
	if !speaks {
		servertest.Eventually(h.t, name+" has its reply", func() bool { return !h.blocked()[a.id] })
		h.compare(line)
		return
	}
	words, ourWords := strings.Fields(text), strings.Fields(text)
	for i, word := range words {
		if other := h.cast[strings.TrimPrefix(word, "$")]; word[0] == '$' && len(word) > 1 {
			words[i], ourWords[i] = other.id, other.ourID
		}
	}
	a.theirs.Send(servertest.Encode(words...))
	a.ours.Send(servertest.Encode(ourWords...))
	if a.waiting = true; ends {
		h.replied(name, line)
	} else {
		h.arrives(a)
	}
	h.compare(line)
}

// replied reads and compares a client's replies from both servers.
func (h *theatre) replied(name, line string) {
	h.t.Helper()
	a := h.cast[name]
	a.waiting = false
	if got, want := a.ours.Reply(), h.since72(a.theirs.Reply(), line); got != want {
		h.t.Fatalf("RESP%s, after %q, %s has %.300q, at redis-server %.300q", h.proto, line, name, got, want)
	}
}

// since72 translates Redis 7.0's errors for an XREADGROUP whose stream or group was deleted while it blocked. Since Redis
// 7.2, the command runs again and returns its ordinary error. The scenarios delete s, or other if there are two streams,
// or overwrite s with a string.
func (h *theatre) since72(reply, line string) string {
	_, after, _ := strings.Cut(line, " ")
	switch {
	case reply != "-UNBLOCKED the stream key no longer exists\r\n" && reply != "-NOGROUP the consumer group this client was blocked on no longer exists\r\n":
		return reply
	case strings.HasPrefix(after, "SET "):
		return "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
	}
	key := "s"
	if strings.HasSuffix(h.t.Name(), "one_of_two_streams_goes") {
		key = "other"
	}
	return "-NOGROUP No such key '" + key + "' or consumer group 'g' in XREADGROUP with GROUP option\r\n"
}

// compare reads the replies that a line has caused, and checks that as many clients are blocked on both servers.
func (h *theatre) compare(line string) {
	h.t.Helper()
	waits := h.blocked()
	n := 0
	for _, name := range slices.Sorted(maps.Keys(h.cast)) {
		switch a := h.cast[name]; {
		case waits[a.id]:
			n++
		case a.waiting:
			h.replied(name, line)
		}
	}
	servertest.Eventually(h.t, fmt.Sprintf("%d clients are blocked after %q", n, line), func() bool { return h.ours.host.Totals().Clients.Waiting["keys"] == n })
}

// scenarios are the cases of TestBlockingCommandsMatchRedis.
var scenarios = map[string]string{
	"XREAD": `
a XREAD BLOCK 0 STREAMS s $
b XADD s 1-1 f v
a
a XREAD BLOCK 0 STREAMS s 0
a XREAD BLOCK 0 COUNT 1 STREAMS s other $ $
b XADD other 5-1 f v
a
b XADD other 6-1 f v
a~ XREAD BLOCK 20 STREAMS s $
a XREAD BLOCK -1 STREAMS s $
a XREAD BLOCK x STREAMS s $
a XREAD BLOCK 0 STREAMS missing 0-0
b XADD missing 7-7 f v
a`,
	"XREAD, several wait": `
a XREAD BLOCK 0 STREAMS s $
b XREAD BLOCK 0 STREAMS s 0
c XADD s 1-1 f v
a
b
a XREAD BLOCK 0 STREAMS s $
c MULTI
c XADD s 2-1 f v
c XADD s 2-2 f v
c EXEC
a
c MULTI
c XREAD BLOCK 0 STREAMS s $
c EXEC`,
	"XREADGROUP": `
c XGROUP CREATE s g $ MKSTREAM
a XREADGROUP GROUP g one BLOCK 0 STREAMS s >
b XREADGROUP GROUP g two BLOCK 0 STREAMS s >
c XADD s 1-1 f v
a
c XADD s 1-2 f v
b
c XPENDING s g
a XREADGROUP GROUP g one BLOCK 0 STREAMS s 0
a~ XREADGROUP GROUP g one BLOCK 20 STREAMS s >
a XREADGROUP GROUP nobody one BLOCK 0 STREAMS s >
a XREADGROUP GROUP g one BLOCK 0 STREAMS s >
c DEL s
a`,
	"XREADGROUP, the stream is replaced": `
c XGROUP CREATE s g $ MKSTREAM
a XREADGROUP GROUP g one BLOCK 0 STREAMS s >
b XREADGROUP GROUP g two BLOCK 0 STREAMS s >
c SET s v
a
b
c DEL s
c XGROUP CREATE s g $ MKSTREAM
a XREADGROUP GROUP g one BLOCK 0 STREAMS s >
c MULTI
c DEL s
c XADD s 1-1 f v
c EXEC
a`,
	"XREADGROUP, one of two streams goes": `
c XGROUP CREATE s g $ MKSTREAM
c XGROUP CREATE other g $ MKSTREAM
a XREADGROUP GROUP g one BLOCK 0 STREAMS s other > >
b XREADGROUP GROUP g two BLOCK 0 STREAMS s >
c MULTI
c DEL other
c XADD s 1-1 f v
c EXEC
a
b`,
	"XREADGROUP, two groups": `
c XGROUP CREATE s g $ MKSTREAM
c XGROUP CREATE s ahead 9-0
a XREADGROUP GROUP ahead one BLOCK 0 STREAMS s >
b XREADGROUP GROUP g two BLOCK 0 STREAMS s >
c XADD s 1-1 f v
b
c XADD s 9-1 f v
a
a XREADGROUP GROUP g one COUNT 1 BLOCK 0 STREAMS s >
a XREADGROUP GROUP g one COUNT 1 BLOCK 0 STREAMS s >
b XREADGROUP GROUP g two COUNT 1 BLOCK 0 STREAMS s >
c MULTI
c XADD s 10-1 f v
c XADD s 10-2 f v
c EXEC
a
b
b XREADGROUP GROUP g two BLOCK 0 STREAMS s >
c FLUSHALL
b`,
	"one key": `
		a BLPOP k 0
		b RPUSH k 1 2 3
		a BRPOP k 0
		a BLPOP k 0
		a BLPOP k 0
		b RPUSH k 4
		b EXISTS k`,
	"the longest waiting client is served first": `
		a BLPOP k 0
		b BRPOP k 0
		c BLPOP k 0
		d RPUSH k 1
		d RPUSH k 2 3
		d LRANGE k 0 -1`,
	"as many as there are elements": `
		a BLPOP k 0
		b BLPOP k 0
		c BLPOP k 0
		d RPUSH k 1 2
		d LLEN k
		d RPUSH k 3 4 5
		d LRANGE k 0 -1`,
	"several keys": `
		a BLPOP k1 k2 k3 0
		b BLPOP k3 k2 0
		c RPUSH k2 1
		c RPUSH k3 2
		a BLPOP k1 k1 0
		c RPUSH k1 1 2
		c LRANGE k1 0 -1`,
	"a transaction pushes to several keys": `
		a BLPOP k1 k2 0
		b BLPOP k2 k1 0
		c MULTI
		c RPUSH k2 from2
		c RPUSH k1 from1
		c EXEC`,
	"a transaction pushes and deletes": `
		a BLPOP k 0
		c MULTI
		c RPUSH k 1 2
		c DEL k
		c EXEC
		c MULTI
		c RPUSH k 1
		c LPUSH k 2
		c EXEC
		c LRANGE k 0 -1`,
	"a script pushes": `
		a BLPOP k2 k1 0
		b BRPOP k1 0
		c EVAL redis.call('rpush','k1','x');redis.call('rpush','k2','y') 0
		c EVAL return(redis.call('blmpop',0,1,'none','LEFT')) 0
		c EVAL return(redis.call('bzmpop',0,1,'none','MIN')) 0`,
	"commands do not block in a transaction": `
		a MULTI
		a BLPOP k 0
		a BRPOP k 0
		a BLMOVE k l LEFT LEFT 0
		a BRPOPLPUSH k l 0
		a BLMPOP 0 1 k LEFT
		a BZPOPMIN k 0
		a BZPOPMAX k 0
		a BZMPOP 0 1 k MIN
		a RPUSH k 1
		a BLPOP none k 0
		a BLPOP k x
		a EXEC`,
	"moves": `
		a BLMOVE k l LEFT RIGHT 0
		b BRPOPLPUSH k l 0
		c RPUSH k 1 2 3
		c LRANGE k 0 -1
		c LRANGE l 0 -1`,
	"moves in a row": `
		a BLMOVE k1 k2 LEFT LEFT 0
		b BLMOVE k2 k3 LEFT LEFT 0
		c BLPOP k3 0
		d RPUSH k1 x
		d EXISTS k1 k2 k3`,
	"a move to itself": `
		a BLMOVE k k LEFT RIGHT 0
		b BLMOVE k k LEFT RIGHT 0
		c RPUSH k 1 2 3
		c LRANGE k 0 -1`,
	"a move to a key of another type": `
		d SET s v
		a BLMOVE k s LEFT LEFT 0
		b BLPOP k 0
		d RPUSH k 1
		d EXISTS k`,
	"sorted sets": `
		a BZPOPMIN z 0
		b BZPOPMAX y z 0
		c BZMPOP 0 2 y z MIN COUNT 2
		d ZADD z 1 a 2.5 b 3 c 4 d
		d ZRANGE z 0 -1
		a BZPOPMAX z 0
		d ZADD z 1 last`,
	"several elements at once": `
		a BLMPOP 0 2 k l RIGHT COUNT 2
		b BLMPOP 0 1 l LEFT COUNT 10
		c BLPOP l 0
		d RPUSH l 1 2 3 4 5
		d RPUSH l 6`,
	"keys of other types appear": `
		a BLPOP k 0
		b BZPOPMIN k 0
		c SET k v
		c DEL k
		c ZADD k 1 m
		c SET k v
		c DEL k
		c RPUSH k 1
		d SET s v
		a BLPOP none s k 0
		a BZPOPMIN none s 0`,
	"other commands that add elements": `
		a BLPOP k 0
		d RPUSH l 1
		d RENAME l k
		a BLPOP k 0
		d RPUSH l 2
		d COPY l k
		a BLPOP k 0
		d RPUSH l 3 4
		d SORT l STORE k
		d DEL k
		a BLPOP k 0
		d LMOVE l k LEFT LEFT
		a BZPOPMIN k 0
		d ZADD z 1 m
		d ZUNIONSTORE k 1 z
		a BZPOPMIN k 0
		d ZRANGESTORE k z 0 -1
		a BZPOPMAX k 0
		d ZINCRBY k 5 m
		a BLPOP k 0
		d LPUSHX k 1
		d LINSERT k BEFORE a b
		d RPUSH k 1`,
	"databases": `
		a SELECT 1
		a BLPOP k 0
		b BLPOP k 0
		c SELECT 1
		c RPUSH k 1
		c SELECT 0
		c RPUSH k 0
		a BLPOP k 0
		c SELECT 2
		c RPUSH k 2
		c SWAPDB 1 2
		c EXISTS k
		a BLPOP k 0
		c MOVE k 1
		c RPUSH k 3
		c MOVE k 1
		b BLPOP k 0
		c FLUSHALL
		c SELECT 0
		c RPUSH k 4`,
	"unblocked by another": `
		a BLPOP k 0
		b BLMOVE k l LEFT LEFT 100
		c CLIENT UNBLOCK $a
		c CLIENT UNBLOCK $b ERROR
		c CLIENT UNBLOCK $a
		c RPUSH k 1 2
		a BLPOP k 0`,
	"timeouts": `
		a~ BLPOP k 0.3
		a~ BLMOVE k l LEFT LEFT 0.3
		a BLPOP k 100000
		b BLPOP k -1
		b BLPOP k x
		b RPUSH k 1`,
	"a TTL expires": `
		d RPUSH k 1
		d PEXPIREAT k 1
		a BLPOP k 0
		d RPUSH k 2
		d RPUSH k 3
		d EXPIRE k 10000
		a BLPOP k 0`,
	"commands wait behind": `
		a BLPOP k 0
		b RPUSH k 1
		a PING
		b CLIENT NO-EVICT on
		a BRPOPLPUSH k k 0
		b RPUSH k 1`,
}

// TestBlockingCommandsMatchRedis runs scenarios with several clients and blocking list, sorted set and stream commands. Larder must
// block the same clients and give the same replies as redis-server.
func TestBlockingCommandsMatchRedis(t *testing.T) {
	t.Parallel()
	h := newTheatre(t)
	for _, h.proto = range long.Or([]string{"2", "3"}, []string{"3"}) {
		for _, name := range slices.Sorted(maps.Keys(scenarios)) {
			t.Run(fmt.Sprint("RESP", h.proto, " ", name), func(t *testing.T) {
				h.t, h.look.T = t, t
				h.play(scenarios[name])
			})
		}
	}
}
