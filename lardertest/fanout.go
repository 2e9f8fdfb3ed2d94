package lardertest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// dispatch sends a command to the nodes that it concerns, and combines their replies.
func (c *Cluster) dispatch(words []string) (any, error) {
	if len(c.nodes) == 1 {
		return c.do(words)
	}
	name := strings.ToUpper(words[0])
	if len(words) > 1 && slices.Contains([]string{"ACL", "CONFIG", "FUNCTION", "SCRIPT"}, name) {
		name += " " + strings.ToUpper(words[1])
	}
	switch name {
	case "ACL SETUSER", "ACL DELUSER", "ACL LOAD":
		return c.changeUsers(words)
	case "CONFIG SET", "CONFIG RESETSTAT", "SCRIPT LOAD", "SCRIPT FLUSH":
		replies, err := doOnEach(c.reachableNodes(), words)
		if err != nil {
			return nil, err
		}
		return replies[0], nil
	case "FLUSHALL", "FLUSHDB", "FUNCTION FLUSH":
		return c.doOnLeaders(words, true, firstReply)
	case "FUNCTION LOAD", "FUNCTION DELETE", "FUNCTION RESTORE":
		return c.doOnLeaders(words, false, firstReply)
	case "DBSIZE":
		return c.doOnLeaders(words, true, sumReplies)
	case "KEYS":
		return c.doOnLeaders(words, true, joinReplies)
	case "RANDOMKEY":
		return c.doOnLeaders(words, true, randomReply)
	case "SCAN":
		return c.scan(words)
	}
	return c.do(words)
}

func (c *Cluster) reachableNodes() []*Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *Node) bool { return !n.isReachable() })
}

// doOnEach returns at least one reply, or an error.
func doOnEach(nodes []*Node, words []string) (replies []any, err error) {
	if len(nodes) == 0 {
		return nil, errors.New("all nodes are down or isolated: call Restart or Heal first")
	}
	for _, n := range nodes {
		reply, err := n.do(words)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n, err)
		}
		replies = append(replies, reply)
	}
	return replies, nil
}

// doOnLeaders runs a command on each node that leads a shard.
func (c *Cluster) doOnLeaders(words []string, repeatable bool, combine func(replies []any) any) (reply any, err error) {
	err = c.withLeaders(repeatable, func(leaders []*Node) error {
		replies, err := doOnEach(leaders, words)
		if err == nil {
			reply = combine(replies)
		}
		return err
	})
	return reply, err
}

// scan completes an iteration on each leader, because a cursor is valid on one node only.
func (c *Cluster) scan(words []string) (reply any, err error) {
	if len(words) < 2 || words[1] != "0" {
		return c.do(words)
	}
	err = c.withLeaders(true, func(leaders []*Node) error {
		var batches []any
		for _, n := range leaders {
			for step, done := slices.Clone(words), false; !done; done = step[1] == "0" {
				page, err := n.do(step)
				if err != nil {
					return fmt.Errorf("%s: %w", n, err)
				}
				pair, ok := page.([]any)
				if !ok { // it was queued in a transaction
					reply = page
					return nil
				}
				step[1], batches = pair[0].(string), append(batches, pair[1])
			}
		}
		reply = []any{"0", joinReplies(batches)}
		return nil
	})
	return reply, err
}

// withLeaders waits until all shards have leaders, and calls visit with those nodes. If a leader changes concurrently, visit
// may have missed a shard, so it is called again if it is repeatable.
func (c *Cluster) withLeaders(repeatable bool, visit func(leaders []*Node) error) (err error) {
	if !slices.ContainsFunc(c.nodes, func(n *Node) bool { return n.running() != nil }) {
		return errNotRunning
	}
	gaveUp := c.poll(timeout, func() error {
		before, complete := c.leadersByShard()
		if !complete {
			return errors.New("a shard has no leader: a majority of its nodes must be running and not isolated")
		}
		leaders := slices.SortedFunc(maps.Values(before), func(a, b *Node) int { return a.index - b.index })
		forwards := !leaders[0].process.Load().Server.InClusterMode() // one node then covers all shards, and follows new leaders
		if leaders = slices.Compact(leaders); forwards {
			leaders = leaders[:1]
		}
		err = visit(leaders)
		after, _ := c.leadersByShard()
		if moved := !forwards && len(before) > 1 && !maps.Equal(before, after); moved || isTemporary(err) {
			if err = cmp.Or(err, errors.New("a leader has changed while the command ran")); repeatable {
				return err
			}
		}
		return nil
	})
	return cmp.Or(gaveUp, err)
}

// leadersByShard returns the reachable leaders, and reports whether every shard has one.
func (c *Cluster) leadersByShard() (leaders map[uint32]*Node, complete bool) {
	leaders, shards := map[uint32]*Node{}, 1
	for _, n := range c.reachableNodes() {
		led, total := n.process.Load().Server.LedShards()
		shards = max(shards, total)
		for _, id := range led {
			leaders[id] = n
		}
	}
	return leaders, len(leaders) == shards
}

func firstReply(replies []any) any { return replies[0] }

func sumReplies(replies []any) any {
	var sum int64
	for _, reply := range replies {
		n, ok := reply.(int64)
		if !ok { // it was queued in a transaction
			return reply
		}
		sum += n
	}
	return sum
}

func joinReplies(replies []any) any {
	joined := []any{}
	for _, reply := range replies {
		list, ok := reply.([]any)
		if !ok { // it was queued in a transaction
			return reply
		}
		joined = append(joined, list...)
	}
	return joined
}

func randomReply(replies []any) any {
	if replies = slices.DeleteFunc(replies, func(reply any) bool { return reply == nil }); len(replies) == 0 {
		return nil
	}
	return replies[rand.IntN(len(replies))]
}
