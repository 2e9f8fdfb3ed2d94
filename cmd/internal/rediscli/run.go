package rediscli

//lint:file-ignore ST1005 some messages must match redis-cli's exactly

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/larder-db/larder/server/config"
)

// maxRedirects limits how many cluster redirections a command follows.
const maxRedirects = 16

// client is the state of one invocation.
type client struct {
	*options
	in          io.Reader
	out, errOut io.Writer
	terminal    bool // both in and out are terminals
	conn        *conn
	failed      bool // a reply was an error
}

// Main runs redis-cli with the given arguments and returns the exit code.
func Main(args []string, version string) int {
	return run(args, version, os.Getenv, os.Stdin, os.Stdout, os.Stderr, term.IsTerminal(int(os.Stdin.Fd())), term.IsTerminal(int(os.Stdout.Fd())))
}

func run(args []string, version string, environ func(string) string, in io.Reader, out, errOut io.Writer, inIsTerminal, outIsTerminal bool) int {
	say := func(to io.Writer, text string) { _, _ = io.WriteString(to, text) } // output errors are ignored
	if len(args) == 1 && (args[0] == "-v" || args[0] == "--version") {
		say(out, "redis-cli "+version+" (Larder)\n")
		return 0
	}
	o, err := parse(args, environ)
	switch {
	case errors.Is(err, errHelp):
		say(out, help)
		return 0
	case err != nil:
		say(errOut, err.Error()+"\n")
		return 1
	}
	c := &client{options: o, in: in, out: out, errOut: errOut, terminal: inIsTerminal && outIsTerminal}
	if !o.raw && !o.quoted {
		o.quoted = outIsTerminal
	}
	if !o.quiet && o.password != passwordIn(environ) {
		say(errOut, "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe.\n")
	}
	if o.script != "" {
		o.command, err = o.evalCommand()
	}
	if err == nil {
		err = o.readLastArg(in)
	}
	if err != nil {
		say(errOut, err.Error()+"\n")
		return 1
	}
	if c.conn, err = c.connect(o.address()); err != nil {
		say(errOut, err.Error()+"\n")
		return 1
	}
	defer func() { _ = c.conn.Close() }() // no request is in flight
	switch {
	case o.piped:
		err = c.pipe()
	case o.scan:
		err = c.scanKeys()
	case len(o.command) == 0:
		err = c.runInput()
	default:
		err = c.runRepeatedly(o.command, o.repeat)
	}
	if err != nil {
		say(errOut, "Error: "+err.Error()+"\n")
	}
	if err != nil || c.failed && o.failOnError {
		return 1
	}
	return 0
}

// connect connects, authenticates and selects the database. A rejected AUTH or SELECT is printed but not returned, as
// in redis-cli.
func (c *client) connect(address string) (*conn, error) {
	conn, err := c.dial(address)
	if err != nil {
		return nil, fmt.Errorf("Could not connect to Redis at %s: %s", address, systemErrorText(err))
	}
	login := []string{"AUTH", c.password}
	if c.user != "" {
		login = []string{"AUTH", c.user, c.password}
	}
	var reply []byte
	if c.password != "" {
		if reply, err = conn.call(login...); err == nil && errorOf(reply) != "" {
			_, _ = fmt.Fprintf(c.errOut, "AUTH failed: %s\n", errorOf(reply)) // output errors are ignored
		}
	}
	if c.hasDatabase && err == nil {
		if reply, err = conn.call("SELECT", strconv.Itoa(c.database)); err == nil && errorOf(reply) != "" {
			_, _ = fmt.Fprintf(c.errOut, "SELECT %d failed: %s\n", c.database, errorOf(reply)) // output errors are ignored
		}
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// systemErrorText returns the text of an I/O error. For a system call it is the capitalized errno text, as
// redis-cli prints it.
func systemErrorText(err error) string {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		text := errno.Error()
		return strings.ToUpper(text[:1]) + text[1:]
	}
	return err.Error()
}

func (c *client) runRepeatedly(words []string, times int) error {
	for n := 0; n != times; n++ {
		if n > 0 {
			time.Sleep(c.interval)
		}
		if err := c.runCommand(words); err != nil {
			return err
		}
	}
	return nil
}

// runCommand sends a command, follows redirections, and prints the reply. After a subscription or MONITOR it prints
// messages until the connection closes.
func (c *client) runCommand(words []string) error {
	reply, err := c.conn.call(words...)
	for range maxRedirects {
		to, asking := parseRedirect(errorOf(reply))
		if err != nil || !c.cluster || to == "" {
			break
		}
		next, e := c.connect(to)
		if e != nil {
			return e
		}
		_ = c.conn.Close() // no request is in flight
		c.conn = next
		if asking {
			if _, err := next.call("ASKING"); err != nil {
				return err
			}
		}
		reply, err = next.call(words...)
	}
	if strings.EqualFold(words[0], "SHUTDOWN") && (errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET)) {
		return nil // a server that stops sends no reply
	}
	for err == nil {
		c.print(words, reply)
		if !isStreaming(words[0]) || errorOf(reply) != "" {
			return nil
		}
		reply, err = c.conn.receive()
	}
	if errors.Is(err, io.EOF) {
		return errors.New("Server closed the connection")
	}
	return err
}

// isStreaming reports whether a command is followed by an unbounded stream of messages.
func isStreaming(name string) bool {
	switch strings.ToLower(name) {
	case "subscribe", "psubscribe", "ssubscribe", "monitor":
		return true
	}
	return false
}

func (c *client) print(words []string, reply []byte) {
	fault, to, text := errorOf(reply), c.out, ""
	c.failed = c.failed || fault != ""
	switch {
	case fault != "" && c.failOnError:
		to, text = c.errOut, fault+"\n"
	case isText(words):
		text = formatRaw(reply)
	case c.quoted:
		text = formatQuoted(reply, "")
	default:
		text = formatRaw(reply) + "\n"
	}
	_, _ = io.WriteString(to, text) // output errors are ignored
}

// runInput runs the commands on standard input, one per line. On a terminal it shows a prompt.
func (c *client) runInput() error {
	in := bufio.NewReaderSize(c.in, 64<<10)
	for {
		if c.terminal {
			_, _ = fmt.Fprintf(c.out, "%s> ", c.conn.RemoteAddr()) // output errors are ignored
		}
		line, err := in.ReadString('\n')
		if err != nil && line == "" {
			return nil // end of input
		}
		words, fault := config.SplitArgs(line)
		switch {
		case fault != nil:
			_, _ = io.WriteString(c.out, "Invalid argument(s)\n") // output errors are ignored
		case len(words) == 0:
		case strings.EqualFold(words[0], "quit"), strings.EqualFold(words[0], "exit"):
			return nil
		default:
			times := 1
			if n, err := strconv.Atoi(words[0]); err == nil && n > 0 && len(words) > 1 { // a repeat count, as in "5 PING"
				times, words = n, words[1:]
			}
			if err := c.runRepeatedly(words, times); err != nil {
				return err
			}
		}
	}
}
