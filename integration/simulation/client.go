package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/server/session"
)

// clientTimeout is how long the clients of a workload wait for a reply: longer than a failover, and shorter than many faults.
const clientTimeout = 3 * time.Second

// errNotSent marks the failure of a command that no server has received.
var errNotSent = errors.New("not sent")

// replyError is an error reply.
type replyError string

func (e replyError) Error() string { return string(e) }

// hasCode reports whether err is an error reply with one of the codes.
func hasCode(err error, codes ...string) bool {
	text, _ := errors.AsType[replyError](err)
	code, _, _ := strings.Cut(string(text), " ")
	return slices.Contains(codes, code)
}

// outcomeOf returns what the result of a command implies. It records an anomaly for an error that a correct server does
// not return to the workloads.
func (r *Run) outcomeOf(command []string, err error) history.Outcome {
	text, isReply := errors.AsType[replyError](err)
	switch {
	case err == nil:
		return history.OK
	case errors.Is(err, errNotSent), hasCode(err, "FEEDFULL"):
		return history.Failed
	case !isReply:
		return history.Unknown
	}
	outcome, unexpected := history.ClassifyError(string(text))
	// A damaged leader fails the reads that meet its damage if the other voters are damaged too, or unreachable.
	excused := string(text) == session.Unreadable && r.source.severalDamaged.Load()
	if unexpected && !excused {
		r.history.AddAnomaly("%.40q returned %q", command, text)
	}
	return outcome
}

// database is one database of a cluster, as a history.System.
type database struct {
	*Cluster
	number int
}

