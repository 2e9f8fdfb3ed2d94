package setup

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

// callTimeout limits one command to the server on this machine.
const callTimeout = 30 * time.Second

// conn is a connection to that server.
type conn struct {
	net.Conn
	in *bufio.Reader
}

// errNoAuth is the reply of a server that requires a password.
var errNoAuth = errors.New("NOAUTH")

func dial(address string) (*conn, error) {
	c, err := net.DialTimeout("tcp", address, callTimeout)
	if err != nil {
		return nil, err
	}
	return &conn{c, bufio.NewReader(c)}, nil
}

// call sends a command, and returns the strings in its reply.
func (c *conn) call(words ...string) ([]string, error) {
	if err := c.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return nil, err
	}
	request := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
	}
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	var values []string
	for pending := 1; pending > 0; pending-- {
		kind, text, err := replyio.ReadHeader(c.in, 0)
		if err != nil {
			return nil, err
		}
		size, _ := strconv.Atoi(string(text)) // only of arrays and bulk strings
		switch {
		case kind == '-' && strings.HasPrefix(string(text), "NOAUTH"):
			return nil, errNoAuth
		case kind == '-':
			return nil, fmt.Errorf("%s: %s", words[0], text)
		case kind == '*':
			pending += max(size, 0)
			continue
		case kind == '$' && size >= 0:
			if text, err = replyio.ReadBulk(c.in, size); err != nil {
				return nil, err
			}
		}
		values = append(values, string(text))
	}
	return values, nil
}

// running describes a server that is running.
type running struct {
	address     string
	password    string // with which it has admitted this process, or "" if it needs none
	info        map[string]string
	directives  map[string]string
	hasKeys     bool
	isProtected bool // it requires a password
	isLocked    bool // that password is unknown, and so are info, directives and hasKeys
}

// inspect describes the server at an address, or returns nil if none listens there. It tries the passwords in turn.
func inspect(address string, passwords ...string) (*running, error) {
	c, err := dial(address)
	if err != nil {
		return nil, nil
	}
	defer c.Close()
	r := &running{address: address, info: map[string]string{}, directives: map[string]string{}}
	_, err = c.call("PING")
	r.isProtected = errors.Is(err, errNoAuth)
	for _, password := range passwords {
		if r.isProtected && err != nil && password != "" {
			r.password = password
			_, err = c.call("AUTH", password)
		}
	}
	if err != nil && r.isProtected {
		r.password, r.isLocked = "", true
		return r, nil
	}
	info, err := c.call("INFO", "server", "keyspace")
	if err != nil {
		return nil, fmt.Errorf("the server at %s: %w", address, err)
	}
	for line := range strings.Lines(strings.Join(info, "")) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		r.info[name] = value
		r.hasKeys = r.hasKeys || strings.HasPrefix(value, "keys=")
	}
	pairs, err := c.call(append([]string{"CONFIG", "GET", "*"}, unlistedDirectives()...)...)
	if err != nil {
		return nil, fmt.Errorf("the server at %s: %w", address, err)
	}
	for i := 0; i+1 < len(pairs); i += 2 {
		r.directives[pairs[i]] = pairs[i+1]
	}
	if _, isLarder := r.directives["cluster-expect"]; !isLarder {
		return nil, fmt.Errorf("the server at %s is not Larder: stop it, or choose another --port", address)
	}
	return r, nil
}

// shutDown asks the server to stop, without waiting for its exit.
func (r *running) shutDown() error {
	c, err := dial(r.address)
	if err != nil {
		return err
	}
	defer c.Close()
	if r.isProtected {
		if _, err := c.call("AUTH", r.password); err != nil {
			return err
		}
	}
	if _, err := c.call("SHUTDOWN"); err != nil && strings.HasPrefix(err.Error(), "SHUTDOWN: ") {
		return err // any other error is the end of the connection
	}
	return nil
}
