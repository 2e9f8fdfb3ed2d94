package simulation

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

const (
	forwardingDB       = 4
	forwardingInterval = 300 * time.Millisecond
	forwardingPipeline = 4

	pushedTokens, movedTokens, countedValues = "forwarding:pushed", "forwarding:moved", "forwarding:counted"
)

// forwarding has four clients on every node: one that pipelines pushes of unique tokens, one that blocks to move them, one that
// reads values before it deletes them, and one that counts with WATCH.
// Whatever happens to the links between the nodes, no write may run twice, an acknowledged one
// has run, a rejected one has not, and the blocked client gets no error for a change of leader.
type forwarding struct {
	owner     *Run
	producers []*tokenProducer
	moved     [][]string // by node: the tokens that its blocked client has received
	counts    [][]string // by node: the values that its committed transactions have appended
	dump      map[string]string
}

// tokenProducer pushes the tokens "node:0", "node:1" and so on.
type tokenProducer struct {
	node     int
	outcomes []history.Outcome
}

func (p *tokenProducer) token(i int) string { return fmt.Sprint(p.node, ":", i) }

func newForwarding(r *Run) workload { return &forwarding{owner: r} }

func (f *forwarding) setup() error {
	n := len(f.owner.source.Members)
	f.moved, f.counts = make([][]string, n), make([][]string, n)
	for node := range n {
		f.producers = append(f.producers, &tokenProducer{node: node})
	}
	return f.owner.protect(forwardingDB)
}

func (f *forwarding) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for node := range f.producers {
		for _, step := range []func(*client, int){f.push, f.move, f.drain, f.count} {
			clients.Go(func() {
				c := f.owner.source.newClient(forwardingDB)
				defer c.close()
				every(forwardingInterval, stop, func() {
					c.node = node
					step(c, node)
				})
			})
		}
	}
	clients.Wait()
}

// pipeline sends writes. It records an anomaly if an outcome is unknown although only another node or a link has failed.
func (f *forwarding) pipeline(c *client, commands ...[]string) ([]nodes.Reply, []error) {
	node, failed := c.node, f.owner.soleFailure.Load()
	_, reused := c.conns[node] // an earlier fault may have closed such a connection
	replies, errs := c.pipeline(commands...)
	if !f.survives(node, failed) {
		return replies, errs
	}
	for i, err := range errs {
		if hasCode(err, "INDETERMINATE") || !reused && errors.Is(err, io.EOF) {
			f.owner.history.AddAnomaly("%q through node %d has an unknown outcome while only %s fails: %v", commands[i], node+1, failed.name, err)
		}
	}
	return replies, errs
}

// survives reports whether failed, which may be nil, is still the only failure, and spares the node.
func (f *forwarding) survives(node int, failed *soleFailure) bool {
	return failed != nil && failed.node != f.owner.source.Members[node] && f.owner.soleFailure.Load() == failed
}

func (f *forwarding) push(c *client, node int) {
	p := f.producers[node]
	var commands [][]string
	for i := range forwardingPipeline {
		commands = append(commands, []string{"RPUSH", pushedTokens, p.token(len(p.outcomes) + i)})
	}
	_, errs := f.pipeline(c, commands...)
	for i, err := range errs {
		p.outcomes = append(p.outcomes, f.owner.outcomeOf(commands[i], err))
	}
}

// move takes more tokens than a producer pushes, so that it usually blocks.
func (f *forwarding) move(c *client, node int) {
	command := []string{"BLMOVE", pushedTokens, movedTokens, "LEFT", "RIGHT", "1"}
	for range 2 * forwardingPipeline {
		replies, errs := f.pipeline(c, command)
		if hasCode(errs[0], "UNBLOCKED", "INDETERMINATE") {
			f.owner.history.AddAnomaly("a blocked client of node %d got %q", node+1, errs[0])
		}
		if f.owner.outcomeOf(command, errs[0]) != history.OK || replies[0].Nil {
			return
		}
		f.moved[node] = append(f.moved[node], replies[0].Text)
	}
}

