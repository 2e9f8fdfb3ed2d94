package lardertest

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

// Do runs a command on the leader of its key, and returns its reply as [Server.Do] does. It waits for an election. Each
// node has its own connection, so use a client for SELECT and MULTI in a cluster.
func (c *Cluster) Do(args ...any) any {
	c.t.Helper()
	c.checkOpen("Do")
	words, err := formatArgs(args)
	c.check(err)
	reply, err := c.do(words)
	if err != nil {
		c.check(fmt.Errorf("Do(%.100q): %w", words, err))
	}
	return reply
}

// do retries a command as long as the nodes refuse it without running it.
func (c *Cluster) do(words []string) (reply any, err error) {
	var redirected *Node
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		n := redirected
		if redirected = nil; n == nil {
			if n, err = c.awaitLeader(words[min(1, len(words)-1)]); err != nil { // a guess of the key
				return nil, err
			}
		}
		reply, err = n.process.Load().client.do(n, words)
		refusal, ok := errors.AsType[errorReply](err)
		if !ok || time.Now().After(deadline) {
			return reply, err
		}
		switch fields := strings.Fields(string(refusal)); {
		case len(fields) == 3 && fields[0] == "MOVED":
			if to, _ := c.findPort(fields[2]); to != nil && to.running() != nil && !to.isolated.Load() {
				redirected = to
			}
		case len(c.nodes) > 1 && len(fields) > 0 && (fields[0] == "CLUSTERDOWN" || fields[0] == "TRYAGAIN"):
		default:
			return nil, err
		}
	}
}

func formatArgs(args []any) ([]string, error) {
	if len(args) == 0 {
		return nil, errors.New("no command was passed to Do")
	}
	words := make([]string, len(args))
	for i, arg := range args {
		switch v := reflect.ValueOf(arg); {
		case v.Kind() == reflect.String:
			words[i] = v.String()
		case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
			words[i] = string(v.Bytes())
		case v.Kind() == reflect.Bool:
			words[i] = map[bool]string{false: "0", true: "1"}[v.Bool()]
		case v.CanInt() && v.Type() != reflect.TypeFor[time.Duration](): // commands differ in their unit of time
			words[i] = strconv.FormatInt(v.Int(), 10)
		case v.CanUint():
			words[i] = strconv.FormatUint(v.Uint(), 10)
		case v.CanFloat():
			words[i] = strconv.FormatFloat(v.Float(), 'f', -1, v.Type().Bits())
		default:
			return nil, fmt.Errorf("argument %d of Do is a %T: pass a string, a byte slice, a number or a boolean", i, arg)
		}
	}
	return words, nil
}

// errorReply is an error that the server has sent.
type errorReply string

func (e errorReply) Error() string { return string(e) }

// client is the connection of Do to one process.
type client struct {
	turn chan struct{} // has an element while a goroutine uses the connection
	conn net.Conn      // nil before the first command and after a failure
	in   *bufio.Reader
}

func (c *client) do(n *Node, words []string) (reply any, err error) {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	if c.conn == nil {
		if c.conn, err = net.DialTimeout("tcp", n.Addr(), timeout); err != nil {
			return nil, err
		}
		if c.in = bufio.NewReader(c.conn); n.cluster.password != "" {
			_, _ = c.exchange([]string{"AUTH", n.cluster.password}) // the command reports a failure
		}
	}
	reply, err = c.exchange(words)
	if _, refused := errors.AsType[errorReply](err); err != nil && !refused {
		_ = c.conn.Close() // it has failed
		c.conn = nil
	}
	return reply, err
}

func (c *client) close() {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	if c.conn != nil {
		_ = c.conn.Close() // the server is gone
		c.conn = nil
	}
}

func (c *client) exchange(words []string) (any, error) {
	request := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
	}
	if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	if _, err := c.conn.Write(request); err != nil {
		return nil, err
	}
	return c.readReply()
}

// maxLineBytes limits a simple string or an error.
const maxLineBytes = 1 << 20

// readReply reads a whole reply. If an array contains errors, it returns the first.
func (c *client) readReply() (any, error) {
	kind, text, err := replyio.ReadHeader(c.in, maxLineBytes)
	switch {
	case err != nil:
		return nil, err
	case kind == '+':
		return string(text), nil
	case kind == '-':
		return nil, errorReply(text)
	}
	n, err := strconv.ParseInt(string(text), 10, 64)
	switch {
	case err != nil || !strings.ContainsRune(":$*", rune(kind)):
		return nil, fmt.Errorf("a reply of type %q is not RESP2", kind)
	case kind == ':':
		return n, nil
	case n < 0:
		return nil, nil
	case kind == '$':
		body, err := replyio.ReadBulk(c.in, int(n))
		return string(body), err
	}
	elements, first := []any{}, error(nil)
	for range n {
		element, err := c.readReply()
		if refusal, ok := errors.AsType[errorReply](err); ok && first == nil {
			first = errorReply(fmt.Sprintf("element %d of the reply: %s", len(elements), refusal)) // not a reason for a retry
		} else if err != nil && !ok {
			return nil, err
		}
		elements = append(elements, element)
	}
	return elements, first
}
