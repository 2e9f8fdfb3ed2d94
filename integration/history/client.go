package history

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// System is the set of nodes under test, as clients see it.
type System interface {
	// NodeCount returns the number of nodes.
	NodeCount() int
	// Dial connects to a node. If it fails, nothing has been sent.
	Dial(node int) (Conn, error)
	// NodeIndex returns the index of the node with the given client address, or -1.
	NodeIndex(addr string) int
}

// Conn is a connection to a node. Do sends the commands once, without retries, and returns the replies that arrived. After an
// error, commands without a reply may have been executed, or may be executed later.
type Conn interface {
	Do(timeout time.Duration, commands ...[]string) ([]nodes.Reply, error)
	Close() error
}

// rejectionCodes are the error codes that guarantee that the command has not been and will not be executed.
var rejectionCodes = []string{"MOVED", "ASK", "CLUSTERDOWN", "TRYAGAIN", "READONLY", "LOADING", "OOM", "MISCONF", "MASTERDOWN", "BUSY",
	"EXECABORT", "NOREPLICAS", "UNBLOCKED"}

// noScript is the error code for an unknown script digest. The script has not run.
const noScript = "NOSCRIPT"

// shuttingDownReply is the error of a server that is shutting down. The command has not been executed.
const shuttingDownReply = "ERR the server is shutting down"

// ClassifyError returns the outcome that an error reply implies, and whether a correct system never sends that error.
func ClassifyError(text string) (outcome Outcome, unexpected bool) {
	word, _, _ := strings.Cut(text, " ")
	switch {
	case word == "INDETERMINATE":
		return Unknown, false
	case slices.Contains(rejectionCodes, word), text == shuttingDownReply:
		return Failed, false
	}
	return Unknown, true
}

// client executes operations and records them. It is used by one goroutine.
type client struct {
	id      int
	system  System
	history *History
	timeout time.Duration

	node          int // the node that conn is or will be connected to
	conn          Conn
	redirects     map[string]int      // by key, the node named in the last MOVED
	lastDelivered map[string][]string // by stream, the ID and value of the last entry delivered
	connCount     int                 // with commandCount, makes ECHO tokens unique
	commandCount  int

	// State for the operations in cache_operations.go.
	workload       *Workload
	rng            *rand.Rand
	followUp       func() *Op    // returns the next operation, if the last one determines it
	heldLeases     []*Op         // the fetches whose leases end with the connection
	disconnectedAt time.Duration // when the last connection ended
}

// result is the result of one attempt at an operation.
type result struct {
	out     []string
	outcome Outcome
	err     string
}

func failed(err string) result       { return result{outcome: Failed, err: err} }
func unknown(err string) result      { return result{outcome: Unknown, err: err} }
func succeeded(out ...string) result { return result{outcome: OK, out: out} }

// run executes o and adds it to the history.
func (c *client) run(o *Op) {
	if node, ok := c.redirects[o.Key]; ok && node != c.node {
		c.disconnect()
		c.node = node
	}
	o.Client, o.Node, o.Call = c.id, c.node, c.history.Now()
	r := c.attempt(o)
	o.Return, o.Outcome, o.Error = c.history.Now(), r.outcome, r.err
	if r.outcome == OK {
		o.Out = r.out
	}
	c.history.Add(o)
}

// attempt connects if necessary and executes o once.
func (c *client) attempt(o *Op) result {
	if c.conn == nil {
		conn, err := c.system.Dial(c.node)
		if err != nil {
			return failed("no connection: " + err.Error())
		}
		c.conn = conn
		c.connCount++
	}
	r := operations[o.Name](c, o)
	o.unanswered = strings.HasSuffix(r.err, os.ErrDeadlineExceeded.Error())
	if o.unanswered && c.history.isResponsive(c.node) {
		o.Sessions = c.history.describeSessions(c.system, c.conn)
	}
	if r.outcome == Unknown || r.outcome == Failed && strings.HasPrefix(r.err, "connection") {
		c.disconnect() // a late reply must not be mistaken for the next command's
	}
	return r
}