// drain deletes a value behind reads that a witness gets from the client's node, from a tag, or not at all. The failure of another node
// must not lose their replies.
func (f *forwarding) drain(c *client, node int) {
	failed, key := f.owner.soleFailure.Load(), fmt.Sprint("drained:", node)
	commands := [][]string{
		{"XADD", key, "MAXLEN", "1", "*", "field", "value"},
		{"XRANGE", key, "-", "+"}, {"XREAD", "BLOCK", "1", "STREAMS", key, "0"},
		{"XADD", key, "MAXLEN", "1", "*", "field", "value"},
		{"XRANGE", key, "-", "+"}, {"DUMP", key},
		{"DEL", key},
	}
	_, errs := f.pipeline(c, commands...)
	if !f.survives(node, failed) || errs[0] != nil || errs[len(errs)-1] != nil {
		return
	}
	for i, err := range errs {
		if hasCode(err, "CLUSTERDOWN") {
			f.owner.history.AddAnomaly("%q through node %d is overtaken while only %s fails: %v", commands[i], node+1, failed.name, err)
		}
	}
}

// count appends the length of a list to it, unless the list has changed since it was watched.
func (f *forwarding) count(c *client, node int) {
	replies, errs := c.pipeline([]string{"UNWATCH"}, []string{"WATCH", countedValues}, []string{"LLEN", countedValues})
	if errs[1] != nil || errs[2] != nil || c.node != node {
		return
	}
	time.Sleep(forwardingInterval / 4)
	length := replies[2].Text
	replies, errs = f.pipeline(c, []string{"MULTI"}, []string{"RPUSH", countedValues, length}, []string{"EXEC"})
	if errs[2] == nil && len(replies[2].Elements) == 1 && !replies[2].Elements[0].IsError() {
		f.counts[node] = append(f.counts[node], length)
	}
}

func (f *forwarding) verify() error {
	c := f.owner.source.newClient(forwardingDB)
	defer c.close()
	lists := map[string][]string{}
	for _, key := range []string{pushedTokens, movedTokens, countedValues} {
		reply, err := c.retry("LRANGE", key, "0", "-1")
		if err != nil {
			return err
		}
		for _, e := range reply.Elements {
			lists[key] = append(lists[key], e.Text)
		}
	}
	if err := f.verifyPushes(append(lists[movedTokens], lists[pushedTokens]...)); err != nil {
		return err
	}
	for i, value := range lists[countedValues] {
		if value != strconv.Itoa(i) {
			return fmt.Errorf("element %d of %s is %s: a transaction ran twice, or despite a change of its watched key", i, countedValues, value)
		}
	}
	if err := verifyReceived(movedTokens, lists[movedTokens], f.moved); err != nil {
		return err
	}
	if err := verifyReceived(countedValues, lists[countedValues], f.counts); err != nil {
		return err
	}
	var err error
	f.dump, err = c.dump("forwarding:*")
	return err
}

// verifyPushes checks the tokens, given in the order in which they were pushed, against the outcomes of their pushes.
func (f *forwarding) verifyPushes(tokens []string) error {
	positions := map[string]int{}
	for i, token := range tokens {
		if _, repeated := positions[token]; repeated {
			return fmt.Errorf("the token %s was pushed twice", token)
		}
		positions[token] = i
	}
	for _, p := range f.producers {
		last := -1
		for i, outcome := range p.outcomes {
			position, present := positions[p.token(i)]
			switch {
			case outcome == history.Unknown:
			case present != (outcome == history.OK):
				return fmt.Errorf("the push of the token %s has the outcome %q, but its presence is %t", p.token(i), outcome, present)
			case present && position < last:
				return fmt.Errorf("the token %s has overtaken an earlier one", p.token(i))
			case present:
				last = position
			}
		}
	}
	return nil
}

// verifyReceived checks that each value that a client has seen added to a list is in it, and was seen by no other client.
func verifyReceived(key string, list []string, byNode [][]string) error {
	unclaimed := map[string]bool{}
	for _, value := range list {
		unclaimed[value] = true
	}
	for node, values := range byNode {
		for _, value := range values {
			if !unclaimed[value] {
				return fmt.Errorf("the client of node %d added %s to %s, where it is missing or belongs to another client", node+1, value, key)
			}
			delete(unclaimed, value)
		}
	}
	return nil
}

// checkLiveness checks that every node forwards.
func (f *forwarding) checkLiveness() error {
	c := f.owner.source.newClient(forwardingDB)
	defer c.close()
	for node := range f.producers {
		if err := eventually(fmt.Sprintf("node %d does not forward", node+1), func() error {
			c.node = node
			_, errs := c.pipeline([]string{"LLEN", pushedTokens})
			return errs[0]
		}); err != nil {
			return err
		}
	}
	return nil
}

func (f *forwarding) verifyCopy(c *Cluster) error {
	return database{c, forwardingDB}.compareDump("forwarding:*", f.dump)
}
