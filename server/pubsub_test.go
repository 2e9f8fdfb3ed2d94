package server

import (
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/transport"
)

// TestSubscriptionsInTransactions checks that subscribing and publishing inside MULTI produces the same bytes as in redis-server. With
// several channels, EXEC sends more replies than its array length announces.
func TestSubscriptionsInTransactions(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	for _, commands := range []string{
		"MULTI\nSUBSCRIBE +a\nEXEC\nPING\nGET k",
		"MULTI\nSUBSCRIBE +a +b\nSET k 1\nGET k\nEXEC\nPING",
		"MULTI\nSET k 1\nPSUBSCRIBE +*\nPING\nCLIENT GETNAME\nSELECT 0\nUNSUBSCRIBE +a\nPUNSUBSCRIBE\nEXEC\nGET k",
		"MULTI\nUNSUBSCRIBE\nPUNSUBSCRIBE\nEXEC\nGET k",
		"SUBSCRIBE +a\nMULTI\nUNSUBSCRIBE\nEXEC\nGET k",
		"MULTI\nSUBSCRIBE\nEXEC\nPING",
		"MULTI\nSUBSCRIBE +a\nDISCARD\nPING",
		"WATCH k\nMULTI\nSUBSCRIBE +a\nEXEC\nMULTI\nEXEC\nRESET\nPING",
		"MULTI\nSSUBSCRIBE a\nEXEC\nPING",
		"MULTI\nSUBSCRIBE a\nSUNSUBSCRIBE\nEXEC\nPING",
		"MULTI\nPUBLISH a x\nSET k 1\nSPUBLISH a y\nPUBSUB NUMSUB a\nEXEC\nPING",
		"MULTI\nPUBLISH a\nEXEC\nPING",
	} {
		for _, proto := range []string{"2", "3"} {
			answer := func(c *servertest.Client) string {
				c.Do("HELLO", proto)
				c.Send(servertest.Pipeline(commands))
				transport.EndWriting(c.Conn)
				all, err := io.ReadAll(c.In)
				if err != nil {
					t.Errorf("%q: %v", commands, err)
				}
				return string(all)
			}
			if got, want := answer(ours.dial()), answer(theirs.dial()); got != want {
				t.Errorf("RESP%s, %q:\n ours   %q\n theirs %q", proto, commands, got, want)
			}
		}
	}
}

var ownMessagesThenCount = regexp.MustCompile(`((?:>\d\r\n\$\d\r\n[ps]?message\r\n(?:\$\d+\r\n.*\r\n)+)+)(:\d+\r\n)`)

// replyBeforeOwnMessages turns the output of Redis 7.0 into that of 7.2, where a publisher gets its reply before its own message.
func replyBeforeOwnMessages(output string) string {
	return ownMessagesThenCount.ReplaceAllString(output, "$2$1")
}

