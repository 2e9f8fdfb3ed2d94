package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
)

// clients is the default number of connections.
const clients = 50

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
		return t.withOutput(err)
	default:
		return nil
	}
}

// loop runs a plan with a client for each connection.
func (t *connGroup) loop(ctx context.Context, plan loopPlan) (outcome, error) {
	plan.clients = len(t.list)
	o, err := plan.run(ctx)
	return o, t.withOutput(err)
}

// withOutput adds the server's name and output to an error, unless it is nil.
func (t *connGroup) withOutput(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w; its output: %s", t.server.name, err, t.server.output.String())
}

// exchange sends encoded commands, and consumes a number of replies, none of which may have an error or a null.
func (c *respConn) exchange(commands []byte, replies int) error {
	_, err := c.Write(commands)
	for ; replies > 0 && err == nil; replies-- {
		err = discardReply(c.in)
	}
	return err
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
