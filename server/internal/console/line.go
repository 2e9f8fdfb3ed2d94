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

// line is a client connection, either in-process or to another node. One request uses it at a time.
type line struct {
	conn net.Conn
	in   *bufio.Reader
	db   int
}

// browserConn is the server's end of a line. It reports the addresses of the browser's connection.
type browserConn struct {
	net.Conn
	from, to net.Addr
}

func (v browserConn) RemoteAddr() net.Addr { return v.from }

func (v browserConn) LocalAddr() net.Addr { return v.to }

// NetConn returns the underlying connection, for the transport.
func (v browserConn) NetConn() net.Conn { return v.Conn }

// dial opens an in-process client connection for a login. Like any client's, it starts in its user's first database, without
// SELECT, which may be denied.
func (c *Console) dial(who *login, edit *session.Edit) (*line, error) {
	here, there, err := c.Host.Net.Pair()
	if err != nil {
		return nil, err
	}
	l := newLine(here)
	if u := who.in.User(); u != nil {
		l.db = c.Host.FirstDatabase(u)
	}
	c.Host.Net.Admit(browserConn{there, who.from, who.to}, &session.ConsoleClient{Login: who.in, DB: l.db, Edit: edit})
	return l, nil
}

func newLine(conn net.Conn) *line { return &line{conn: conn, in: bufio.NewReaderSize(conn, 16<<10)} }

func (l *line) close() {
	if l != nil {
		_ = l.conn.Close() // unread data is discarded
	}
}

// withContext calls do, and interrupts its I/O when ctx is done. After an error the line is unusable.
func (l *line) withContext(ctx context.Context, do func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = l.conn.SetDeadline(time.Unix(1, 0)) }) // fails if the line is closed
	err := do()
	if !stop() {
		return context.Cause(ctx)
	}
	return err
}

// clientName is the connection's name in CLIENT LIST.
const clientName = "console"

func toArgs(words ...string) [][]byte {
	args := make([][]byte, len(words))
	for i, word := range words {
		args[i] = []byte(word)
	}
	return args
}

// hello switches to RESP3. how holds further arguments of HELLO, such as AUTH. An error reply is returned as an error.
func (l *line) hello(how ...string) error {
	words := append(append([]string{"HELLO", "3"}, how...), "SETNAME", clientName)
	_, fault, err := l.call(toArgs(words...))
	if err == nil && fault != "" {
		err = errors.New(fault)
	}
	return err
}

// call sends one command, and returns its short reply as JSON, or the text of an error reply as fault.
func (l *line) call(args [][]byte) (reply []byte, fault string, err error) {
	r := replies{in: l.in}
	err = l.pipeline([][][]byte{args}, func(int) (err error) {
		fault, err = r.next(maxSmallBytes)
		return err
	})
	return r.out, fault, err
}

// pipeline sends commands and calls each to read every reply. After an error the line is unusable.
func (l *line) pipeline(commands [][][]byte, each func(i int) error) error {
	var writing sync.WaitGroup
	defer writing.Wait()
	writing.Go(func() { // concurrently with reading, so that full buffers cannot deadlock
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
		_ = out.Flush() // write errors are sticky, and the reader fails too
	})
	for i := range commands {
		if err := each(i); err != nil {
			l.close() // unblocks the writer
			return err
		}
	}
	return nil
}

// acquireLine returns a connection of the login with database db selected. The caller returns it with put, or closes
// it. denied is the error reply if SELECT fails.
func (c *Console) acquireLine(ctx context.Context, who *login, db int) (l *line, denied string, err error) {
	l = who.take()
	if l != nil && l.db == db && l.withContext(ctx, func() error { return l.hello() }) == nil {
		return l, "", nil
	}
	l.close() // it is in another database, or the server has closed it
	return c.openLine(ctx, who, db, nil)
}

// openLine is acquireLine for a new connection. edit may be nil.
func (c *Console) openLine(ctx context.Context, who *login, db int, edit *session.Edit) (l *line, denied string, err error) {
	if l, err = c.dial(who, edit); err != nil {
		return nil, "", err
	}
	err = l.withContext(ctx, func() error {
		err := l.hello()
		if err == nil && l.db != db {
			_, denied, err = l.call(toArgs("SELECT", strconv.Itoa(db)))
			l.db = db
		}
		return err
	})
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

// put keeps a line for the next request, or closes it.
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
