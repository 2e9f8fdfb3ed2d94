package transfer

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/psync"
)

// Dialer says how to connect to servers.
type Dialer struct {
	TLS      *tls.Config // nil: without
	User     string      // empty: the password alone is sent
	Password string      // empty: nobody logs in
	// Through, where it is set, makes the connections: the address is nothing but a name then.
	Through func() (net.Conn, error)
	// Importing says that no key is due for commands on the connections. The server has import-mode.
	Importing bool
	end       time.Time // of the connections, as conn has it
}

const (
	dialTime = 10 * time.Second
	// answerTime bounds how long a server may say nothing while it owes an answer.
	answerTime = 2 * time.Minute
	ioBytes    = 64 << 10
	// replyBytes bounds a reply, and replyDepth how deep lists are within lists.
	replyBytes = 1 << 30
	replyDepth = 8
)

// conn is a connection to a server. It belongs to one goroutine, or to one that writes and one that reads.
type conn struct {
	net.Conn
	in  *bufio.Reader
	out *bufio.Writer
	db  int       // that is selected
	end time.Time // no answer is awaited after it; zero: answerTime alone counts
}

// await bounds how long the next answer may take.
func (c *conn) await() error {
	until := time.Now().Add(answerTime)
	if !c.end.IsZero() && c.end.Before(until) {
		until = c.end
	}
	return c.SetDeadline(until)
}

// errNotImporting is wrapped by errors about servers that have left import-mode.
var errNotImporting = errors.New("the server has no import-mode any more, so keys may have ended that the source has kept")

// errUnreachable is wrapped by errors after which a server has heard of no command.
var errUnreachable = errors.New("no connection")

// open makes a connection on which nobody has logged in yet.
func (d *Dialer) open(ctx context.Context, address string) (net.Conn, error) {
	if d.Through != nil {
		conn, err := d.Through()
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errUnreachable, err)
		}
		return conn, nil
	}
	var plain net.Dialer
	raw, err := plain.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	if d.TLS != nil {
		config := d.TLS.Clone()
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(address)
		}
		secure := tls.Client(raw, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = raw.Close()
			return nil, fmt.Errorf("%w: TLS with %s: %w", errUnreachable, address, err)
		}
		raw = secure
	}
	return raw, nil
}

func (d *Dialer) dial(address string) (*conn, error) {
	until := time.Now().Add(dialTime)
	if !d.end.IsZero() && d.end.Before(until) {
		until = d.end
	}
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	raw, err := d.open(ctx, address)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, in: bufio.NewReaderSize(raw, ioBytes), out: bufio.NewWriterSize(raw, ioBytes), end: d.end}
	if err := d.logIn(c); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	return c, nil
}

func (d *Dialer) logIn(c *conn) (err error) {
	switch {
	case d.Password == "":
		_, err = c.ask("PING")
	case d.User == "":
		_, err = c.ask("AUTH", d.Password)
	default:
		_, err = c.ask("AUTH", d.User, d.Password)
	}
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		return fmt.Errorf("it does not answer as a Redis server does; is it a port for TLS? (%w)", err)
	}
	if err == nil && d.Importing {
		err = c.beImporter()
	}
	return err
}

// beImporter has the server take the connection for an importer's. If it was started anew it has forgotten its import-mode. But where it
// knows how far the import is, no key has ended meanwhile.
func (c *conn) beImporter() error {
	_, err := c.ask("CLIENT", "IMPORT-SOURCE", "ON")
	var refused ServerError
	if !errors.As(err, &refused) || remedyFor(refused) != final {
		return err
	}
	if refused == psync.ImportGivenUp { // the stage is about to be deleted, and import-mode yes would cancel that
		return fmt.Errorf("%w: %w", errNotImporting, err)
	}
	s, lost := c.stage()
	if lost != nil && (!errors.As(lost, &refused) || remedyFor(refused) != final) { // in a cluster, other nodes will tell this one
		return lost
	}
	if s == nil {
		return fmt.Errorf("%w: %w", errNotImporting, err)
	}
	if _, err = c.ask("CONFIG", "SET", "import-mode", "yes"); err == nil {
		_, err = c.ask("CLIENT", "IMPORT-SOURCE", "ON")
	}
	return err
}

// ServerError is an error that a server has replied.
type ServerError string

func (e ServerError) Error() string { return string(e) }