// disconnect closes the connection, which ends its leases. The next operation reconnects.
func (c *client) disconnect() {
	c.disconnectedAt = c.history.Now()
	for _, o := range c.heldLeases {
		o.Disconnected = c.disconnectedAt
	}
	c.heldLeases = nil
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// close releases the client's connection.
func (c *client) close() { c.disconnect() }

// handleError converts an error reply into a result. It remembers MOVED redirects and records unexpected errors as anomalies.
func (c *client) handleError(o *Op, text string) result {
	if word, _, _ := strings.Cut(text, " "); word == noScript || word == noGroup || word == busyGroup {
		return failed(text)
	}
	outcome, unexpected := ClassifyError(text)
	if unexpected {
		c.history.AddAnomaly("%s %s %v on %s returned %q", o.Name, o.Key, o.In, nodeName(o.Node), text)
	}
	if words := strings.Fields(text); len(words) == 3 && words[0] == "MOVED" {
		if node := c.system.NodeIndex(words[2]); node >= 0 {
			c.redirects[o.Key] = node
		} else {
			c.history.AddAnomaly("%s redirects to the unknown address %s", nodeName(o.Node), words[2])
		}
	} else {
		delete(c.redirects, o.Key)
	}
	return result{outcome: outcome, err: text}
}

func nodeName(node int) string { return "n" + strconv.Itoa(node+1) }

// send sends one command. Every fourth command is pipelined between two ECHOs, which exposes mismatched replies.
func (c *client) send(o *Op, args ...string) result {
	commands, at := [][]string{args}, 0
	c.commandCount++
	token := fmt.Sprintf("c%d.%d.%d", c.id, c.connCount, c.commandCount)
	if c.commandCount%4 == 0 {
		commands, at = [][]string{{"ECHO", token + "a"}, args, {"ECHO", token + "b"}}, 1
	}
	replies, err := c.conn.Do(c.timeout, commands...)
	for i, suffix := range []string{"a", "", "b"} {
		if at == 1 && i != 1 && i < len(replies) && replies[i].Text != token+suffix && !replies[i].IsError() {
			c.history.AddAnomaly("%s answered ECHO %s with %q", nodeName(o.Node), token+suffix, replies[i].Text)
		}
	}
	if len(replies) <= at {
		return unknown(fmt.Sprint("connection: ", err))
	}
	if replies[at].IsError() {
		return c.handleError(o, replies[at].Text)
	}
	if err != nil {
		c.disconnect()
	}
	return succeeded(flatten(replies[at])...)
}

// flatten returns the strings in a reply, including those in nested arrays. A nil reply becomes Missing.
func flatten(r nodes.Reply) []string {
	if r.Kind == '*' && !r.Nil {
		out := make([]string, 0, len(r.Elements))
		for _, e := range r.Elements {
			out = append(out, flatten(e)...)
		}
		return out
	}
	if r.Nil {
		return []string{Missing}
	}
	return []string{r.Text}
}

// prepare sends a preliminary command that changes no data, such as WATCH, GET or MULTI. On any error the operation has certainly
// failed, and prepare returns a non-nil result.
func (c *client) prepare(o *Op, args ...string) (nodes.Reply, *result) {
	replies, err := c.conn.Do(c.timeout, args)
	if err != nil {
		r := failed(fmt.Sprint("connection: ", err))
		return nodes.Reply{}, &r
	}
	if replies[0].IsError() {
		r := c.handleError(o, replies[0].Text)
		c.disconnect() // discards any MULTI or WATCH
		r.outcome = Failed
		return nodes.Reply{}, &r
	}
	return replies[0], nil
}

// watchFailed is the error of a transaction that was aborted by WATCH.
const watchFailed = "a watched key has changed"

// transaction sends MULTI, the commands and EXEC. The result contains the flattened replies of all commands.
func (c *client) transaction(o *Op, commands ...[]string) result {
	if _, r := c.prepare(o, "MULTI"); r != nil {
		return *r
	}
	for _, args := range commands {
		reply, r := c.prepare(o, args...)
		if r != nil {
			return *r
		}
		if reply.Text != "QUEUED" {
			c.history.AddAnomaly("%s executed %v inside MULTI: %v", nodeName(o.Node), args, flatten(reply))
			return unknown("a command inside MULTI was executed")
		}
	}
	replies, err := c.conn.Do(c.timeout, []string{"EXEC"})
	switch {
	case err != nil:
		return unknown(fmt.Sprint("connection: ", err))
	case replies[0].IsError():
		r := c.handleError(o, replies[0].Text)
		c.disconnect()
		return r
	case replies[0].Nil:
		return failed(watchFailed)
	case len(replies[0].Elements) != len(commands):
		c.history.AddAnomaly("EXEC of %d commands has %d replies", len(commands), len(replies[0].Elements))
		return unknown("EXEC with a wrong number of replies")
	}
	for _, e := range replies[0].Elements {
		if e.IsError() {
			c.history.AddAnomaly("a command in the transaction returned %q", e.Text)
			return unknown("a command in the transaction failed")
		}
	}
	return succeeded(flatten(replies[0])...)
}
