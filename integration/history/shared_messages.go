package history

import (
	"slices"
	"time"
)

// A subscriber gets the message of each successful request once. The messages of one connection keep their order, and logged
// messages arrive in the order of the log. docs/guarantees.md has the exceptions, which need a change of the leader or a lost link.

// subscription is one connection of a subscriber.
type subscription struct {
	node        int
	confirmedAt time.Duration
	receipts    []receipt // in the order of their arrival
}

// receipt is the arrival of a message at a subscriber.
type receipt struct {
	message string
	at      time.Duration
	tick    int64
}

// delivery is a receipt of the message of a successful request.
type delivery struct {
	receipt
	publisher *request
}

// messageEvidence is what the messages show about the order of successful requests.
type messageEvidence struct {
	arrivals  map[requestID]int64 // the tick at which a request's message first arrived
	logOrders [][]*request        // for each subscription, requests that must have run in this order
}

const (
	// messageRetention is the age of the messages that a new leader publishes again.
	messageRetention = time.Second
	// catchUpTimeout is how long newer messages wait for those that a reset link has lost.
	catchUpTimeout = 3 * time.Second
	// maxRecoveryDelay is how long a healthy node may need to take a message that it has missed from its log.
	maxRecoveryDelay = 2 * messageRetention
)

// message returns the message that the request publishes, or "".
func (r *request) message() string {
	for _, s := range r.steps {
		if s.message != "" {
			return s.message
		}
	}
	return ""
}

// checkMessages checks each subscription.
func (c *sharedCheck) checkMessages() messageEvidence {
	publishers := map[string]*request{}
	for _, r := range c.requests {
		if message := r.message(); message != "" {
			publishers[message] = r
		}
	}
	e := messageEvidence{arrivals: map[requestID]int64{}}
	for _, sub := range c.subscriptions {
		deliveries := c.matchReceipts(sub, publishers)
		c.checkCompleteness(sub, deliveries)
		e.logOrders = append(e.logOrders, c.checkMessageOrder(sub, deliveries))
		for _, d := range deliveries {
			if first, arrived := e.arrivals[d.publisher.id]; !arrived || d.tick < first {
				e.arrivals[d.publisher.id] = d.tick
			}
		}
	}
	return e
}

// matchReceipts returns the deliveries of a subscription. It reports invented and repeated messages, and those of failed requests.
func (c *sharedCheck) matchReceipts(sub *subscription, publishers map[string]*request) (deliveries []delivery) {
	seen := map[string]bool{}
	for _, m := range sub.receipts {
		switch r := publishers[m.message]; {
		case r == nil:
			c.report(deliveryRule, "a subscriber on %s got the message %q, which no client has sent", nodeName(sub.node), m.message)
		case r.outcome == Failed && !r.failedInScript():
			c.report(deliveryRule, "a subscriber on %s got the message of %v", nodeName(sub.node), r)
		case seen[m.message]:
			c.report(deliveryRule, "a subscriber on %s got the message of %v twice", nodeName(sub.node), r)
		case r.outcome == OK:
			deliveries = append(deliveries, delivery{m, r})
		}
		seen[m.message] = true
	}
	return deliveries
}

// checkMessageOrder checks the order of each connection's messages. It returns the publishers of the logged messages that have no
// excuse for being late.
func (c *sharedCheck) checkMessageOrder(sub *subscription, deliveries []delivery) (logOrder []*request) {
	latest := map[messageSource]*request{}
	for _, d := range deliveries {
		r := d.publisher
		during := c.timeline.during(r.sentAt, d.at, r.node, sub.node)
		source, s := c.sourceOf(r, during), c.standingOfOrder(sub, d, during)
		previous := latest[source]
		if previous != nil && c.mayBeHeld(sub, r, previous) {
			s = uncovered
		}
		if !c.tally.count(messageOrderRule, s) {
			continue
		}
		if previous != nil && previous.position > r.position {
			c.report(messageOrderRule, "a subscriber on %s got the message of\n%v\nbefore that of\n%v\nwhich arrived at %v (%v)",
				nodeName(sub.node), previous, r, d.at, during)
		}
		latest[source] = r
		if r.isLogged() {
			logOrder = append(logOrder, r)
		}
	}
	return logOrder
}

// mayBeHeld reports whether an unlogged message may have waited while its subscriber's node took a logged one from its replica. A node
// does that for up to catchUpTimeout after its link to a leader has been reset.
func (c *sharedCheck) mayBeHeld(sub *subscription, r, other *request) bool {
	before := c.timeline.during(r.sentAt-catchUpTimeout, r.sentAt, sub.node)
	return !r.isLogged() && other.isLogged() && before.hasAny(nodeFault|linkFault) && before.hasAny(mayLoseLinks|leaderChange)
}

// messageSource identifies the messages that keep their order.
type messageSource struct {
	conn    int64
	hasKeys bool // set only in a spread database, whose first shard publishes the messages of requests without keys
}

