package transfer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/internal/replyio"
)

// Dialer holds the settings for connecting to a server.
type Dialer struct {
	TLS      *tls.Config // nil for plain TCP
	User     string      // if empty, AUTH sends only the password
	Password string      // if empty, AUTH is not sent
	// RenewTLS, if set, returns the configuration for each new connection, in place of a non-nil TLS.
	RenewTLS func() *tls.Config
	// Through, if set, opens the connections. The address then serves only as a name.
	Through func() (net.Conn, error)
	// Importing puts the connections in importer mode (CLIENT IMPORT-SOURCE), in which commands treat no key as
	// expired. For an import into the whole server, that must have import-mode enabled.
	Importing bool
	// KeepsDatabase leaves the connections in the database in which the user starts, which then stands for database 0.
	KeepsDatabase bool

	location stageLocation // of the import for which the connections are used
	deadline time.Time     // bounds dialing, and becomes conn.deadline; zero means none
	timeout  time.Duration // replaces replyTimeout, unless it is 0
}

const (
	dialTimeout = 10 * time.Second
	// replyTimeout is how long a server may take to send a reply.
	replyTimeout  = 2 * time.Minute
	ioBufferBytes = 64 << 10
	// maxReplyBytes limits the length of a string or an array in a reply, and maxReplyDepth the nesting of arrays.
	maxReplyBytes = 1 << 30
	maxReplyDepth = 8
)

// conn is a RESP2 connection to a server. It is used by one goroutine, or by one writer and one reader.
type conn struct {
	net.Conn
	in       *bufio.Reader
	out      *bufio.Writer
	db       int           // the selected database
	deadline time.Time     // overall deadline for replies; if zero, only the timeout applies
	timeout  time.Duration // replaces replyTimeout, unless it is 0
}

// replyDeadline returns the time by which the server must reply to a command that is sent now.
func (c *conn) replyDeadline() time.Time { return time.Now().Add(cmp.Or(c.timeout, replyTimeout)) }

// setReplyDeadline sets the I/O deadline to replyDeadline, or to c.deadline if that is earlier.
func (c *conn) setReplyDeadline() error {
	until := c.replyDeadline()
	if !c.deadline.IsZero() && c.deadline.Before(until) {
		until = c.deadline
	}
	return c.SetDeadline(until)
}

// errNotImporting is wrapped when the target has left import-mode during an import.
var errNotImporting = errors.New("import-mode is off on the target, so keys that the source still has may have expired there")

// errUnreachable is wrapped when a connection could not be opened, so the server has received no command.
var errUnreachable = errors.New("cannot connect")

// open connects to address and performs the TLS handshake, but does not authenticate.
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
		config := d.TLS
		if d.RenewTLS != nil {
			config = d.RenewTLS()
		}
		if config = config.Clone(); config.ServerName == "" {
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

// dial returns an authenticated connection to address.
func (d *Dialer) dial(address string) (*conn, error) {
	until := time.Now().Add(dialTimeout)
	if !d.deadline.IsZero() && d.deadline.Before(until) {
		until = d.deadline
	}
	ctx, cancel := context.WithDeadline(context.Background(), until)
	defer cancel()
	raw, err := d.open(ctx, address)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, in: bufio.NewReaderSize(raw, ioBufferBytes), out: bufio.NewWriterSize(raw, ioBufferBytes), deadline: d.deadline, timeout: d.timeout}
	if err := d.logIn(c); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	return c, nil
}

// logIn authenticates, or sends PING if there is no password. It then selects database 0, and enters importer mode if
// d.Importing is set.
func (d *Dialer) logIn(c *conn) (err error) {
	switch {
	case d.Password == "":
		_, err = c.callStrings("PING")
	case d.User == "":
		_, err = c.callStrings("AUTH", d.Password)
	default:
		_, err = c.callStrings("AUTH", d.User, d.Password)
	}
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		return fmt.Errorf("the server does not speak the Redis protocol; does this port require TLS? (%w)", err)
	}
	if err == nil && !d.KeepsDatabase {
		err = c.leaveStartDatabase()
	}
	switch {
	case err != nil || !d.Importing:
	case d.location.claimed:
		_, err = c.callStrings("CLIENT", "IMPORT-SOURCE", "DATABASES")
	default:
		err = c.enterImporterMode()
	}
	return err
}

// leaveStartDatabase selects database 0, because Larder may start a user in another. It ignores a permanent refusal: the server may
// lack SELECT, and the user may need only other databases.
func (c *conn) leaveStartDatabase() error {
	_, err := c.callStrings("SELECT", "0")
	if refused, ok := errors.AsType[ServerError](err); ok && classifyError(refused) == classPermanent {
		return nil
	}
	return err
}

