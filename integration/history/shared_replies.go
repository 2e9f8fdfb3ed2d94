package history

import (
	"slices"
	"strings"
	"time"
)

// The rules on replies follow "Exactly once" in docs/guarantees.md: while a client's own node runs and reaches a quorum, each
// request gets its reply, whichever other node or link fails.

// leaderTimeout is how long a node waits for a leader or for the log before it fails a request, less the granularity of its timers.
const leaderTimeout = 4800 * time.Millisecond

// clusterDownTimeout is how long a shard has no leader before a node in cluster mode refuses its commands.
const clusterDownTimeout = 2 * time.Second

// checkReplies checks the errors, the missing replies and the replies to WAIT.
func (c *sharedCheck) checkReplies() {
	for _, r := range c.requests {
		if r.ending == abandoned {
			continue
		}
		during := c.timeline.during(r.burst.startedAt, r.answeredAt, r.node)
		if c.tally.count(errorsRule, c.standingOfError(r, during)) && r.isLost() {
			c.report(errorsRule, "%v (%v)", r, during)
		}
		if c.tally.count(answersRule, standingUnder(during, otherFault|down, 0)) && c.hasHung(r) {
			c.report(answersRule, "a healthy cluster has not answered %v\n%s", r, r.burst.sessions)
		}
		if r.awaitsReplica() && r.outcome == OK {
			c.checkWait(r, during)
		}
	}
}

// isLost reports whether the server has given a request up, as it may after a failure.
func (r *request) isLost() bool {
	code, _, _ := strings.Cut(r.err, " ")
	return r.ending == disconnected || code == "CLUSTERDOWN" || code == "INDETERMINATE"
}

// standingOfError decides whether a request may be lost.
func (c *sharedCheck) standingOfError(r *request, during conditions) standing {
	switch {
	case during.hasAny(otherFault | down):
		return uncovered
	case during.hasAny(lacksEntries) && c.mayLackWitness(r):
		return uncovered
	case c.mayHaveLackedLeader(r, r.burst.startedAt):
		return exempt
	case c.clusterMode && during.hasAny(mayLackLeader) && c.mayHaveLackedLeader(r, r.burst.startedAt-leaderTimeout):
		return c.standingInOutage(r) // a node no longer waits for a shard that has had no leader for so long
	case c.clusterMode && c.mayBeRefusedInOutage(r):
		return c.standingInOutage(r)
	}
	return checked
}

// outagePoll identifies one poll interval of a node.
type outagePoll struct {
	node   int
	number time.Duration
}

// standingInOutage exempts one request for each node and poll interval of an outage. A node refuses at once, so the number of
// refusals says little. The Tally then notices if outages excuse most of a run.
func (c *sharedCheck) standingInOutage(r *request) standing {
	poll := outagePoll{r.node, r.answeredAt / pollInterval}
	if c.outagePolls[poll] {
		return uncovered
	}
	c.outagePolls[poll] = true
	return exempt
}

// longestOutage returns the most time within an interval for which a node may have reached no leader of one shard. The outages of
// different shards do not add up.
func (c *sharedCheck) longestOutage(from, to time.Duration, node int) (longest time.Duration) {
	for _, t := range c.shards {
		longest = max(longest, t.totalWith(mayLackLeader, from, to, node))
	}
	return longest
}

const (
	// mayLoseReplies has the conditions under which a node may need the log to answer a request.
	mayLoseReplies = leaderChange | mayLoseLinks
	// mayLackLeader has those under which it may reach no leader for long. A planned handover or a failed follower is none.
	mayLackLeader = failover | linkFault | stalled
)

// mayLackWitness reports whether a request's node may have needed the log of a shard whose entries it lacks.
func (c *sharedCheck) mayLackWitness(r *request) bool {
	return slices.ContainsFunc(c.shards, func(t timeline) bool {
		during := t.during(r.burst.startedAt, r.answeredAt, r.node)
		return during.hasAny(lacksEntries) && during.hasAny(mayLoseReplies)
	})
}

// mayHaveLackedLeader reports whether a request's node may have reached no leader for leaderTimeout, between a time and the reply.
func (c *sharedCheck) mayHaveLackedLeader(r *request, since time.Duration) bool {
	return r.answeredAt-since >= leaderTimeout && c.timeline.totalWith(mayLackLeader, since, r.answeredAt, r.node) >= leaderTimeout-settleTime
}

// mayBeRefusedInOutage reports whether a request got CLUSTERDOWN when its node may have known no leader for clusterDownTimeout.
func (c *sharedCheck) mayBeRefusedInOutage(r *request) bool {
	if !strings.HasPrefix(r.err, "CLUSTERDOWN") {
		return false
	}
	return c.longestOutage(r.answeredAt-clusterDownTimeout, r.answeredAt, r.node) >= clusterDownTimeout-settleTime
}

// hasHung reports whether a request has been the oldest of its connection for too long while the cluster was healthy. A later
// fault may have ended its wait.
func (c *sharedCheck) hasHung(r *request) bool {
	return c.timeline.longestWithout(leaderChange|linkFault|stalled|nodeFault, r.awaitedAt, r.answeredAt, r.node) > c.maxSilence
}

func (r *request) awaitsReplica() bool { return slices.Equal(r.steps[0].args, waitForReplica) }

// checkWait checks that a WAIT without a timeout has counted a replica, unless an earlier write was lost.
func (c *sharedCheck) checkWait(wait *request, during conditions) {
	s := standingUnder(during, otherFault|down|lacksEntries, 0)
	for _, r := range wait.burst.requests {
		if s == checked && r.position < wait.position && r.isLost() && r.mayWrite() {
			s = exempt
		}
	}
	if c.tally.count(waitRule, s) && (wait.replicas < 1 || wait.replicas >= c.nodeCount) {
		c.report(waitRule, "%v has counted %d replicas (%v)", wait, wait.replicas, during)
	}
}

// mayWrite reports whether the request has a command that the server treats as a write, even if it changes nothing.
func (r *request) mayWrite() bool {
	return slices.ContainsFunc(r.steps, func(s step) bool {
		return s.increments != "" || slices.Contains([]string{"SET", "DEL", "EVAL", "CACHE.FILL", "PUBLISH"}, s.args[0])
	})
}