func (c *sharedCheck) sourceOf(r *request, during conditions) messageSource {
	hasKeys := slices.ContainsFunc(r.steps, func(s step) bool { return s.message == "" || s.increments != "" })
	return messageSource{r.conn, hasKeys && during.hasAny(sharded) && !c.clusterMode}
}

// standingOfOrder decides whether a message may change places with others.
func (c *sharedCheck) standingOfOrder(sub *subscription, d delivery, during conditions) standing {
	r := d.publisher
	switch {
	case r.sentAt < sub.confirmedAt:
		return uncovered
	case d.isFarBehind(during):
		return uncovered
	case during.hasAny(sharded) && slices.ContainsFunc(r.steps, func(s step) bool { return s.splits }):
		return uncovered // either shard may publish it
	case during.hasAny(sharded) && during.hasAny(linkFault|stalled):
		return uncovered // its slot may move to a shard whose messages are not delayed
	case r.isLogged() && !during.hasAny(lacksEntries):
		return standingUnder(during, otherFault|down, 0)
	}
	return standingUnder(during, mayLoseLinks, leaderChange)
}

// isFarBehind reports whether a bad link or a stall has delayed a message for longer than the nodes keep its order.
func (d delivery) isFarBehind(during conditions) bool {
	limit := catchUpTimeout
	if during.hasAny(leaderChange) {
		limit = messageRetention
	}
	return during.hasAny(linkFault|stalled) && d.at-d.publisher.sentAt > limit
}

// checkCompleteness checks that a subscription has every message that was published before a logged one that it has.
func (c *sharedCheck) checkCompleteness(sub *subscription, deliveries []delivery) {
	received := map[requestID]bool{}
	var markers []delivery // logged messages, each sent later than those before it
	for _, d := range deliveries {
		received[d.publisher.id] = true
		if d.publisher.isLogged() && (markers == nil || d.publisher.sentTick > markers[len(markers)-1].publisher.sentTick) {
			markers = append(markers, d)
		}
	}
	for _, r := range c.requests {
		if r.outcome != OK || r.message() == "" || r.sentAt <= sub.confirmedAt {
			continue
		}
		next, _ := slices.BinarySearchFunc(markers, r.answeredTick, func(d delivery, tick int64) int { return int(d.publisher.sentTick - tick) })
		if next == len(markers) {
			continue
		}
		during := c.timeline.during(r.sentAt, markers[next].at, r.node, sub.node)
		s := standingUnder(during, mayLoseLinks, failover)
		mayBeInFlight := during.hasAny(sharded) && markers[len(markers)-1].at < r.answeredAt+maxRecoveryDelay // from another shard
		if mayBeInFlight {
			s = uncovered // a later message is no evidence
		} else if r.isLogged() && c.couldRecover(sub, r, markers[next].at, markers[len(markers)-1].at) {
			s = checked
		}
		if c.tally.count(deliveryRule, s) && !received[r.id] {
			c.report(deliveryRule, "a subscriber on %s since %v has missed the message of %v (%v)", nodeName(sub.node), sub.confirmedAt, r, during)
		}
	}
}

// couldRecover reports whether a subscriber's node has had the log and the time to deliver a message that was overdue at one
// time, before another.
func (c *sharedCheck) couldRecover(sub *subscription, r *request, overdueAt, end time.Duration) bool {
	if c.timeline.during(r.sentAt, overdueAt+maxRecoveryDelay, sub.node).hasAny(otherFault | down | lacksEntries) {
		return false
	}
	return c.timeline.longestWithout(leaderChange|linkFault|otherFault|stalled, overdueAt, end, sub.node) >= maxRecoveryDelay
}

// executedByArrival returns the ticks by which the arrivals of messages show successful requests to have been executed.
//
// A message usually shows that for its own request. But a former leader may have delivered an unlogged message whose reply was
// lost, or was overtaken by the next leader's log. The requests since the connection's last logged one then run again, after the
// arrival (docs/guarantees.md).
func (c *sharedCheck) executedByArrival(arrivals map[requestID]int64) map[requestID]int64 {
	ticks := map[requestID]int64{}
	lastLogged := map[int64]*request{} // by connection
	for _, r := range c.requests {
		if r.isLogged() {
			lastLogged[r.conn] = r
		}
		arrival, arrived := arrivals[r.id]
		if !arrived {
			continue
		}
		s := checked
		if !r.isLogged() {
			s = standingUnder(c.timeline.during(r.sentAt, r.answeredAt, r.node), mayLoseLinks, leaderChange)
		}
		executed := r
		if !c.tally.count(arrivalRule, s) {
			executed = lastLogged[r.conn]
		}
		if executed == nil {
			continue
		}
		if tick, known := ticks[executed.id]; !known || arrival < tick {
			ticks[executed.id] = arrival
		}
	}
	return ticks
}
