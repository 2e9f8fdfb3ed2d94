package psync

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

const (
	dialTimeout    = 10 * time.Second
	readBufferSize = 256 << 10
	// maxSaveWait bounds the wait for the start of the RDB file. A source that first saves the file to disk sends none
	// of it until then.
	maxSaveWait = 12 * time.Hour
	// maxReplicationIDLen is the maximum length of a replication ID. Redis uses 40 characters.
	maxReplicationIDLen = 64
)

// sourceConn is a connection to a source with an I/O timeout. It is closed when the context passed to connect is done.
type sourceConn struct {
	net.Conn
	in            *bufio.Reader
	psyncCommand  string // the source's name for PSYNC
	timeout       time.Duration
	stopAutoClose func() bool
}

// Read implements io.Reader, for in.
func (w *sourceConn) Read(b []byte) (int, error) {
	if err := w.SetReadDeadline(time.Now().Add(w.timeout)); err != nil {
		return 0, err
	}
	return w.Conn.Read(b)
}

func (w *sourceConn) close() {
	w.stopAutoClose()
	_ = w.Close()
}

// send sends a command.
func (w *sourceConn) send(args ...string) error {
	if err := w.SetWriteDeadline(time.Now().Add(w.timeout)); err != nil {
		return err
	}
	_, err := w.Write(replyio.AppendCommand(nil, args...))
	return err
}

// lineReader returns a function that reads one line, and that fails if it is called after deadline.
func (w *sourceConn) lineReader(deadline time.Time) func() ([]byte, error) {
	return func() ([]byte, error) {
		if time.Now().After(deadline) {
			return nil, errors.New("timed out waiting for the source to start sending")
		}
		line, err := w.in.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			err = errUnexpectedReply
		case errors.Is(err, io.EOF):
			err = fmt.Errorf("the source closed the connection: %w", err)
		}
		return line, err
	}
}

// roundTrip sends a command and reads a one-line reply. An error reply is returned as Refused.
func (w *sourceConn) roundTrip(args ...string) error {
	if err := w.send(args...); err != nil {
		return err
	}
	line, err := w.lineReader(time.Now().Add(w.timeout))()
	switch {
	case err != nil:
		return err
	case line[0] == '-':
		return Refused(bytes.TrimRight(line[1:], "\r\n"))
	case line[0] != '+':
		return errUnexpectedReply
	}
	return nil
}

// connect dials the source, authenticates, and announces this replica's capabilities.
func (o *Options) connect(ctx context.Context) (*sourceConn, error) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := o.Dial(dialCtx)
	if err != nil {
		return nil, err
	}
	w := &sourceConn{Conn: conn, psyncCommand: o.Command, timeout: o.Silence, stopAutoClose: context.AfterFunc(ctx, func() { _ = conn.Close() })}
	w.in = bufio.NewReaderSize(w, readBufferSize)
	if err := o.handshake(w); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

// handshake authenticates, checks that the source replies to PING, and announces this replica's capabilities.
func (o *Options) handshake(w *sourceConn) (err error) {
	switch {
	case o.Password == "":
	case o.User == "":
		err = w.roundTrip("AUTH", o.Password)
	default:
		err = w.roundTrip("AUTH", o.User, o.Password)
	}
	if err == nil {
		err = w.roundTrip("PING")
	}
	var refused Refused
	if err != nil && !errors.As(err, &refused) {
		return fmt.Errorf("the source does not reply like a Redis server; check the address, and whether the port requires TLS (%w)", err)
	}
	if err != nil {
		return err
	}
	for _, words := range [][]string{{"version", valkeyVersion}, {"capa", "eof", "capa", "psync2"}} {
		// Older servers reject these options but can still be replicated.
		if err = w.roundTrip(append([]string{"REPLCONF"}, words...)...); err != nil && !errors.As(err, &refused) {
			return err
		}
	}
	return nil
}

// valkeyVersion is the Valkey release whose RDB files are supported. If a replica announces no version, Valkey aborts
// the transfer rather than send hashes with expiring fields.
const valkeyVersion = "9.0.0"

// Position is a position in a source's replication stream.
type Position struct {
	History string // replication ID, shared by all servers with the same history
	Offset  uint64 // offset of the last byte before the position
}

// psync requests the stream after from, or a full resynchronization if from is nil. full reports whether the source
// starts a full resynchronization, at the returned position.
func (w *sourceConn) psync(from *Position, deadline time.Time) (at Position, full bool, err error) {
	if from == nil {
		err = w.send(w.psyncCommand, "?", "-1")
	} else {
		at = *from
		err = w.send(w.psyncCommand, from.History, strconv.FormatUint(from.Offset+1, 10))
	}
	for next := w.lineReader(deadline); err == nil; {
		var line []byte
		if line, err = next(); err != nil {
			break
		}
		text := strings.TrimRight(string(line), "\r\n")
		if text == "" {
			continue
		}
		if refused, isError := strings.CutPrefix(text, "-"); isError {
			if isForbidden(Refused(refused)) {
				return at, false, fmt.Errorf("%w: %w", ErrForbidden, Refused(refused))
			}
			return at, false, Refused(refused)
		}
		if text[0] == '$' { // redis-server compares the command's name, and treats a renamed PSYNC as SYNC
			return at, false, fmt.Errorf("%w: it treats %.100q as SYNC, which cannot be resumed", ErrForbidden, w.psyncCommand)
		}
		words := strings.Fields(text)
		if len(words) > 1 {
			at.History = words[1]
		}
		switch {
		case len(at.History) > maxReplicationIDLen:
		case len(words) == 3 && words[0] == "+FULLRESYNC":
			at.Offset, err = strconv.ParseUint(words[2], 10, 63)
			if err == nil {
				return at, true, nil
			}
		case len(words) < 3 && words[0] == "+CONTINUE" && from != nil:
			return at, false, nil
		}
		err = fmt.Errorf("%w: %.100q in reply to PSYNC", errUnexpectedReply, text)
	}
	return at, false, err
}

// remedies maps lowercase phrases in error replies to advice. The first match is used.
var remedies = []struct{ phrase, advice string }{
	{"wrongpass", "check the user name and the password for the source"},
	{"invalid password", "check the password for the source"},
	{"no password is set", "the source has no password: connect without one"},
	{"noauth", "the source requires a password: use redis://user:password@host:port, or masterauth for REPLICAOF"},
	{"noperm", "grant the user these permissions on the source: ACL SETUSER name +ping +replconf +psync +cluster|slots"},
	{"loading", "the source is still loading its data: try again when it has finished"},
	{"not connected with my master", "the source is a replica that is disconnected from its master: replicate from the master, or wait until the source has reconnected"},
	{"masterdown", "the source is a replica that is disconnected from its master: replicate from the master, or wait until the source has reconnected"},
}

// withAdvice appends advice to a known error reply.
func withAdvice(err error) error {
	var refused Refused
	if !errors.As(err, &refused) {
		return err
	}
	text := strings.ToLower(string(refused))
	for _, r := range remedies {
		if strings.Contains(text, r.phrase) {
			return fmt.Errorf("%w; %s", err, r.advice)
		}
	}
	return err
}

// isTransient reports whether err may be transient.
func isTransient(err error) bool {
	var refused Refused
	if !errors.As(err, &refused) {
		return true
	}
	code, _, _ := strings.Cut(string(refused), " ")
	switch code {
	case "LOADING", "NOMASTERLINK", "MASTERDOWN", "BUSY":
		return true
	}
	return strings.Contains(string(refused), "not connected with my master") || strings.Contains(string(refused), "max number of clients")
}
