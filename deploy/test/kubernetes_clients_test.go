//go:build linux

package test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	replyTimeout  = 15 * time.Second
	writeInterval = 20 * time.Millisecond
	// maxPause is far longer than a leadership transfer, also on a busy machine.
	maxPause = 4 * time.Second
)

// connection is a client's connection. It reads only replies of one line.
type connection struct {
	net.Conn
	in *bufio.Reader
}

// connect opens a connection, and logs in unless password is "". secure may be nil.
func connect(address, password string, secure *tls.Config) (*connection, error) {
	conn, err := net.DialTimeout("tcp", address, replyTimeout)
	if err != nil {
		return nil, err
	}
	if secure != nil {
		conn = tls.Client(conn, secure)
	}
	c := &connection{conn, bufio.NewReader(conn)}
	if password == "" {
		return c, nil
	}
	if _, err := c.do("AUTH", password); err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("AUTH: %w", err)
	}
	return c, nil
}

func (c *connection) do(command ...string) (string, error) {
	_ = c.SetDeadline(time.Now().Add(replyTimeout)) // the write fails too if this does
	if _, err := io.WriteString(c, wire(command)); err != nil {
		return "", err
	}
	line, err := c.in.ReadString('\n')
	if line = strings.TrimSpace(line); strings.HasPrefix(line, "-") {
		err = errors.New(line)
	}
	return line, err
}

// ask returns the first line of the reply to a command on a new connection, or the text of an error.
func (r *release) ask(address string, command ...string) string {
	c, err := connect(address, r.password, r.tls)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = c.Close() }()
	reply, err := c.do(command...)
	if err != nil {
		return err.Error()
	}
	return reply
}

// writer writes new keys through the Service, and never retries one.
type writer struct {
	keepsConnection bool

	acknowledged []string
	unanswered   []string // sent on an idle connection that the server was closing, and so not executed
	errors       map[string]int
	longestPause time.Duration // between two acknowledgments
}

func (w *writer) run(ctx context.Context, prefix string, dial func() (*connection, error)) {
	var c *connection
	last := time.Now()
	for i := 0; ctx.Err() == nil; i++ {
		var err error
		key, reused := fmt.Sprint(prefix, i), c != nil
		if !reused {
			c, err = dial()
		}
		if err == nil {
			_, err = c.do("SET", key, "v")
		}
		w.longestPause = max(w.longestPause, time.Since(last))
		switch {
		case err == nil:
			w.acknowledged, last = append(w.acknowledged, key), time.Now()
		case reused && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)):
			w.unanswered = append(w.unanswered, key)
		default:
			if failure, ok := errors.AsType[*net.OpError](err); ok {
				err = failure.Err // without the ports, so that equal errors are counted together
			}
			w.errors[err.Error()]++
		}
		time.Sleep(writeInterval)
		if c != nil && (err != nil || !w.keepsConnection || ctx.Err() != nil) {
			_ = c.Close()
			c = nil
		}
	}
}

// underLoad runs a change while three writers keep their connections and one opens a connection for each write. It logs what they saw,
// and checks that the acknowledged writes exist.
func (r *release) underLoad(change func()) []*writer {
	r.t.Helper()
	service, password, secure := r.service(), r.password, r.tls
	ctx, stop := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var writers []*writer
	for i := range 4 {
		w, prefix := &writer{keepsConnection: i > 0, errors: map[string]int{}}, fmt.Sprintf("load:%d:%d:", len(r.written), i)
		writers = append(writers, w)
		running.Go(func() { w.run(ctx, prefix, func() (*connection, error) { return connect(service, password, secure) }) })
	}
	change()
	stop()
	running.Wait()
	for i, w := range writers {
		r.t.Logf("writer %d: %d writes, longest pause %v, %d closed connections, errors %v",
			i, len(w.acknowledged), w.longestPause.Round(time.Millisecond), len(w.unanswered), w.errors)
		if got := r.countKeys(service, w.acknowledged); got != len(w.acknowledged) || got == 0 {
			r.t.Errorf("writer %d: %d of %d acknowledged writes exist", i, got, len(w.acknowledged))
		}
		r.written = append(r.written, w.acknowledged...)
	}
	return writers
}

// unnoticed is underLoad for a change that must cause no error, long pause or failover.
func (r *release) unnoticed(change func()) {
	r.t.Helper()
	start := time.Now()
	for i, w := range r.underLoad(change) {
		if len(w.errors) > 0 || w.longestPause > maxPause {
			r.t.Errorf("writer %d: got the errors %v and a pause of %v, want no error and at most %v", i, w.errors, w.longestPause, maxPause)
		}
		if got := r.countKeys(r.service(), w.unanswered); got > 0 {
			r.t.Errorf("writer %d: %d writes were executed, but their connections were closed without a reply", i, got)
		}
	}
	if got := r.failoversSince(start); len(got) > 0 {
		r.t.Errorf("got the failovers %q, want only transfers of leadership", got)
	}
}
