package server

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// watchPolicies are the sync policies to test. With everysec, an event loop has several batches in flight.
var watchPolicies = []string{"appendfsync always", "appendfsync everysec"}

// number returns the number in a bulk reply, or 0 for a null reply.
func number(t testing.TB, reply string) int {
	t.Helper()
	if reply == "$-1\r\n" {
		return 0
	}
	_, text, _ := strings.Cut(reply, "\r\n")
	n, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil {
		t.Errorf("not a number: %q", reply)
	}
	return n
}

// TestWatchedCountersAreExact checks that no increment is lost when many clients update a few counters with WATCH and MULTI, while
// others send writes that leave those counters unchanged.
func TestWatchedCountersAreExact(t *testing.T) {
	t.Parallel()
	for _, policy := range watchPolicies {
		t.Run(policy, func(t *testing.T) {
			ts := start(t, policy, "io-threads 4")
			const clients, counters = 12, 3
			additions := long.Or(120, 30)
			var stop atomic.Bool
			var others, group sync.WaitGroup
			for i := range 4 {
				c := ts.dial()
				others.Go(func() {
					for n := 0; !stop.Load(); n++ {
						// These writes address the counters without changing them, because the counters always exist.
						c.Send(servertest.Pipeline(fmt.Sprintf("SETNX counter%d x\nSET other%d %d\nGETEX counter%d\nMULTI\nSETNX counter%d y\nEXEC", n%counters, i, n, i%counters, n%counters)))
						for range 6 {
							c.Reply()
						}
					}
				})
			}
			setup := ts.dial()
			for i := range counters {
				setup.Must(fmt.Sprintf("SET counter%d 0", i), "+OK\r\n")
			}
			var passed, failed atomic.Int64
			for i := range clients {
				c := ts.dial()
				group.Go(func() {
					for n := 0; n < additions && !t.Failed(); {
						key := fmt.Sprint("counter", (i+n)%counters)
						c.Send(servertest.Pipeline("WATCH " + key + "\nGET " + key))
						c.Want("+OK\r\n")
						value := number(t, c.Reply()) + 1
						c.Send(servertest.Pipeline(fmt.Sprintf("MULTI\nSET %s %d\nEXEC", key, value)))
						c.Want("+OK\r\n")
						c.Want("+QUEUED\r\n")
						switch reply := c.Reply(); reply {
						case "*1\r\n+OK\r\n":
							passed.Add(1)
							n++
						case "*-1\r\n":
							failed.Add(1)
						default:
							t.Errorf("EXEC: %q", reply)
						}
					}
				})
			}
			group.Wait()
			stop.Store(true)
			others.Wait()
			sum := 0
			for i := range counters {
				sum += number(t, setup.Do("GET", fmt.Sprint("counter", i)))
			}
			if sum != clients*additions {
				t.Errorf("%d increments succeeded, but the counters sum to %d", clients*additions, sum)
			}
			t.Logf("%d transactions succeeded, and %d were aborted", passed.Load(), failed.Load())
			if clients, keys := ts.host.Node.Sole().Watches.Figures(); clients != 0 || keys != 0 {
				t.Errorf("%d clients still watch %d keys", clients, keys)
			}
			if n := ts.host.Node.Sole().Watches.Holding.Load(); n != 0 {
				t.Errorf("%d transactions still hold back proposals", n)
			}
		})
	}
}

