package console

import (
	"bufio"
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/server/session"
)

// line is a client's connection within this process, or to another node. One request has it at a time.
type line struct {
	conn net.Conn
	in   *bufio.Reader
	db   int
}

// visitor is the server's end of a line. It shows where the browser is.
type visitor struct {
	net.Conn
	from, to net.Addr
}

func (v visitor) RemoteAddr() net.Addr { return v.from }

func (v visitor) LocalAddr() net.Addr { return v.to }

// NetConn is the connection beneath, for the transport.
func (v visitor) NetConn() net.Conn { return v.Conn }

// dial connects a client of the login.
func (c *Console) dial(who *login) (*line, error) {
	here, there, err := c.Host.Net.Pair()
	if err != nil {
		return nil, err
	}
	c.Host.Net.Admit(visitor{there, who.from, who.to}, who.in)
	return newLine(here), nil
}

func newLine(conn net.Conn) *line { return &line{conn: conn, in: bufio.NewReaderSize(conn, 16<<10)} }

func (l *line) close() {
	if l != nil {
		_ = l.conn.Close() // nobody reads what is left
	}
}

// within has do use the line until ctx ends. After an error the line is of no use any more.
func (l *line) within(ctx context.Context, do func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = l.conn.SetDeadline(time.Unix(1, 0)) }) // it fails if the line is closed
	err := do()
	if !stop() {
		return context.Cause(ctx)
	}
	return err
}

// name is the client's in CLIENT LIST.
const name = session.ConsoleName

// greet chooses the protocol, and logs in if it is given how. The error is the server's answer, if it has one.
func (l *line) greet(how ...string) error {
	words := append(append([]string{"HELLO", "3"}, how...), "SETNAME", name)
	args := make([][]byte, len(words))
	for i, word := range words {
		args[i] = []byte(word)
	}
	_, fault, err := l.ask(args)
	if err == nil && fault != "" {
		err = errors.New(fault)
	}
	return err
}

// ask sends one command and reads its reply, which is short, as JSON, or the error that it is.
func (l *line) ask(args [][]byte) (reply []byte, fault string, err error) {
	r := replies{in: l.in}
	err = l.pipeline([][][]byte{args}, func(int) (err error) {
		fault, err = r.next(mostSmall)
		return err
	})
	return r.out, fault, err
}

// pipeline sends commands, and calls each for the replies as they come. Where that fails, the line is of no use any more.
func (l *line) pipeline(commands [][][]byte, each func(i int) error) error {
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() { // while replies are read: neither side waits for the other with full hands
		out := bufio.NewWriterSize(l.conn, 16<<10)
		var head []byte
		length := func(sign byte, n int) {
			head = append(strconv.AppendInt(append(head[:0], sign), int64(n), 10), "\r\n"...)
			_, _ = out.Write(head)
		}
		for _, args := range commands {
			length('*', len(args))
			for _, a := range args {
				length('$', len(a))
				_, _ = out.Write(a)
				_, _ = out.WriteString("\r\n")
			}
		}
		_ = out.Flush() // an error stays until here, and reading returns it as well
	})
	for i := range commands {
		if err := each(i); err != nil {
			l.close() // the writer has to end, too
			return err
		}
	}
	return nil
}

// line is a connection of the login in a database, for one request, which gives it back by put. denied is the server's word if there is none.
func (c *Console) line(ctx context.Context, who *login, db int) (l *line, denied string, err error) {
	l = who.take()
	if l != nil && (l.db != db && db == 0 || l.within(ctx, func() error { return l.greet() }) != nil) {
		l.close() // not everybody may SELECT: a new one is in database 0. Or the server has closed it: it was idle for long, or killed
		l = nil
	}
	if l == nil {
		if l, err = c.dial(who); err != nil {
			return nil, "", err
		}
		err = l.within(ctx, func() error { return l.greet() })
	}
	if err == nil && l.db != db {
		err = l.within(ctx, func() (err error) {
			_, denied, err = l.ask([][]byte{[]byte("SELECT"), strconv.AppendInt(nil, int64(db), 10)})
			return err
		})
		l.db = db
	}
	if err != nil || denied != "" {
		l.close()
		return nil, denied, err
	}
	return l, "", nil
}

func (who *login) take() (l *line) {
	who.mu.Lock()
	defer who.mu.Unlock()
	l, who.mu.idle = who.mu.idle, nil
	return l
}

// put keeps a line for the next request.
func (who *login) put(l *line) {
	who.mu.Lock()
	keeps := !who.mu.ended && who.mu.idle == nil
	if keeps {
		who.mu.idle = l
	}
	who.mu.Unlock()
	if !keeps {
		l.close()
	}
}
