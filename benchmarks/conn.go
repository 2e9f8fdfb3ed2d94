package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
)

// respConn is a connection for synchronous requests and replies.
type respConn struct {
	net.Conn
	in *bufio.Reader
}

// connGroup is a set of connections.
type connGroup struct {
	server *server // that of the first connection
	list   []*respConn
	stop   func() bool
}

// connect opens n connections. The caller closes them, also after an error.
func (b *bench) connect(s *server, n int) (*connGroup, error) {
	return b.connectInTurn([]*server{s}, n)
}

// connectInTurn is like connect, and distributes the connections over several servers.
func (b *bench) connectInTurn(servers []*server, n int) (*connGroup, error) {
	t := &connGroup{server: servers[0]}
	for i := range n {
		s := servers[i%len(servers)]
		conn, err := s.zone.dial(s.addr(), clusterTimeout)
		if err != nil {
			return t, err
		}
		t.list = append(t.list, &respConn{conn, bufio.NewReaderSize(conn, 1<<10)})
	}
	t.stop = context.AfterFunc(b.ctx, t.closeConns)
	return t, nil
}

func (t *connGroup) close() {
	if t.stop != nil {
		t.stop()
	}
	t.closeConns()
}

// closeConns closes the connections, which interrupts pending I/O.
func (t *connGroup) closeConns() {
	for _, c := range t.list {
		_ = c.Close()
	}
}

// all calls f concurrently for each connection, and returns the first error. An error closes all connections.
func (t *connGroup) all(f func(i int, c *respConn) error) error {
	var group sync.WaitGroup
	errs := make(chan error, len(t.list))
	for i, c := range t.list {
		group.Go(func() {
			if err := f(i, c); err != nil {
				errs <- err
				t.closeConns()
			}
		})
	}
	group.Wait()
	select {
	case err := <-errs:
		return fmt.Errorf("%s: %w; its output: %s", t.server.name, err, t.server.output.String())
	default:
		return nil
	}
}

// send sends a command.
func (c *respConn) send(command ...string) error {
	_, err := c.Write(encodeCommand(command...))
	return err
}

// do sends a command and discards its reply. An error reply is returned as an error.
func (c *respConn) do(command ...string) error {
	if err := c.send(command...); err != nil {
		return err
	}
	return skipReply(c.in)
}

// info returns a section of INFO.
func (c *respConn) info(section string) (string, error) {
	reply, err := c.roundTrip(encodeCommand("INFO", section))
	text, _ := reply.(string)
	return text, err
}