// Dial implements history.System.
func (d database) Dial(node int) (history.Conn, error) {
	conn, err := d.Cluster.Dial(node)
	if err != nil || d.number == 0 {
		return conn, err
	}
	replies, err := conn.Do(time.Second, []string{"SELECT", strconv.Itoa(d.number)})
	if err == nil && replies[0].IsError() {
		err = replyError(replies[0].Text)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// client is a client of one database. It follows redirects, turns to the next node after a failure, and keeps its
// connections. It is not safe for concurrent use.
type client struct {
	database
	conns   map[int]history.Conn
	node    int // receives the next command
	timeout time.Duration
}

func (c *Cluster) newClient(db int) *client {
	return &client{database: database{c, db}, conns: map[int]history.Conn{}, timeout: clientTimeout}
}

func (c *client) close() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	clear(c.conns)
}

// pipeline sends the commands once, and returns a reply and an error for each.
func (c *client) pipeline(commands ...[]string) ([]nodes.Reply, []error) {
	node, errs := c.node, make([]error, len(commands))
	replies, err := c.send(node, commands)
	for i := range commands {
		if i >= len(replies) {
			replies, errs[i] = append(replies, nodes.Reply{}), err
		} else if replies[i].IsError() {
			errs[i] = replyError(replies[i].Text)
		}
		if hasCode(errs[i], "MOVED") {
			c.node = max(c.NodeIndex(strings.Fields(replies[i].Text)[2]), 0)
		} else if errs[i] != nil && !hasCode(errs[i], "OOM", "FEEDFULL") {
			c.node = (node + 1) % len(c.Members)
		}
	}
	return replies, errs
}

func (c *client) send(node int, commands [][]string) ([]nodes.Reply, error) {
	if c.conns[node] == nil {
		conn, err := c.Dial(node)
		if err != nil {
			return nil, fmt.Errorf("%w: %v", errNotSent, err) // an error reply to SELECT is not the command's
		}
		c.conns[node] = conn
	}
	replies, err := c.conns[node].Do(c.timeout, commands...)
	if err != nil {
		_ = c.conns[node].Close()
		delete(c.conns, node)
	}
	return replies, err
}

// do sends a command, and repeats it for a while as long as it is redirected or the server asks for a retry.
func (c *client) do(args ...string) (nodes.Reply, error) {
	for deadline := time.Now().Add(c.timeout); ; {
		replies, errs := c.pipeline(args)
		if time.Now().After(deadline) || !hasCode(errs[0], "MOVED", "TRYAGAIN", "CLUSTERDOWN") {
			return replies[0], errs[0]
		}
		if !hasCode(errs[0], "MOVED") {
			time.Sleep(pollInterval)
		}
	}
}

// retry repeats an idempotent command until it succeeds.
func (c *client) retry(args ...string) (reply nodes.Reply, err error) {
	err = eventually(fmt.Sprintf("%.40q still fails", args), func() (err error) {
		reply, err = c.do(args...)
		return err
	})
	return reply, err
}

// keys returns the matching keys of all shards. Each node replies for the shards that it leads, so the listing is
// repeated if a leader has changed in between.
func (c *client) keys(pattern string) (keys map[string]bool, err error) {
	err = eventually("the keys cannot be listed", func() error {
		before, err := c.terms()
		if err != nil {
			return err
		}
		keys = map[string]bool{}
		for node := range c.Members {
			c.node = node
			replies, errs := c.pipeline([]string{"KEYS", pattern})
			if errs[0] != nil && !strings.Contains(errs[0].Error(), "this node is a replica") { // it leads no shard
				return errs[0]
			}
			for _, key := range replies[0].Elements {
				keys[key.Text] = true
			}
		}
		if after, err := c.terms(); err != nil || slices.Contains(before, 0) || !slices.Equal(before, after) {
			return errors.Join(errors.New("the leaders keep changing"), err)
		}
		return nil
	})
	return keys, err
}

// terms returns the Raft term of each group, or 0 for a group without a leader.
func (c *Cluster) terms() ([]uint64, error) { return c.Members[0].terms() }

// terms is Cluster.terms as the node sees them. It omits a new, empty shard whose only voter does not answer, because no
// other node can take that over.
func (n *Node) terms() (terms []uint64, err error) {
	status, err := n.status()
	for _, g := range status.Groups {
		if g.Term > 0 || !isNewShard(g) {
			terms = append(terms, g.Term)
		}
	}
	return terms, err
}

// isNewShard reports whether a group is an empty shard in which only its first replica votes.
func isNewShard(g status.GroupReport) bool {
	return g.Group != metadata.MetaGroup && g.Voters <= 1 && len(g.Slots) == 0
}

// dump returns the DUMP payloads of the matching keys that have no TTL.
func (c *client) dump(pattern string) (map[string]string, error) {
	keys, err := c.keys(pattern)
	if err != nil {
		return nil, err
	}
	payloads := map[string]string{}
	for key := range keys {
		ttl, err := c.retry("PTTL", key)
		if err == nil && ttl.Text == "-1" {
			var payload nodes.Reply
			payload, err = c.retry("DUMP", key)
			payloads[key] = payload.Text
		}
		if err != nil {
			return nil, err
		}
	}
	return payloads, nil
}

// compareDump returns an error unless the matching keys of a database have the given result of dump.
func (d database) compareDump(pattern string, want map[string]string) error {
	c := d.newClient(d.number)
	defer c.close()
	got, err := c.dump(pattern)
	if err != nil {
		return err
	}
	for key := range want {
		if got[key] != want[key] {
			return fmt.Errorf("%s is %.60q, want %.60q", key, got[key], want[key])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("%d keys match %s, want %d", len(got), pattern, len(want))
	}
	return nil
}

// byName returns the elements of an array of alternating names and values.
func byName(r nodes.Reply) map[string]nodes.Reply {
	m := map[string]nodes.Reply{}
	for i := 0; i+1 < len(r.Elements); i += 2 {
		m[r.Elements[i].Text] = r.Elements[i+1]
	}
	return m
}

// every calls step at the given interval until stop is closed.
func every(interval time.Duration, stop <-chan struct{}, step func()) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(interval):
			step()
		}
	}
}