// TestPubSubMatchesRedis checks that pub/sub commands on one connection produce the same bytes as in redis-server, including the
// client's own messages and with CLIENT REPLY.
func TestPubSubMatchesRedis(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	for _, commands := range []string{
		"SUBSCRIBE a\nPUBLISH a x\nPING\nPUBSUB NUMSUB a\nUNSUBSCRIBE\nPUBLISH a y",
		"SSUBSCRIBE a b a\nSUNSUBSCRIBE b c\nSUBSCRIBE x\nPSUBSCRIBE x*\nGET k\nSPUBLISH a 1\nPUBSUB CHANNELS\nUNSUBSCRIBE\nPUNSUBSCRIBE\nSUNSUBSCRIBE\nSUNSUBSCRIBE\nGET k",
		"PSUBSCRIBE a*\nSUBSCRIBE ab\nPUBLISH ab x\nPUBLISH ac x\nPUBSUB CHANNELS\nPUBSUB CHANNELS b*\nPUBSUB NUMPAT\nRESET\nPUBSUB NUMPAT",
		"SSUBSCRIBE a\nPUBSUB SHARDCHANNELS\nPUBSUB SHARDCHANNELS a*\nPUBSUB SHARDNUMSUB a b\nPUBSUB SHARDNUMSUB\nPUBSUB CHANNELS\nPUBLISH a x",
		"PUBSUB\nPUBSUB FOO\nPUBSUB NUMPAT x\nPUBSUB CHANNELS a b\nPUBSUB SHARDCHANNELS a b\nPUBLISH a\nPUBLISH a b c\nSPUBLISH a\nSSUBSCRIBE\nSUBSCRIBE\nSUNSUBSCRIBE",
		"SUBSCRIBE a\nCLIENT REPLY OFF\nPUBLISH a b\nPUBLISH a c\nCLIENT REPLY ON\nPUBLISH a d\nCLIENT REPLY SKIP\nPUBLISH a e\nPING",
		"CLIENT REPLY OFF\nSUBSCRIBE a b\nPSUBSCRIBE a*\nPUBLISH a x\nUNSUBSCRIBE b\nUNSUBSCRIBE\nPUNSUBSCRIBE\nPING\nMULTI\nSUBSCRIBE a\nPING\nEXEC\nUNSUBSCRIBE\nCLIENT REPLY ON",
		"CLIENT REPLY SKIP\nSSUBSCRIBE a\nSUNSUBSCRIBE\nPING",
		"COMMAND GETKEYS SPUBLISH a b",
	} {
		for _, proto := range []string{"2", "3"} {
			answer := func(c *servertest.Client) string {
				c.Do("HELLO", proto)
				c.Send(servertest.Pipeline(commands))
				transport.EndWriting(c.Conn)
				all, err := io.ReadAll(c.In)
				if err != nil {
					t.Errorf("%q: %v", commands, err)
				}
				return string(all)
			}
			if got, want := answer(ours.dial()), replyBeforeOwnMessages(answer(theirs.dial())); got != want {
				t.Errorf("RESP%s, %q:\n ours   %q\n theirs %q", proto, commands, got, want)
			}
		}
	}
}

// TestShardChannelsHaveSlots checks that in cluster mode, messages to shard channels follow the same slot rules as in redis-server, and
// ordinary channels follow none.
func TestShardChannelsHaveSlots(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t, "cluster-enabled yes"), startRedis(t, "--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(servertest.FreePort(t)))
	theirs.dial().Must("CLUSTER ADDSLOTSRANGE 0 16383", "+OK\r\n")
	for _, r := range []interface{ dial() *servertest.Client }{ours, theirs} {
		servertest.Eventually(t, "the cluster serves", func() bool { return r.dial().Do("SET", "k", "1") == "+OK\r\n" })
	}
	for _, commands := range []string{
		"SSUBSCRIBE {a}1 {a}2\nSUNSUBSCRIBE {a}2\nSUNSUBSCRIBE",
		"SUBSCRIBE a b\nPUBLISH b 1\nUNSUBSCRIBE a b\nPUBLISH b 1",
		"SPUBLISH a 1\nMULTI\nSPUBLISH a 1\nSPUBLISH b 1\nEXEC\nPING",
		"MULTI\nPUBLISH a 1\nPUBLISH b 1\nSPUBLISH b 1\nSET b 1\nEXEC",
		"MULTI\nSPUBLISH a 1\nSET b 1\nEXEC\nGET b",
		"EVAL return{redis.call('SPUBLISH',KEYS[1],'b'),redis.call('PUBLISH','b','b')} 1 a",
	} {
		for _, proto := range []string{"2", "3"} {
			a, b := ours.dial(), theirs.dial()
			a.Do("HELLO", proto)
			b.Do("HELLO", proto)
			a.Send(servertest.Pipeline(commands))
			b.Send(servertest.Pipeline(commands))
			if got, want := hearAll(a, "token"), replyBeforeOwnMessages(hearAll(b, "token")); got != want {
				t.Errorf("RESP%s, %q:\n ours   %q\n theirs %q", proto, commands, got, want)
			}
		}
	}
}