// TestTransfersKeepTheTotal checks that readers always see the same total while transactions, with and without WATCH, move amounts
// between accounts in two databases.
func TestTransfersKeepTheTotal(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 4", "appendfsync everysec")
	const accounts, start = 8, 1000
	moves := long.Shrink(400, 50)
	setup := ts.dial()
	for i := range accounts {
		setup.Must(fmt.Sprintf("SELECT %d", i%2), "+OK\r\n")
		setup.Must(fmt.Sprintf("SET account%d %d", i, start), "+OK\r\n")
	}
	readAllAccounts := "MULTI\n"
	for i := range accounts {
		readAllAccounts += fmt.Sprintf("SELECT %d\nGET account%d\n", i%2, i)
	}
	readAllAccounts += "EXEC"
	total := func(c *servertest.Client) (sum int) {
		c.Send(servertest.Pipeline(readAllAccounts))
		for range 2*accounts + 1 {
			c.Reply()
		}
		for i, part := range strings.SplitAfter(c.Reply(), "+OK\r\n")[1:] {
			if part = strings.TrimSuffix(part, "+OK\r\n"); part == "" {
				t.Errorf("no account %d", i)
			}
			sum += number(t, part)
		}
		return sum
	}
	var stop atomic.Bool
	var readers, movers sync.WaitGroup
	for range 3 {
		c := ts.dial()
		readers.Go(func() {
			for !stop.Load() && !t.Failed() {
				if sum := total(c); sum != accounts*start {
					t.Errorf("the total is %d, want %d", sum, accounts*start)
				}
			}
		})
	}
	for m := range 8 {
		c := ts.dial()
		r := rand.New(rand.NewPCG(uint64(m), 3))
		movers.Go(func() {
			for range moves {
				from, to, n := r.IntN(accounts), r.IntN(accounts), r.IntN(20)
				if m%2 == 0 { // without reading the balances
					c.Send(servertest.Pipeline(fmt.Sprintf("MULTI\nSELECT %d\nDECRBY account%d %d\nSELECT %d\nINCRBY account%d %d\nEXEC", from%2, from, n, to%2, to, n)))
					for range 5 {
						c.Reply()
					}
					if reply := c.Reply(); reply[0] != '*' || strings.Contains(reply, "-") && strings.Contains(reply, "ERR") {
						t.Errorf("EXEC: %q", reply)
					}
					continue
				}
				if from == to {
					continue
				}
				c.Send(servertest.Pipeline(fmt.Sprintf("SELECT %d\nWATCH account%d\nGET account%d\nSELECT %d\nWATCH account%d\nGET account%d", from%2, from, from, to%2, to, to)))
				var got [6]string
				for i := range got {
					got[i] = c.Reply()
				}
				a, b := number(t, got[2]), number(t, got[5])
				c.Send(servertest.Pipeline(fmt.Sprintf("MULTI\nSELECT %d\nSET account%d %d\nSELECT %d\nSET account%d %d\nEXEC", from%2, from, a-n, to%2, to, b+n)))
				for range 5 {
					c.Reply()
				}
				if reply := c.Reply(); reply != "*-1\r\n" && reply != "*4\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n" {
					t.Errorf("EXEC: %q", reply)
				}
			}
		})
	}
	movers.Wait()
	stop.Store(true)
	readers.Wait()
	if sum := total(setup); sum != accounts*start {
		t.Errorf("the total is %d, want %d", sum, accounts*start)
	}
}

// TestOverlappingTransactions checks that of two concurrent transactions that each write a key that the other watches, at
// most one succeeds.
func TestOverlappingTransactions(t *testing.T) {
	t.Parallel()
	for _, policy := range watchPolicies {
		ts := start(t, policy, "io-threads 2")
		a, b := ts.dial(), ts.dial()
		var both, one, none int
		for range long.Or(300, 100) {
			a.Send(servertest.Pipeline("DEL x y\nWATCH x y\nMULTI\nSET x 1"))
			b.Send(servertest.Pipeline("PING\nWATCH y x\nMULTI\nSET y 1"))
			for range 4 {
				a.Reply()
				b.Reply()
			}
			a.Send(servertest.Line("EXEC"))
			b.Send(servertest.Line("EXEC"))
			passed := 0
			for _, reply := range []string{a.Reply(), b.Reply()} {
				if reply == "*1\r\n+OK\r\n" {
					passed++
				} else if reply != "*-1\r\n" {
					t.Fatalf("EXEC: %q", reply)
				}
			}
			switch passed {
			case 0:
				none++
			case 1:
				one++
			default:
				both++
			}
		}
		if both > 0 || one == 0 {
			t.Errorf("%s: both succeeded %d times, one %d times, and none %d times", policy, both, one, none)
		}
	}
}
