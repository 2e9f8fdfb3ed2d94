package server

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestEmptyTransactionKeepsItsPlace checks that the reply to an empty transaction, which the session produces itself, follows the reply
// to an earlier pipelined write, on a single node and a follower.
func TestEmptyTransactionKeepsItsPlace(t *testing.T) {
	t.Parallel()
	_, follower := startPair(t)
	for _, ts := range []*testServer{start(t), follower} {
		c := ts.dial()
		for range 20 {
			c.Send(servertest.Pipeline("SET a 1\nMULTI\nEXEC\nECHO end"))
			for _, want := range []string{"+OK\r\n", "+OK\r\n", "*0\r\n", servertest.Bulk("end")} {
				c.Want(want)
			}
		}
	}
}

// answeredLater are commands whose replies have to wait for the log or a worker.
const answeredLater = `
SET a 1
SET b 2
INCR n
APPEND s x
RPUSH l 1 2
INCR l
DEL a b
GET a
MGET a b n
LRANGE l 0 2
KEYS nosuch*
SORT l LIMIT 0 2
LCS a b
FLUSHDB
`

// answeredBySession are commands that a session answers itself, or that involve all event loops.
const answeredBySession = `
PING
PING hello
PING a b
ECHO x
ECHO
SELECT 0
SELECT 3
SELECT 99
SELECT x
UNWATCH
AUTH x
AUTH default x
AUTH a b c
HELLO 9
HELLO 2 x
HELLO 2
HELLO 3
RESET
ASKING
READONLY
READWRITE
NOSUCH
NOSUCH a b
GET
SET a
CLIENT
CLIENT NOSUCH
CLIENT GETNAME
CLIENT SETNAME bob
CLIENT SETNAME
CLIENT INFO
CLIENT LIST ID 0
CLIENT LIST ID x
CLIENT KILL ID 99999
CLIENT KILL 1.2.3.4:5
CLIENT KILL TYPE master
CLIENT KILL ID 99999 SKIPME no
CLIENT KILL USER nobody
CLIENT NO-EVICT on
CLIENT NO-EVICT off
CLIENT GETREDIR
CLIENT TRACKINGINFO
CLIENT CACHING yes
CLIENT UNBLOCK 99999
CLIENT PAUSE 0
CLIENT PAUSE 1 WRITE
CLIENT UNPAUSE
CONFIG GET timeout
CONFIG GET nosuch
CONFIG SET timeout 0
CONFIG SET timeout x
CONFIG RESETSTAT
COMMAND COUNT x
COMMAND INFO get
COMMAND GETKEYS mset a 1 b 2
COMMAND HELP
COMMAND DOCS nosuch
COMMAND DOCS getdel
COMMAND LIST FILTERBY PATTERN getdel
OBJECT HELP
OBJECT NOSUCH a
OBJECT ENCODING nosuch
SLOWLOG GET x
SLOWLOG RESET
LATENCY RESET
MEMORY USAGE nosuch
INFO server
WAIT 0 0
DEBUG
DEBUG SLEEP 0
MODULE LIST x
MODULE LOAD x
MODULE NOSUCH
SHUTDOWN ABORT
FAILOVER ABORT
`

// answeredAlone are commands that Larder refuses inside a transaction, or that would leave a gap in EXEC's reply.
const answeredAlone = `
CLIENT REPLY ON
CLIENT REPLY OFF
CLIENT REPLY SKIP
MIGRATE h 1 nosuch 0 1
MIGRATE h 1 nosuch 0 1 COPY REPLACE AUTH x
MIGRATE h 1 k 0 1 KEYS nosuch
MIGRATE h 1 k x 1
MIGRATE h 1 k 0 1 NOSUCH
MIGRATE h
`

// TestRandomPipelinesMatchRedis checks that randomly fragmented pipelines of random commands and transactions get the same replies, in
// the same order, as from redis-server, on a single node and a follower.
func TestRandomPipelinesMatchRedis(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t)
	t.Run("alone", func(t *testing.T) {
		t.Parallel()
		comparePipelines(t, theirs, start(t), 1)
	})
	t.Run("alone, everysec", func(t *testing.T) {
		t.Parallel()
		comparePipelines(t, startRedis(t), start(t, "appendfsync everysec", "io-threads 2"), 2)
	})
	t.Run("forwarded", func(t *testing.T) {
		t.Parallel()
		_, follower := startPair(t)
		comparePipelines(t, startRedis(t), follower, 3)
	})
}

func comparePipelines(t *testing.T, theirs *redis, ours *testServer, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	for round := range 60 {
		commands := randomPipeline(random)
		sent := servertest.Pipeline(strings.Join(commands, "\n"))
		want := converse(theirs.dial(), sent, random)
		got := converse(ours.dial(), sent, random)
		if !slices.Equal(got, want) {
			at := 0
			for at < min(len(got), len(want)) && got[at] == want[at] {
				at++
			}
			t.Fatalf("seed %d, round %d, reply %d:\n ours   %.300q\n theirs %.300q\n%s", seed, round, at,
				got[at:min(len(got), at+3)], want[at:min(len(want), at+3)], strings.Join(commands, "; "))
		}
	}
}

// randomPipeline returns random commands that end with QUIT.
func randomPipeline(random *rand.Rand) []string {
	later := strings.Split(strings.TrimSpace(answeredLater), "\n")
	bySession := strings.Split(strings.TrimSpace(answeredBySession), "\n")
	alone := strings.Split(strings.TrimSpace(answeredAlone), "\n")
	list := []string{"FLUSHALL"}
	for range 5 + random.IntN(60) {
		switch dice := random.IntN(100); {
		case dice < 40:
			list = append(list, later[random.IntN(len(later))])
		case dice < 50:
			list = append(list, "MULTI")
		case dice < 60:
			list = append(list, "EXEC")
		case dice < 64:
			list = append(list, "DISCARD")
		case dice < 68:
			list = append(list, "WATCH a n")
		case dice < 71:
			list = append(list, "DISCARD", alone[random.IntN(len(alone))])
		case dice < 72: // outside a transaction, MONITOR's lines would interleave with the replies
			list = append(list, "MULTI", "MONITOR", "EXEC")
		default:
			list = append(list, bySession[random.IntN(len(bySession))])
		}
	}
	return append(list, "DISCARD", "CLIENT REPLY ON", "ECHO end", "QUIT", "ECHO unheard")
}

// converse sends text in pieces, and returns the replies until the connection closes. It may be reset, if the server has unread input.
func converse(c *servertest.Client, text string, random *rand.Rand) (replies []string) {
	pieces := rand.New(rand.NewPCG(random.Uint64(), 0))
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		sendInPieces(c, text, pieces)
	}()
	defer func() { <-sent }()
	for {
		if _, err := c.In.Peek(1); err == io.EOF || errors.Is(err, syscall.ECONNRESET) {
			return replies
		} else if err != nil {
			return append(replies, fmt.Sprint("the connection failed: ", err))
		}
		replies = append(replies, comparable(c.Reply()))
	}
}

// comparable reduces a reply that is specific to one server, such as INFO, to a marker of its kind.
func comparable(reply string) string {
	for _, about := range []string{"redis_version:", " laddr=", "Subcommands are:", "modules", "summary"} {
		if strings.Contains(reply, about) {
			return about
		}
	}
	return reply
}
