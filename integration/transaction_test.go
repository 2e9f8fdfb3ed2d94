package integration

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// After kill -9, an acknowledged transaction is present, an unacknowledged one is applied completely or not at all, and increments under
// WATCH are applied once.
func TestTransactionsAreAtomicAcrossKills(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"always", "everysec"} {
		t.Run(policy, func(t *testing.T) {
			s := startLarder(t, "--appendfsync", policy, "--checkpoint-log-bytes", "1mb")
			const pairs, counters = 4, 4
			var lowest [pairs]int64
			var added, unknown int64
			rng := rand.New(rand.NewPCG(3, 4))
			for range long.Or(4, 1) {
				var acked [pairs]atomic.Int64
				var watched, sent, total atomic.Int64
				failed := make(chan error, pairs+counters)
				var group sync.WaitGroup
				for i := range pairs {
					group.Go(func() {
						if err := incrementPairs(s.Addr(), i, &acked[i], &total); err != nil {
							failed <- err
						}
					})
				}
				for range counters {
					group.Go(func() {
						if err := incrementWithWatch(s.Addr(), &watched, &sent, &total); err != nil {
							failed <- err
						}
					})
				}
				killAfter := int64(1000 + rng.IntN(3000))
				for end := time.Now().Add(waitTimeout); total.Load() < killAfter && len(failed) == 0 && time.Now().Before(end); {
					time.Sleep(time.Millisecond)
				}
				s.Kill()
				group.Wait()
				close(failed)
				for err := range failed {
					t.Fatalf("%v; the server's output:\n%s", err, s.Output())
				}
				s.Start()
				conn := connect(t, s)
				for i := range pairs {
					a, b := readCounterInDB(t, conn, 0, fmt.Sprint("a", i)), readCounterInDB(t, conn, 3, fmt.Sprint("b", i))
					if lowest[i] += acked[i].Load(); a != b || a < lowest[i] {
						t.Errorf("pair %d is %d and %d, want equal values of at least the acknowledged %d", i, a, b, lowest[i])
					}
					lowest[i] = a
				}
				added += watched.Load()
				unknown += sent.Load() - watched.Load()
				if sum := readCounterInDB(t, conn, 0, "sum"); sum < added || sum > added+unknown {
					t.Errorf("the sum is %d, want %d acknowledged increments plus up to %d unknown ones", sum, added, unknown)
				}
			}
			t.Logf("%d increments under WATCH, pairs %v", added, lowest)
		})
	}
}

// readCounterInDB returns the integer in a key of the given database, or 0 if the key does not exist.
func readCounterInDB(t *testing.T, conn *respConn, db int, key string) (n int64) {
	t.Helper()
	conn.want(t, "+OK\r\n", "SELECT", fmt.Sprint(db))
	if reply := conn.do(t, "GET", key); reply != "$-1\r\n" {
		if _, err := fmt.Sscan(bulkText(t, reply), &n); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// incrementPairs increments two counters in different databases in pipelined transactions, until the server is killed.
func incrementPairs(addr string, i int, acked, total *atomic.Int64) error {
	conn, err := dial(addr)
	if err != nil {
		return err
	}
	defer conn.conn.Close()
	const depth = 8
	for {
		for range depth {
			conn.enqueue("MULTI")
			conn.enqueue("INCR", fmt.Sprint("a", i))
			conn.enqueue("SELECT", "3")
			conn.enqueue("INCR", fmt.Sprint("b", i))
			conn.enqueue("SELECT", "0")
			conn.enqueue("EXEC")
		}
		if err := conn.flush(); err != nil {
			return nil // the server was killed
		}
		for range depth {
			var reply string
			for range 6 {
				if reply, err = conn.readReply(); err != nil {
					return nil
				}
			}
			if !strings.HasPrefix(reply, "*4\r\n:") {
				return fmt.Errorf("EXEC returned the unexpected reply %q", reply)
			}
			acked.Add(1)
			total.Add(1)
		}
	}
}

// incrementWithWatch increments sum with WATCH, GET and EXEC, until the server is killed.
func incrementWithWatch(addr string, acked, sent, total *atomic.Int64) error {
	conn, err := dial(addr)
	if err != nil {
		return err
	}
	defer conn.conn.Close()
	for {
		conn.enqueue("WATCH", "sum")
		conn.enqueue("GET", "sum")
		if conn.flush() != nil {
			return nil
		}
		if _, err := conn.readReply(); err != nil {
			return nil
		}
		reply, err := conn.readReply()
		if err != nil {
			return nil
		}
		var n int64
		if _, digits, _ := strings.Cut(reply, "\r\n"); reply != "$-1\r\n" {
			if _, err := fmt.Sscan(digits, &n); err != nil {
				return fmt.Errorf("GET: %q", reply)
			}
		}
		conn.enqueue("MULTI")
		conn.enqueue("SET", "sum", fmt.Sprint(n+1))
		conn.enqueue("EXEC")
		sent.Add(1)
		if conn.flush() != nil {
			return nil
		}
		for range 3 {
			if reply, err = conn.readReply(); err != nil {
				return nil
			}
		}
		switch reply {
		case "*1\r\n+OK\r\n":
			acked.Add(1)
			total.Add(1)
		case "*-1\r\n":
			sent.Add(-1)
		default:
			return fmt.Errorf("EXEC returned the unexpected reply %q", reply)
		}
	}
}
