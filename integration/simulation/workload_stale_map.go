package simulation

import (
	"fmt"
	"sync"
)

// staleMapKeys are in slots that two, three or four shards separate.
var staleMapKeys = []string{"stale-map:{a}", "stale-map:{b}", "stale-map:{c}"}

// staleMap has a client on every node in cluster mode that never follows a redirection. Its pipelines push tokens to lists in
// several shards, so its node runs some commands, redirects others, and may close the connection. Each list
// must meet the rules of the forwarding workload.
type staleMap struct {
	owner *Run
	lists []forwarding // one for each of staleMapKeys
	dump  map[string]string
}

func newStaleMap(r *Run) workload { return &staleMap{owner: r} }

func (s *staleMap) setup() error {
	s.lists = make([]forwarding, len(staleMapKeys))
	for i := range s.lists {
		for node := range len(s.owner.source.Members) {
			s.lists[i].producers = append(s.lists[i].producers, &tokenProducer{node: node})
		}
	}
	return nil
}

func (s *staleMap) run(stop <-chan struct{}) {
	var clients sync.WaitGroup
	for node := range s.lists[0].producers {
		clients.Go(func() {
			c := s.owner.source.newClient(0)
			defer c.close()
			every(forwardingInterval, stop, func() {
				c.node = node
				s.push(c, node)
			})
		})
	}
	clients.Wait()
}

// push sends one pipeline, which pushes to each list in turn.
func (s *staleMap) push(c *client, node int) {
	var commands [][]string
	var producers []*tokenProducer // of each command
	for round := range forwardingPipeline {
		for i, key := range staleMapKeys {
			p := s.lists[i].producers[node]
			commands = append(commands, []string{"RPUSH", key, p.token(len(p.outcomes) + round)})
			producers = append(producers, p)
		}
	}
	_, errs := c.pipeline(commands...)
	for i, p := range producers {
		p.outcomes = append(p.outcomes, s.owner.outcomeOf(commands[i], errs[i]))
	}
}

func (s *staleMap) verify() (err error) {
	c := s.owner.source.newClient(0)
	defer c.close()
	for i, key := range staleMapKeys {
		reply, err := c.retry("LRANGE", key, "0", "-1")
		if err != nil {
			return err
		}
		var tokens []string
		for _, e := range reply.Elements {
			tokens = append(tokens, e.Text)
		}
		if err := s.lists[i].verifyPushes(tokens); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	s.dump, err = c.dump("stale-map:*")
	return err
}

// checkLiveness checks that a client which follows redirections reaches all lists.
func (s *staleMap) checkLiveness() error {
	c := s.owner.source.newClient(0)
	defer c.close()
	for _, key := range staleMapKeys {
		if _, err := c.retry("LLEN", key); err != nil {
			return err
		}
	}
	return nil
}

func (s *staleMap) verifyCopy(c *Cluster) error {
	return database{c, 0}.compareDump("stale-map:*", s.dump)
}