// enterImporterMode marks the connection as an importer's. A restarted target has lost its import-mode setting, but it
// expires no keys while it has a stored stage. If there is one, enterImporterMode therefore enables import-mode again.
func (c *conn) enterImporterMode() error {
	_, err := c.callStrings("CLIENT", "IMPORT-SOURCE", "ON")
	var refused ServerError
	if !errors.As(err, &refused) || classifyError(refused) != classPermanent {
		return err
	}
	if refused == psync.ImportGivenUp { // the stage is about to be deleted, and import-mode yes would cancel that
		return fmt.Errorf("%w: %w", errNotImporting, err)
	}
	s, stageErr := c.stage(stageLocation{}, 0)
	// retryable; in a cluster, the other nodes will propagate the mode
	if stageErr != nil && (!errors.As(stageErr, &refused) || classifyError(refused) != classPermanent) {
		return stageErr
	}
	if s == nil {
		return fmt.Errorf("%w: %w", errNotImporting, err)
	}
	if _, err = c.callStrings("CONFIG", "SET", "import-mode", "yes"); err == nil {
		_, err = c.callStrings("CLIENT", "IMPORT-SOURCE", "ON")
	}
	return err
}

// ServerError is an error reply from a server.
type ServerError string

func (e ServerError) Error() string { return string(e) }

// code returns the error code, which is the first word of the reply.
func (e ServerError) code() string {
	code, _, _ := strings.Cut(string(e), " ")
	return code
}

// reply is a decoded RESP2 reply. conn.read returns a top-level error reply as a ServerError instead.
type reply struct {
	text []byte // value of a simple or bulk string
	n    int64  // value of an integer
	null bool
	list []reply

	refused ServerError // set if this element of an array is an error reply
}

// callStrings is call with string arguments.
func (c *conn) callStrings(words ...string) (reply, error) {
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = []byte(w)
	}
	return c.call(args...)
}

// call sends a command and returns its reply. An error reply is returned as a ServerError.
func (c *conn) call(args ...[]byte) (reply, error) {
	if err := c.setReplyDeadline(); err != nil {
		return reply{}, err
	}
	if _, err := c.out.Write(replyio.AppendCommand(nil, args...)); err != nil {
		return reply{}, err
	}
	if err := c.out.Flush(); err != nil {
		return reply{}, err
	}
	return c.read(maxReplyDepth)
}

// callTransaction runs commands in MULTI/EXEC, so none of them runs if the server rejects one while queueing it. It
// returns the first error, ignoring the errors in the reply to EXEC for which expected returns true.
func (c *conn) callTransaction(calls [][][]byte, expected func(ServerError) bool) error {
	if err := c.SetDeadline(c.replyDeadline()); err != nil {
		return err
	}
	b := replyio.AppendCommand(nil, []byte("MULTI"))
	for _, args := range calls {
		b = replyio.AppendCommand(b, args...)
		if _, err := c.out.Write(b); err != nil {
			return err
		}
		b = b[:0]
	}
	if _, err := c.out.Write(replyio.AppendCommand(b, []byte("EXEC"))); err != nil {
		return err
	}
	if err := c.out.Flush(); err != nil {
		return err
	}
	var first error
	for i := range len(calls) + 2 {
		r, err := c.read(maxReplyDepth)
		var refused ServerError
		switch {
		case err != nil && !errors.As(err, &refused):
			return err
		case first != nil: // later errors are consequences of the first
		case err != nil:
			first = err
		case i == len(calls)+1 && len(r.list) != len(calls):
			first = errBadReply
		}
		for _, one := range r.list {
			if first == nil && one.refused != "" && !expected(one.refused) {
				first = one.refused
			}
		}
	}
	return first
}

// selectDB selects a database unless it is already selected.
func (c *conn) selectDB(db int) error {
	if c.db == db {
		return nil
	}
	_, err := c.callStrings("SELECT", strconv.Itoa(db))
	if err == nil {
		c.db = db
	}
	return err
}

var errBadReply = replyio.ErrMalformed

// read reads one reply with arrays nested at most depth levels deep. The text of a top-level reply is valid only until
// the next read; the elements of arrays are copies.
func (c *conn) read(depth int) (r reply, err error) {
	kind, text, err := replyio.ReadHeader(c.in, 0)
	if err != nil {
		return r, err
	}
	switch kind {
	case '+':
		return reply{text: text}, nil
	case '-':
		return r, ServerError(text)
	}
	if r.n, err = strconv.ParseInt(string(text), 10, 64); err != nil {
		return r, errBadReply
	}
	switch {
	case kind == ':':
		return r, nil
	case r.n == -1 && (kind == '$' || kind == '*'):
		return reply{null: true}, nil
	case r.n < 0 || r.n > maxReplyBytes:
	case kind == '$':
		text, err = replyio.ReadBulk(c.in, int(r.n))
		return reply{text: text}, err
	case kind == '*' && depth > 0:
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
	return r, errBadReply
}
