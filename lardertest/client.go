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

// Do runs a command on the leader of its key, and returns its reply as [Server.Do] does. It waits for an election.
//
// DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHDB, FLUSHALL and the FUNCTION commands that write cover all shards; SCAN returns all
// keys at once. CONFIG SET, CONFIG RESETSTAT, SCRIPT LOAD and SCRIPT FLUSH run on all nodes that are neither down nor
// isolated. A change of ACL users returns when the other nodes have it.
// Other commands without keys run on one node, which [Node.Do] lets you choose.
//
// Each node has its own connection, so use a client for SELECT and MULTI in a cluster.
func (c *Cluster) Do(args ...any) any {
	c.t.Helper()
	c.checkOpen("Do")
	return c.checkReply(c.Try(args...))
}

// Try is like Do, but returns an error instead of failing the test. It wraps an error reply of the server.
func (c *Cluster) Try(args ...any) (any, error) { return runCommand(args, c.dispatch) }

// Do runs a command on this node, and returns its reply as [Server.Do] does. It follows no redirection.
func (n *Node) Do(args ...any) any {
	n.cluster.t.Helper()
	n.cluster.checkOpen("Do")
	return n.cluster.checkReply(n.Try(args...))
}

// Try is like Do, but returns an error instead of failing the test.
func (n *Node) Try(args ...any) (any, error) { return runCommand(args, n.do) }

// runCommand formats the arguments for send, and adds them to its error.
func runCommand(args []any, send func(words []string) (any, error)) (any, error) {
	words, err := formatArgs(args)
	if err != nil {
		return nil, err
	}
	reply, err := send(words)
	if err != nil {
		return nil, fmt.Errorf("Do(%.100q): %w", words, err)
	}
	return reply, nil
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
		reply, err = n.do(words)
		refusal, ok := errors.AsType[errorReply](err)
		if !ok || time.Now().After(deadline) {
			return reply, err
		}
		switch fields := strings.Fields(string(refusal)); {
		case len(fields) == 3 && fields[0] == "MOVED":
			if to, _ := c.findPort(fields[2]); to != nil && to.isReachable() {
				redirected = to
			}
		case len(c.nodes) > 1 && isTemporary(err):
		default:
			return nil, err
		}
	}
}

// isTemporary reports whether a node has refused a command because leadership or slots are moving.
func isTemporary(err error) bool {
	refusal, _ := errors.AsType[errorReply](err)
	code, _, _ := strings.Cut(string(refusal), " ")
	return code == "CLUSTERDOWN" || code == "TRYAGAIN"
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

// client is the connection of Do to one process. It is in-process, so it needs no login, and gets no injected errors.
type client struct {
	turn chan struct{} // has an element while a goroutine uses the connection
	conn net.Conn      // nil before the first command and after a failure
	in   *bufio.Reader
}

// do sends a command to the node once.
func (n *Node) do(words []string) (reply any, err error) {
	p := n.running()
	if p == nil {
		return nil, fmt.Errorf("%s is not running: call Restart first", n)
	}
	c := &p.client
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	if c.conn == nil {
		raw, err := p.Server.Dial()
		if err != nil {
			return nil, err
		}
		tracked := &conn{raw, p.network} // a kill closes it
		if err := p.network.track(tracked, nil); err != nil {
			return nil, err
		}
		c.conn, c.in = tracked, bufio.NewReader(tracked)
	}
	reply, err = c.exchange(words)
	if _, refused := errors.AsType[errorReply](err); err != nil && !refused {
		_ = c.conn.Close() // it has failed
		c.conn = nil
	}
	return reply, err
}

func (c *client) exchange(words []string) (any, error) {
	if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	if _, err := c.conn.Write(replyio.AppendCommand(nil, words...)); err != nil {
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
