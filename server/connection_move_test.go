//go:build linux

package server

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/session"
)

// clientsByLoop returns the IDs of each event loop's clients, as replies.
func (ts *testServer) clientsByLoop() [][]string {
	return session.Ask(ts.host, func(l *session.Loop) (ids []string) {
		for c := range l.Clients() {
			ids = append(ids, fmt.Sprintf(":%d\r\n", c.ID()))
		}
		return ids
	})
}

// loopOf returns the event loop of the client whose reply to CLIENT ID is id, or -1.
func (ts *testServer) loopOf(id string) int {
	return slices.IndexFunc(ts.clientsByLoop(), func(ids []string) bool { return slices.Contains(ids, id) })
}

// dialSecondLoop calls dial until it gets a client of the second loop.
func (ts *testServer) dialSecondLoop(dial func() *servertest.Client) (c *servertest.Client, id string) {
	for {
		c = dial()
		if id = c.Do("CLIENT", "ID"); ts.loopOf(id) == 1 {
			return c, id
		}
	}
}

// moveTo makes a client of the second loop send requests until it is on the given one.
func (ts *testServer) moveTo(loop int, c *servertest.Client, id string) {
	ts.t.Helper()
	ts.host.Net.Concentrate(loop + 1)
	servertest.Eventually(ts.t, "the client has moved", func() bool {
		c.Do("EXISTS", "unused")
		return ts.loopOf(id) == loop
	})
}

func TestMovedConnectionKeepsItsSettings(t *testing.T) {
	t.Parallel()
	cert, port := testcert.NewIdentity(t, "server"), servertest.FreePort(t)
	ts := start(t, "io-threads 2", fmt.Sprint("tls-port ", port), "tls-auth-clients no", "tls-cert-file "+cert.CertFile, "tls-key-file "+cert.KeyFile)
	admin := ts.dial()
	dialSecure := func() *servertest.Client {
		c, err := dialTLS(t, port, cert.Trust(t))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for name, dial := range map[string]func() *servertest.Client{"plain": ts.dial, "tls": dialSecure} {
		admin.Must("ACL SETUSER "+name+" on >secret ~* +@all -del", "+OK\r\n")
		c, id := ts.dialSecondLoop(dial)
		c.Do("HELLO", "3", "AUTH", name, "secret", "SETNAME", "mover")
		c.Must("SELECT 5", "+OK\r\n")
		c.Must("SET k "+name, "+OK\r\n")
		for _, loop := range []int{0, 1, 0} {
			ts.moveTo(loop, c, id)
			c.Must("CLIENT ID", id)
			c.Must("CLIENT GETNAME", servertest.Bulk("mover"))
			c.Must("ACL WHOAMI", servertest.Bulk(name))
			c.Must("GET k", servertest.Bulk(name))
			c.Must("GET missing", "_\r\n")
			if got := c.Do("DEL", "k"); !strings.HasPrefix(got, "-NOPERM") {
				t.Fatalf("%s: DEL returned %q", name, got)
			}
		}
		admin.Must("ACL DELUSER "+name, ":1\r\n")
		c.WantEnd()
		ts.host.Net.Concentrate(2)
	}
}

func TestConnectionWithStateOnItsLoopDoesNotMove(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 2")
	other := ts.dial()
	ts.host.Net.Concentrate(1)
	for name, prepare := range map[string]func(c *servertest.Client, id string){
		"transaction": func(c *servertest.Client, _ string) { c.Do("MULTI") },
		"watch":       func(c *servertest.Client, _ string) { c.Do("WATCH", "k") },
		"subscriber":  func(c *servertest.Client, _ string) { c.Do("SUBSCRIBE", "channel") },
		"tracking":    func(c *servertest.Client, _ string) { c.Do("CLIENT", "TRACKING", "ON") },
		"cache lease": func(c *servertest.Client, _ string) { c.Do("CACHE.FETCH", "uncached") },
		"ticket": func(c *servertest.Client, _ string) {
			other.Must("DB.CONFIG 0 REDELIVER yes", "+OK\r\n")
			other.Must("RPUSH jobs j", ":1\r\n")
			c.Must("LPOP jobs", servertest.Bulk("j"))
		},
		"redirect": func(_ *servertest.Client, id string) {
			other.Must("CLIENT TRACKING ON REDIRECT "+strings.Trim(id, ":\r\n"), "+OK\r\n")
		},
	} {
		c, id := ts.dialSecondLoop(ts.dial)
		c.Do("HELLO", "3")
		prepare(c, id)
		c.Do("GET", "k")
		c.Do("GET", "k")
		if ts.loopOf(id) != 1 {
			t.Errorf("%s: the client has moved", name)
		}
	}

	c, id := ts.dialSecondLoop(ts.dial)
	c.Send(servertest.Line("EXISTS k") + "*2\r\n")
	c.Want(":0\r\n")
	c.Send("$6\r\nEXISTS\r\n$1\r\nk\r\n")
	c.Want(":0\r\n")
	ts.moveTo(0, c, id)
}

// TestMovesLoseNoCommandAndHideNoClient moves busy clients of a leader and of its followers back and forth.
func TestMovesLoseNoCommandAndHideNoClient(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	const clients, steps = 6, 150
	for node, ts := range startThree(t, "cluster-enabled no", "io-threads 3") {
		var ids []string
		var running sync.WaitGroup
		for i := range clients {
			c, key := ts.dial(), fmt.Sprintf("counter-%d-%d", node, i)
			ids = append(ids, c.Do("CLIENT", "ID"))
			running.Go(func() {
				for n := 2; n <= 2*steps; n += 2 {
					c.Must("INCR "+key, fmt.Sprintf(":%d\r\n", n-1))
					c.Send(servertest.Line("INCR "+key) + servertest.Line("GET "+key))
					c.Want(fmt.Sprintf(":%d\r\n", n))
					c.Want(servertest.Bulk(fmt.Sprint(n)))
				}
			})
		}
		done := make(chan struct{})
		go func() {
			running.Wait()
			close(done)
		}()
		pacer := ts.dial()
		for busy, round := true, 0; busy; round++ {
			ts.host.Net.Concentrate(1 + round%3)
			pacer.Do("INCR", "pace")
			listed := slices.Concat(ts.clientsByLoop()...)
			for _, id := range ids {
				if n := len(slices.DeleteFunc(slices.Clone(listed), func(other string) bool { return other != id })); n != 1 {
					t.Errorf("client %q is listed %d times", id, n)
				}
			}
			select {
			case <-done:
				busy = false
			default:
			}
		}
	}
}