// code is the first word.
func (e ServerError) code() string {
	code, _, _ := strings.Cut(string(e), " ")
	return code
}

// reply is what a server says. An error is none: see conn.read.
type reply struct {
	text []byte // of a string
	n    int64  // a number
	null bool
	list []reply

	refused ServerError // of a reply within a list
}

// ask sends a command and returns its reply. A ServerError is one.
func (c *conn) ask(words ...string) (reply, error) {
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = []byte(w)
	}
	return c.call(args...)
}

func (c *conn) call(args ...[]byte) (reply, error) {
	if err := c.await(); err != nil {
		return reply{}, err
	}
	if _, err := c.out.Write(appendCommand(nil, args...)); err != nil {
		return reply{}, err
	}
	if err := c.out.Flush(); err != nil {
		return reply{}, err
	}
	return c.read(replyDepth)
}

// callAll has a server do commands as a transaction: all of them, or none if one is refused for the moment. It returns the first error
// that is not expected.
func (c *conn) callAll(calls [][][]byte, expected func(ServerError) bool) error {
	if err := c.SetDeadline(time.Now().Add(answerTime)); err != nil {
		return err
	}
	b := appendCommand(nil, []byte("MULTI"))
	for _, args := range calls {
		b = appendCommand(b, args...)
		if _, err := c.out.Write(b); err != nil {
			return err
		}
		b = b[:0]
	}
	if _, err := c.out.Write(appendCommand(b, []byte("EXEC"))); err != nil {
		return err
	}
	if err := c.out.Flush(); err != nil {
		return err
	}
	var first error
	for i := range len(calls) + 2 {
		r, err := c.read(replyDepth)
		var refused ServerError
		switch {
		case err != nil && !errors.As(err, &refused):
			return err
		case first != nil: // what follows, follows from that
		case err != nil:
			first = err
		case i == len(calls)+1 && len(r.list) != len(calls):
			first = errReply
		}
		for _, one := range r.list {
			if first == nil && one.refused != "" && !expected(one.refused) {
				first = one.refused
			}
		}
	}
	return first
}

// use selects a database.
func (c *conn) use(db int) error {
	if c.db == db {
		return nil
	}
	_, err := c.ask("SELECT", strconv.Itoa(db))
	if err == nil {
		c.db = db
	}
	return err
}

func appendCommand(b []byte, args ...[]byte) []byte {
	b = append(strconv.AppendInt(append(b, '*'), int64(len(args)), 10), "\r\n"...)
	for _, a := range args {
		b = append(strconv.AppendInt(append(b, '$'), int64(len(a)), 10), "\r\n"...)
		b = append(append(b, a...), "\r\n"...)
	}
	return b
}

var errReply = errors.New("the server's reply makes no sense")

// line reads to the end of a line. The result is valid until the next read.
func (c *conn) line() ([]byte, error) {
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return nil, err
	}
	if len(line) < 3 || line[len(line)-2] != '\r' {
		return nil, errReply
	}
	return line[:len(line)-2], nil
}

// read reads a reply of RESP2. Its text is valid until the next read, unless it is in a list.
func (c *conn) read(depth int) (r reply, err error) {
	line, err := c.line()
	if err != nil {
		return r, err
	}
	switch line[0] {
	case '+':
		return reply{text: line[1:]}, nil
	case '-':
		return r, ServerError(line[1:])
	}
	if r.n, err = strconv.ParseInt(string(line[1:]), 10, 64); err != nil {
		return r, errReply
	}
	switch {
	case line[0] == ':':
		return r, nil
	case r.n == -1 && (line[0] == '$' || line[0] == '*'):
		return reply{null: true}, nil
	case r.n < 0 || r.n > replyBytes:
	case line[0] == '$':
		return c.readText(r.n)
	case line[0] == '*' && depth > 0:
		for range r.n {
			one, err := c.read(depth - 1)
			var refused ServerError
			if err != nil && !errors.As(err, &refused) {
				return r, err
			}
			one.text, one.refused = append([]byte(nil), one.text...), refused
			r.list = append(r.list, one)
		}
		return r, nil
	}
	return r, errReply
}

// readText reads a string of so many bytes. Memory is taken as they come.
func (c *conn) readText(n int64) (reply, error) {
	text, err := io.ReadAll(io.LimitReader(c.in, n))
	if err == nil && int64(len(text)) < n {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		_, err = c.in.Discard(2)
	}
	return reply{text: text}, err
}
