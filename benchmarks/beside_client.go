package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"time"
)

// The other client of the beside benchmark encodes its requests beforehand, and decodes few replies, so it needs little CPU time.

// withConn calls use with a new connection of the other client.
func (r *besideRun) withConn(use func(c *respConn) error) error {
	ctx, cancel := context.WithTimeout(r.ctx, besideTimeout)
	defer cancel()
	dial := new(net.Dialer).DialContext
	if r.tls {
		dial = (&tls.Dialer{Config: r.trust}).DialContext
	}
	conn, err := dial(ctx, "tcp", fmt.Sprint("127.0.0.1:", r.ports[r.target]))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = use(&respConn{conn, bufio.NewReaderSize(conn, 256<<10)})
	return cmp.Or(ctx.Err(), err)
}

// commandList is a number of encoded commands.
type commandList struct {
	encoded  []byte
	commands int
}

// newCommandList repeats the command of a template. Its numbers count up from first.
func newCommandList(command string, valueSize, first, commands int) commandList {
	rng := rand.New(rand.NewPCG(uint64(first), 0))
	t := newTemplate(command, valueSize, rng)
	t.freshBytes = valueSize
	p := commandList{make([]byte, 0, commands*len(t.encoded)), commands}
	next := first - 1
	for range commands {
		p.encoded = t.appendRequest(p.encoded, rng, func() int {
			next++
			return next
		})
	}
	return p
}

// stream sends the commands while it receives their replies, as redis-cli --pipe does.
func (p commandList) stream(c *respConn) error {
	written := make(chan error)
	go func() {
		_, err := c.Write(p.encoded)
		written <- err
	}()
	for range p.commands {
		if err := skipReply(c.in); err != nil {
			_ = c.Close() // ends the write
			<-written
			return err
		}
	}
	return <-written
}

// streamAll sends each list on its own connection.
func (r *besideRun) streamAll(lists ...commandList) (err error) {
	results := make(chan error)
	for _, p := range lists {
		go func() { results <- r.withConn(p.stream) }()
	}
	for range lists {
		err = cmp.Or(err, <-results)
	}
	return err
}

// repeating returns an action that calls step for the length of the window, with a pause after each call.
func (r *besideRun) repeating(pause time.Duration, step func(c *respConn) error) besideAction {
	return func() error {
		return r.withConn(func(c *respConn) error {
			for end := time.Now().Add(r.window); time.Now().Before(end); time.Sleep(pause) {
				if err := step(c); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// sending returns an action that sends one command.
func (r *besideRun) sending(command ...string) besideAction {
	return func() error { return r.streamAll(commandList{encodeCommand(command...), 1}) }
}
