package server

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/session"
)

// modelLeader stands in for a series of leaders that randomly refuse commands, drop connections and delay replies. It records which
// commands it executed.
type modelLeader struct {
	mu     sync.Mutex
	rand   *rand.Rand
	runs   []int // how often each command was executed, by its number
	order  []int
	active int // the number of leaders that have failed
}

// serve handles one forwarding connection.
func (m *modelLeader) serve(conn net.Conn) {
	defer conn.Close()
	resign := sync.OnceFunc(func() { // the next leader is another node, which is tried without delay
		m.mu.Lock()
		defer m.mu.Unlock()
		m.active++
	})
	defer resign()
	in := bufio.NewReader(conn)
	c := &leaderConn{Client: &servertest.Client{Conn: conn, In: in}}
	refused := false
	for {
		words, err := c.command()
		if err != nil {
			return
		}
		m.mu.Lock()
		dice := m.rand.IntN(100)
		m.mu.Unlock()
		answer := "+OK\r\n"
		switch {
		case words[0] == introducing:
		case refused || dice < 8:
			resign()
			answer, refused = notLeader, true
		case dice < 12: // disconnect before executing the command
			return
		default:
			n, _ := strconv.Atoi(words[1])
			m.mu.Lock()
			m.runs[n]++
			m.order = append(m.order, n)
			m.mu.Unlock()
			if answer = ":" + words[1] + "\r\n"; dice < 16 { // disconnect before replying
				return
			}
		}
		if dice%20 == 0 {
			time.Sleep(time.Millisecond)
		}
		if _, err := conn.Write([]byte(answer)); err != nil {
			return
		}
	}
}

// TestForwardingNeverRepeats forwards numbered commands to leaders that fail at random. No write may be executed twice or out of order,
// an acknowledged one must have been executed, and a refused one must not.
func TestForwardingNeverRepeats(t *testing.T) {
	t.Parallel()
	const commands = 400
	for seed := range long.Shrink[uint64](12, 3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			m := &modelLeader{rand: rand.New(rand.NewPCG(seed, 1)), runs: make([]int, commands)}
			ts := start(t, "io-threads 1")
			ts.forwardTo(&session.Forwarding{Leads: func() bool { return false }, Leader: func() string {
				m.mu.Lock()
				defer m.mu.Unlock()
				return fmt.Sprint(m.active)
			}, DialLink: func(context.Context, string) (net.Conn, error) {
				return linkToFakeLeader(func(conn net.Conn) { go m.serve(conn) }), nil
			}})
			c := ts.dial()
			read := rand.New(rand.NewPCG(seed, 2))
			isRead := make([]bool, commands)
			replies := make([]string, commands)
			for n := 0; n < commands; {
				var b strings.Builder
				first := n
				for ; n < min(commands, first+1+read.IntN(20)); n++ {
					if isRead[n] = read.IntN(3) == 0; isRead[n] {
						b.WriteString(servertest.Encode("GET", strconv.Itoa(n)))
					} else {
						b.WriteString(servertest.Encode("APPEND", strconv.Itoa(n), "x"))
					}
				}
				c.Send(b.String())
				for i := first; i < n; i++ {
					replies[i] = c.Reply()
				}
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			check(t, m, replies, isRead)
		})
	}
}

func check(t *testing.T, m *modelLeader, replies []string, isRead []bool) {
	t.Helper()
	unknown := 0
	for n, got := range replies {
		runs := m.runs[n]
		switch {
		case got == fmt.Sprintf(":%d\r\n", n):
			if runs < 1 || runs > 1 && !isRead[n] {
				t.Errorf("%d was acknowledged, and run %d times", n, runs)
			}
		case isRead[n]:
			if got != lost && got != clusterDown {
				t.Errorf("read %d: %q", n, got)
			}
		case got == indeterminate:
			unknown++
			if runs > 1 {
				t.Errorf("%d is indeterminate, and was run %d times", n, runs)
			}
		case got == lost || got == clusterDown:
			if runs > 0 {
				t.Errorf("%d was reported as not executed, but was", n)
			}
		default:
			t.Errorf("%d: %q", n, got)
		}
	}
	last := -1
	for _, n := range m.order {
		if !isRead[n] {
			if n < last {
				t.Errorf("%d was executed after %d", n, last)
			}
			last = n
		}
	}
	if unknown == len(replies) || last < 0 {
		t.Errorf("no write succeeded: %d indeterminate, %q", unknown, replies[:10])
	}
}