// hearAll sends a PING, and returns all that the client receives up to its reply.
func hearAll(c *servertest.Client, token string) (all string) {
	c.T.Helper()
	c.Send(servertest.Encode("PING", token))
	for !strings.Contains(all, token) {
		all += c.Reply()
	}
	return all
}

// TestRandomPubSubMatchesRedis checks that subscribers receive the same messages, in the same order, as from redis-server while clients
// randomly subscribe, unsubscribe and publish.
func TestRandomPubSubMatchesRedis(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t, "io-threads 3"), startRedis(t)
	r := rand.New(rand.NewPCG(3, 4))
	var mine, others []*servertest.Client
	for i := range 6 {
		mine, others = append(mine, ours.dial()), append(others, theirs.dial())
		if i%2 > 0 {
			mine[i].Do("HELLO", "3")
			others[i].Do("HELLO", "3")
		}
	}
	p, q := ours.dial(), theirs.dial()
	names := strings.Fields("a1 a2 b1 b2 c")
	for i := range 1500 {
		if r.IntN(3) > 0 {
			words := []string{[]string{"PUBLISH", "PUBLISH", "SPUBLISH"}[r.IntN(3)], names[r.IntN(len(names))], strings.Repeat("x", r.IntN(30)) + strconv.Itoa(i)}
			if r.IntN(4) == 0 {
				words = [][]string{{"PUBSUB", "NUMPAT"}, append([]string{"PUBSUB", "NUMSUB"}, names...), append([]string{"PUBSUB", "SHARDNUMSUB"}, names...)}[r.IntN(3)]
			}
			if got, want := p.Do(words...), q.Do(words...); got != want {
				t.Fatalf("step %d, %q: ours %q, theirs %q", i, words, got, want)
			}
			continue
		}
		at := r.IntN(len(mine))
		words := []string{[]string{"", "S", "P"}[r.IntN(3)] + []string{"SUBSCRIBE", "SUBSCRIBE", "UNSUBSCRIBE"}[r.IntN(3)]}
		if words[0][0] == 'P' {
			words = append(words, []string{"a*", "b?"}[r.IntN(2)]) // no message matches both: redis-server would send them in any order
		} else {
			words = append(words, names[r.IntN(len(names))], names[r.IntN(len(names))])
		}
		mine[at].Send(servertest.Encode(words...))
		others[at].Send(servertest.Encode(words...))
		token := fmt.Sprint("token", i)
		if got, want := hearAll(mine[at], token), hearAll(others[at], token); got != want {
			t.Fatalf("step %d, %q:\n ours   %q\n theirs %q", i, words, got, want)
		}
	}
}

// TestMessagesFollowTheirWrites checks that a subscriber that receives a message can read what its publisher wrote before it, in
// pipelines, transactions and scripts, even if the publisher disconnects without reading its replies.
func TestMessagesFollowTheirWrites(t *testing.T) {
	t.Parallel()
	for _, publish := range []string{
		"SET k %[1]d\nPUBLISH news %[1]d",
		"GET k\nSET k %[1]d\nPUBLISH news %[1]d\nGET k",
		"MULTI\nPUBLISH news %[1]d\nSET k %[1]d\nEXEC",
		"GET k\nEVAL redis.call('SET','k',ARGV[1])redis.call('PUBLISH','news',ARGV[1]) 0 %[1]d",
	} {
		ts := start(t, "io-threads 3")
		reader, listener := ts.dial(), ts.dial()
		listener.Must("SUBSCRIBE news", "*3\r\n"+servertest.Bulk("subscribe")+servertest.Bulk("news")+":1\r\n")
		for i := range 100 {
			c := ts.dial()
			c.Send(servertest.Pipeline(fmt.Sprintf(publish, i)))
			if c.Reply(); i%2 == 0 {
				_ = c.Close() // with replies unread
			}
			want := strconv.Itoa(i)
			if got := servertest.Elements(listener.Reply()); got[2] != want {
				t.Fatalf("%q: message %d is %q", publish, i, got)
			}
			reader.Must("GET k", servertest.Bulk(want))
		}
	}
}

