package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
)

// talker is a connection on which commands are sent and replies are read by turns.
type talker struct {
	net.Conn
	in *bufio.Reader
}

// talkers are connections to one server.
type talkers struct {
	server *server
	list   []*talker
	stop   func() bool
}

// connect opens n connections. The caller closes them, also after an error.
func (b *bench) connect(s *server, n int) (*talkers, error) {
	t := &talkers{server: s}
	for range n {
		conn, err := net.Dial("tcp", s.addr())
		if err != nil {
			return t, err
		}
		t.list = append(t.list, &talker{conn, bufio.NewReaderSize(conn, 1<<10)})
	}
	t.stop = context.AfterFunc(b.ctx, t.hangUp)
	return t, nil
}

func (t *talkers) close() {
	if t.stop != nil {
		t.stop()
	}
	t.hangUp()
}

// hangUp ends whatever the connections are at.
func (t *talkers) hangUp() {
	for _, c := range t.list {
		_ = c.Close()
	}
}

// all has each connection talk in a goroutine of its own, and returns the first error, which ends the others.
func (t *talkers) all(talk func(i int, c *talker) error) error {
	var group sync.WaitGroup
	faults := make(chan error, len(t.list))
	for i, c := range t.list {
		group.Go(func() {
			if err := talk(i, c); err != nil {
				faults <- err
				t.hangUp()
			}
		})
	}
	group.Wait()
	select {
	case err := <-faults:
		return fmt.Errorf("%s: %w; it said: %s", t.server.name, err, t.server.said.String())
	default:
		return nil
	}
}

// send sends a command.
func (c *talker) send(command ...string) error {
	_, err := c.Write(encodeCommand(command...))
	return err
}

// ask sends a command and reads its reply.
func (c *talker) ask(command ...string) error {
	if err := c.send(command...); err != nil {
		return err
	}
	return skipReply(c.in)
}

// info returns a section of INFO.
func (c *talker) info(section string) (string, error) {
	reply, err := c.roundTrip(encodeCommand("INFO", section))
	text, _ := reply.(string)
	return text, err
}
