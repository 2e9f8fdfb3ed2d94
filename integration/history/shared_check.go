package history

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// The rules of the shared connections, as a Tally and the violations name them.
const (
	orderRule        = "shared connections' order"
	errorsRule       = "shared connections' errors"
	answersRule      = "shared connections' answers"
	waitRule         = "WAIT"
	messageOrderRule = "message order"
	deliveryRule     = "message delivery"
	arrivalRule      = "requests before a message"
)

// maxViolationsPerRule limits the violations that are reported.
const maxViolationsPerRule = 3

// sharedCheck is one check of the records of SharedConnections.
type sharedCheck struct {
	requests      []*request // those of each connection in the order in which they were sent
	subscriptions []*subscription
	timeline      timeline
	shards        []timeline // timeline.byShard

	nodeCount   int
	clusterMode bool
	maxSilence  time.Duration // of a healthy cluster toward a waiting client

	tally           Tally
	outagePolls     map[outagePoll]bool // see standingInOutage
	violationCounts map[string]int      // by rule
	violations      []error
}

// Check checks the replies and messages so far. Call it after the end of History.Watch. The error has the violations, and those of
// Tally.Err.
func (s *SharedConnections) Check() (Tally, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &sharedCheck{
		requests:      s.mu.requests,
		subscriptions: s.mu.subscriptions,
		timeline:      s.History.timeline(),
		nodeCount:     s.System.NodeCount(),
		clusterMode:   s.Layout == ClusterMode,
		maxSilence:    s.Timeout / 2,
	}
	return c.run()
}

func (c *sharedCheck) run() (Tally, error) {
	c.shards = c.timeline.byShard()
	c.tally = Tally{}
	c.violationCounts = map[string]int{}
	c.outagePolls = map[outagePoll]bool{}
	for i, r := range c.requests {
		r.id = requestID(i)
	}
	c.checkReplies()
	if err := c.checkOrder(c.checkMessages()); err != nil {
		c.report(orderRule, "%w", err)
	}
	return c.tally, errors.Join(append(c.violations, c.tally.Err())...)
}

// report records a violation of a rule.
func (c *sharedCheck) report(rule, format string, args ...any) {
	c.violationCounts[rule]++
	if c.violationCounts[rule] <= maxViolationsPerRule {
		c.violations = append(c.violations, fmt.Errorf("%s: %w", rule, fmt.Errorf(format, args...)))
	}
}

// CheckNoErrors returns an error if a request to a node has failed or got no reply, even where Check allows that. It ignores the
// transactions and the waits that a change of the leader ends by design.
func (s *SharedConnections) CheckNoErrors(node int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var failed []*request
	for _, r := range s.mu.requests {
		endedByDesign := r.err == watchFailed || r.awaitsReplica() && strings.HasPrefix(r.err, "UNBLOCKED")
		if r.node == node && r.err != "" && !endedByDesign {
			failed = append(failed, r)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d requests to %s have failed; the first is %v", len(failed), nodeName(node), failed[0])
	}
	return nil
}