// TestSlowSubscribersAreCutOff checks that a subscriber that does not read is disconnected at its output buffer limit, while another one
// receives every message.
func TestSlowSubscribersAreCutOff(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 2", "client-output-buffer-limit pubsub 4mb 0 0")
	for _, size := range []int{1000, sharedSize} {
		slow, fast, p := ts.dial(), ts.dial(), ts.dial()
		slow.Do("SUBSCRIBE", "news")
		fast.Do("SUBSCRIBE", "news")
		text, sent := strings.Repeat("x", size), 0
		for p.Do("PUBSUB", "NUMSUB", "news") != "*2\r\n"+servertest.Bulk("news")+":1\r\n" {
			const pipeline = 20
			p.Send(strings.Repeat(servertest.Encode("PUBLISH", "news", text), pipeline))
			for range pipeline {
				p.Reply()
				if got := servertest.Elements(fast.Reply()); got[2] != text {
					t.Fatalf("message %d is %.100q", sent, got)
				}
				sent++
			}
			if sent*size > 64<<20 {
				t.Fatal("the slow subscriber was not disconnected")
			}
		}
		if sent*size < 3<<20 {
			t.Errorf("disconnected after only %d messages of %d bytes", sent, size)
		}
		fast.Do("UNSUBSCRIBE")
	}
}

// sharedSize is the size of a message whose buffer is shared among subscribers.
const sharedSize = 100_000

// TestScriptsPublish checks that messages that scripts publish reach subscribers as in redis-server, also from read-only scripts,
// failing scripts and transactions.
func TestScriptsPublish(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	for _, script := range []string{
		"redis.call('PUBLISH','news',1)redis.call('SET','k',1)redis.call('PUBLISH','news',2)",
		"redis.call('PUBLISH','news','alone')",
		"redis.call('GET','k')redis.call('SPUBLISH','news','shard')redis.call('PUBLISH','news','and')",
		"redis.call('PUBLISH','news','before')error('no')",
		"redis.call('PUBLISH','news')",
		"redis.call('SUBSCRIBE','news')",
		"for\u00a0i=1,300\u00a0do\u00a0redis.call('PUBLISH','news',i)end",
	} {
		script = strings.ReplaceAll(script, "\u00a0", " ")
		for _, how := range [][]string{{"EVAL"}, {"EVAL_RO"}, {"MULTI", "EVAL", "EXEC"}} {
			hear := func(c, listener *servertest.Client) string {
				listener.Do("SUBSCRIBE", "news")
				listener.Do("SSUBSCRIBE", "news")
				var replies string
				for _, word := range how {
					if strings.HasPrefix(word, "EVAL") {
						replies += c.Do(word, script, "0")
						continue
					}
					replies += c.Do(word)
				}
				return replies + hearAll(listener, "token")
			}
			if got, want := hear(ours.dial(), ours.dial()), hear(theirs.dial(), theirs.dial()); got != want {
				t.Errorf("%s of %q:\n ours   %.600q\n theirs %.600q", how, script, got, want)
			}
		}
	}
}

// TestSubscribedInRESP2 checks that a subscribed RESP2 client may run only the same commands as in redis-server, with the same replies.
func TestSubscribedInRESP2(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t).dial(), start(t).dial()
	for l := range strings.SplitSeq(`SUBSCRIBE +switch-master
PSUBSCRIBE +*
SUBSCRIBE +switch-master
GET a
PING
PING a
PING a b
UNSUBSCRIBE nosuch
UNSUBSCRIBE +switch-master
UNSUBSCRIBE
MULTI
PUNSUBSCRIBE
PUNSUBSCRIBE
GET a
SUBSCRIBE
SUBSCRIBE +a
RESET
GET a`, "\n") {
		words := strings.Fields(l)
		if want, got := theirs.Do(words...), ours.Do(words...); got != want {
			t.Errorf("%s:\n ours   %.600q\n theirs %.600q", l, got, want)
		}
	}
}
