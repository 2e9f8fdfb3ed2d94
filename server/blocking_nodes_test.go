package server

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestBlockingCommandsThroughFollower checks that blocking commands that a follower forwards are served in order with those of the
// leader's own clients, and time out normally.
func TestBlockingCommandsThroughFollower(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	a, b, c := follower.dial(), leader.dial(), follower.dial()
	a.Send(servertest.Pipeline("BLPOP k 0\nPING"))
	leader.waitsFor("keys", 1)
	b.Send(servertest.Pipeline("BLMOVE k l LEFT LEFT 0"))
	leader.waitsFor("keys", 2)
	c.Must("RPUSH k 1 2", ":2\r\n")
	a.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
	a.Want("+PONG\r\n")
	b.Want("$1\r\n2\r\n")
	a.Must("BLPOP k 0.01", "*-1\r\n")

	c.Must("RPUSH k 3", ":1\r\n")
	a.Must("BLPOP k 0", "*2\r\n$1\r\nk\r\n$1\r\n3\r\n")
}

// TestClientUnblockThroughFollower checks that CLIENT UNBLOCK on a follower ends a wait that was forwarded to the leader, and that the
// client's pipelined commands then run.
func TestClientUnblockThroughFollower(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	connectPeers(t, leader, follower)
	a, b := follower.dial(), follower.dial()
	id := strings.Trim(a.Do("CLIENT", "ID"), ":\r\n")
	a.Send(servertest.Pipeline("BLPOP k 0\nRPUSH after 1"))
	leader.waitsFor("keys", 1)
	b.Must("CLIENT UNBLOCK "+id, ":1\r\n")
	a.Want("*-1\r\n")
	a.Want(":1\r\n")
	b.Must("CLIENT UNBLOCK "+id, ":0\r\n")
	a.Send(servertest.Line("XREAD BLOCK 0 STREAMS s $"))
	leader.waitsFor("keys", 1)
	b.Must("CLIENT UNBLOCK "+id+" ERROR", ":1\r\n")
	a.Want("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	a.Send(servertest.Line("BLPOP k 0"))
	leader.waitsFor("keys", 1)
	b.Must("RPUSH k 1", ":1\r\n")
	a.Want("*2\r\n$1\r\nk\r\n$1\r\n1\r\n")
}

// TestBlockingKeysAreLimited checks that BLPOP and XREAD may block on at most 65,536 keys.
func TestBlockingKeysAreLimited(t *testing.T) {
	long.Costly(t, "blocks on 65 536 keys")
	t.Parallel()
	c := start(t).dial()
	const maxKeys = 1 << 16
	wait := func(n int, before string, after ...string) string {
		words := strings.Fields(before)
		for i := range n {
			words = append(words, strconv.Itoa(i))
		}
		return c.Do(append(words, after...)...)
	}
	ids := slices.Repeat([]string{"$"}, maxKeys+1)
	const tooMany = "-ERR too many keys to wait for\r\n"
	for name, got := range map[string][2]string{
		"BLPOP": {wait(maxKeys, "BLPOP", "0.01"), wait(maxKeys+1, "BLPOP", "0.01")},
		"XREAD": {wait(maxKeys, "XREAD BLOCK 1 STREAMS", ids[1:]...), wait(maxKeys+1, "XREAD BLOCK 1 STREAMS", ids...)},
	} {
		if got != [2]string{"*-1\r\n", tooMany} {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

// TestBlockedClientIsRedirectedWhenShardMoves checks that a blocked client gets MOVED when its key's shard moves to another node.
func TestBlockedClientIsRedirectedWhenShardMoves(t *testing.T) {
	t.Parallel()
	ts := startSplit(t)
	c := ts.dial()
	r := ts.host.Node.Routing.Load()
	key := ts.keyOf(3)
	gone := r.Owners[r.Slots[keyspace.Slot([]byte(key))]].Local
	c.Send(servertest.Line("BLPOP " + key + " 1000"))
	ts.waitsFor("keys", 1)
	ts.lend(gone, "there:2")
	servertest.CloseShard(t, ts.host.Node, gone)
	if got := c.Reply(); !strings.HasPrefix(got, "-MOVED ") || !strings.HasSuffix(got, " there:2\r\n") {
		t.Errorf("got %q, want MOVED", got)
	}
}

// TestEachElementHasOneConsumer checks that no list element is delivered twice while producers push and blocked consumers pop, time out
// and disconnect. Only elements in unread replies may be lost.
func TestEachElementHasOneConsumer(t *testing.T) {
	t.Parallel()
	ts := start(t)
	const consumers, producers, each = 24, 4, 400
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	var mu sync.Mutex
	taken := map[string]int{}
	unread := 0 // an upper bound on the elements in replies that were never read
	var work, feeding sync.WaitGroup
	stop := make(chan struct{})
	for i := range consumers {
		work.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(i)))
			dial := func() *servertest.Client {
				conn, err := net.Dial("unix", ts.path)
				if err != nil {
					panic(err)
				}
				return servertest.NewClient(t, conn)
			}
			c := dial()
			for {
				select {
				case <-stop:
					return
				default:
				}
				wait := strconv.FormatFloat(0.001+rng.Float64()/50, 'f', 4, 64)
				line := []string{"BLPOP q0 q1 " + wait, "BRPOP q1 q0 " + wait, "BLMPOP " + wait + " 2 q0 q1 LEFT COUNT 3"}[rng.IntN(3)]
				c.Send(servertest.Line(line))
				if rng.IntN(20) == 0 {
					time.Sleep(time.Duration(rng.IntN(3)) * time.Millisecond)
					_ = c.Close()
					mu.Lock()
					unread += 3
					mu.Unlock()
					c = dial()
					continue
				}
				list := servertest.Elements(c.Reply())
				mu.Lock()
				for _, e := range list[min(1, len(list)):] {
					taken[e]++
				}
				mu.Unlock()
			}
		})
	}
	for i := range producers {
		feeding.Go(func() {
			c := ts.dial()
			for j := range each {
				c.Do("RPUSH", fmt.Sprint("q", (i+j)%2), fmt.Sprint("e", i, ":", j))
			}
		})
	}
	feeding.Wait()
	c := ts.dial()
	servertest.Eventually(t, "the lists are empty", func() bool { return c.Do("EXISTS", "q0", "q1") == ":0\r\n" })
	close(stop)
	work.Wait()
	mu.Lock()
	defer mu.Unlock()
	if len(taken) < producers*each-unread || len(taken) > producers*each {
		t.Errorf("%d elements of %d were taken, and at most %d lost with their connections", len(taken), producers*each, unread)
	}
	for e, n := range taken {
		if n > 1 {
			t.Errorf("%s was taken %d times", e, n)
		}
	}
	servertest.Eventually(t, "no client is blocked", func() bool { return ts.host.Node.Sole().Waiters.Figures() == 0 })
}
