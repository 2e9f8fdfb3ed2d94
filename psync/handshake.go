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
)

const (
	dialTime  = 10 * time.Second
	readBytes = 256 << 10
	// longestSave bounds the wait for the start of the RDB file. A source that first saves the file to disk sends none
	// of it until then.
	longestSave = 12 * time.Hour
	// idBytes is the maximum length of a replication ID. Redis uses 40 characters.
	idBytes = 64
)

// wire is a connection to a source with an I/O timeout. It is closed when the context passed to connect is done.
type wire struct {
	net.Conn
	in      *bufio.Reader
	psyncAs string // the source's name for PSYNC
	silence time.Duration
	unhook  func() bool
}

// Read implements io.Reader, for in.
func (w *wire) Read(b []byte) (int, error) {
	if err := w.SetReadDeadline(time.Now().Add(w.silence)); err != nil {
		return 0, err
	}
	return w.Conn.Read(b)
}

func (w *wire) end() {
	w.unhook()
	_ = w.Close()
}

// say sends a command.
func (w *wire) say(words ...string) error {
	b := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(word), word)
	}
	if err := w.SetWriteDeadline(time.Now().Add(w.silence)); err != nil {
		return err
	}
	_, err := w.Write(b)
	return err
}

// lines returns a function that reads one line, and that fails if it is called after until.
func (w *wire) lines(until time.Time) func() ([]byte, error) {
	return func() ([]byte, error) {
		if time.Now().After(until) {
			return nil, errors.New("the source has not begun to send, and there is no time left")
		}
		line, err := w.in.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			err = errReply
		case errors.Is(err, io.EOF):
			err = fmt.Errorf("the source has ended the connection: %w", err)
		}
		return line, err
	}
}

// ask sends a command and reads a one-line reply. An error reply is returned as Refused.
func (w *wire) ask(words ...string) error {
	if err := w.say(words...); err != nil {
		return err
	}
	line, err := w.lines(time.Now().Add(w.silence))()
	switch {
	case err != nil:
		return err
	case line[0] == '-':
		return Refused(bytes.TrimRight(line[1:], "\r\n"))
	case line[0] != '+':
		return errReply
	}
	return nil
}

// connect dials the source, authenticates, and announces this replica's capabilities.
func (o *Options) connect(ctx context.Context) (*wire, error) {
	limited, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	conn, err := o.Dial(limited)
	if err != nil {
		return nil, err
	}
	w := &wire{Conn: conn, psyncAs: o.Command, silence: o.Silence, unhook: context.AfterFunc(ctx, func() { _ = conn.Close() })}
	w.in = bufio.NewReaderSize(w, readBytes)
	if err := o.logIn(w); err != nil {
		w.end()
		return nil, err
	}
	return w, nil
}

func (o *Options) logIn(w *wire) (err error) {
	switch {
	case o.Password == "":
	case o.User == "":
		err = w.ask("AUTH", o.Password)
	default:
		err = w.ask("AUTH", o.User, o.Password)
	}
	if err == nil {
		err = w.ask("PING")
	}
	var refused Refused
	if err != nil && !errors.As(err, &refused) {
		return fmt.Errorf("it does not answer as a Redis server does; is it a port for TLS? (%w)", err)
	}
	if err != nil {
		return err
	}
	for _, words := range [][]string{{"version", valkeyVersion}, {"capa", "eof", "capa", "psync2"}} {
		// Older servers reject these options but can still be replicated.
		if err = w.ask(append([]string{"REPLCONF"}, words...)...); err != nil && !errors.As(err, &refused) {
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

// psync requests the stream after from, or a full resynchronization if from is nil. whole reports whether the source
// starts a full resynchronization, at the returned position.
func (w *wire) psync(from *Position, until time.Time) (at Position, whole bool, err error) {
	if from == nil {
		err = w.say(w.psyncAs, "?", "-1")
	} else {
		at = *from
		err = w.say(w.psyncAs, from.History, strconv.FormatUint(from.Offset+1, 10))
	}
	for next := w.lines(until); err == nil; {
		var line []byte
		if line, err = next(); err != nil {
			break
		}
		text := strings.TrimRight(string(line), "\r\n")
		if text == "" {
			continue
		}
		if refused, is := strings.CutPrefix(text, "-"); is {
			if forbids(Refused(refused)) {
				return at, false, fmt.Errorf("%w: %w", ErrForbidden, Refused(refused))
			}
			return at, false, Refused(refused)
		}
		if text[0] == '$' { // redis-server compares the command's name, and treats a renamed PSYNC as SYNC
			return at, false, fmt.Errorf("%w: it takes %.100q for SYNC, behind which nobody can go on", ErrForbidden, w.psyncAs)
		}
		words := strings.Fields(text)
		if len(words) > 1 {
			at.History = words[1]
		}
		switch {
		case len(at.History) > idBytes:
		case len(words) == 3 && words[0] == "+FULLRESYNC":
			at.Offset, err = strconv.ParseUint(words[2], 10, 63)
			if err == nil {
				return at, true, nil
			}
		case len(words) < 3 && words[0] == "+CONTINUE" && from != nil:
			return at, false, nil
		}
		err = fmt.Errorf("%w: %.100q to PSYNC", errReply, text)
	}
	return at, false, err
}

// remedies maps lowercase phrases in error replies to advice. The first match is used.
var remedies = []struct{ says, do string }{
	{"wrongpass", "the source knows no such user, or the password is another one"},
	{"invalid password", "the password of the source is another one"},
	{"no password is set", "the source has no password: leave it out"},
	{"noauth", "the source wants a password: redis://user:password@host:port"},
	{"noperm", "at the source, the user needs: ACL SETUSER name +ping +replconf +psync +cluster|slots"},
	{"loading", "the source is still reading its own data: try again when it has finished"},
	{"not connected with my master", "the source is a replica without its master: follow the master, or wait until the source has found it again"},
	{"masterdown", "the source is a replica without its master: follow the master, or wait until the source has found it again"},
}

// explain appends advice to a known error reply.
func explain(err error) error {
	var refused Refused
	if !errors.As(err, &refused) {
		return err
	}
	text := strings.ToLower(string(refused))
	for _, r := range remedies {
		if strings.Contains(text, r.says) {
			return fmt.Errorf("%w; %s", err, r.do)
		}
	}
	return err
}

// passes reports whether err may be transient.
func passes(err error) bool {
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
