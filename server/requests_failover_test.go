package server

import (
	"bufio"
	"context"
	"net"
	"sync/atomic"

	"github.com/larder-db/larder/server/servertest"
)

// addFormerLeader sets changeLeader. The former leader refuses a command, after which the second node learns of the real one.
func (m *matrixTarget) addFormerLeader() {
	const former = "former"
	var leads atomic.Bool
	refuse := func(conn net.Conn) {
		c := &leaderConn{Client: &servertest.Client{In: bufio.NewReader(conn)}}
		for words, err := c.command(); err == nil; words, err = c.command() {
			reply := "+OK\r\n"
			if words[0] != introducing {
				m.trace("refused")
				leads.Store(false)
				reply = notLeader
			}
			_, _ = conn.Write([]byte(reply)) // if the connection is closed, the next read fails
		}
	}
	ts := m.nodes[1]
	f := ts.host.Forwarding
	realLeader, realDialLink := f.Leader, f.DialLink
	ts.onLoop(func() {
		f.Drain = servertest.Timeout
		f.Leader = func() string {
			if leads.Load() {
				return former
			}
			return realLeader()
		}
		f.Dial = func(context.Context, string) (net.Conn, error) {
			ts.onLoop(func() { f.DialLink = realDialLink })
			here, there := net.Pipe()
			go refuse(there) // ends when the server closes its end
			return here, nil
		}
	})
	m.changeLeader = func() {
		ts.onLoop(func() { f.DialLink = nil }) // the former leader gets a socket
		leads.Store(true)
		ts.host.LeadershipMoved()
		ts.onLoop(func() {})
	}
}
