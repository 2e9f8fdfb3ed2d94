package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// This file has the operations, models and invariants of queues and streams. A queue is a list with blocking pops, and a stream is
// read by one consumer group. They have dedicated clients, because blocking would slow down the other workloads.

const (
	// consumers is the number of clients dedicated to queues and streams.
	consumers = 4
	// One in releaseOneIn pops is followed by releaseOp.
	releaseOneIn = 3
	// The timeouts of the blocking commands.
	popTimeoutSeconds    = "0.05"
	deliverTimeoutMillis = "50"

	groupName = "workers"
	noGroup   = "NOGROUP"   // error code if the group does not exist; the command had no effect
	busyGroup = "BUSYGROUP" // error code if the group already exists
)

var (
	pushScript = newScript(`return redis.call('RPUSH', KEYS[1], ARGV[1])`)

	// pendingScript returns the entries that were delivered and not acknowledged.
	pendingScript = newScript(`local all = {}
for i, p in ipairs(redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1000)) do
  all[i] = redis.call('XRANGE', KEYS[1], p[1], p[1])[1][2][2]
end
return all`)
)

// nextMessageOp chooses a random operation on a queue or a stream. Consumers outpace producers, so that clients block.
func (w *Workload) nextMessageOp(rng *rand.Rand) *Op {
	kind := []Kind{queueKind(w.Redeliver), Stream}[rng.IntN(2)]
	o := &Op{Kind: kind, Key: w.useKey(keySlot{kind, rng.IntN(activeKeysPerKind)})}
	names := []string{"push", "push", "evalsha-push", "blpop", "blpop", "blpop", "brpop", "rotate", "range"}
	if kind == Stream {
		names = []string{"append", "append", "append", "deliver", "deliver", "deliver", "deliver", "ack", "ack", "ack", "evalsha-pending"}
	}
	switch o.Name = names[rng.IntN(len(names))]; o.Name {
	case "push", "evalsha-push", "append":
		o.In = []string{w.uniqueValue(o.Key)}
	}
	return o
}

// blockingPopOp returns an operation that sends BLPOP or BRPOP.
func blockingPopOp(command string) func(c *client, o *Op) result {
	return func(c *client, o *Op) result {
		r := c.send(o, command, o.Key, popTimeoutSeconds)
		if len(r.out) == 2 { // the reply is the key and the element
			r.out = r.out[1:]
			if c.rng.IntN(releaseOneIn) == 0 {
				c.followUp = func() *Op { return c.releaseOp(o) }
			}
		}
		return r
	}
}

// releaseOp returns a push on the connection of a successful pop, which treats the queue as a semaphore. The token gets a new name,
// so that the old one shows if the pop is undone.
func (c *client) releaseOp(pop *Op) *Op {
	o := &Op{Kind: pop.Kind, Key: pop.Key, Name: "push", In: []string{c.workload.uniqueValue(pop.Key)}}
	if node, isRedirected := c.redirects[pop.Key]; pop.hasPopped() && c.conn != nil && (!isRedirected || node == c.node) {
		o.Releases = pop.Out[0]
	}
	return o
}

// rotate moves the first element of a queue to its end.
func rotate(c *client, o *Op) result {
	return c.send(o, "BLMOVE", o.Key, o.Key, "LEFT", "RIGHT", popTimeoutSeconds)
}

func scriptedPush(c *client, o *Op) result {
	return c.evalScript(o, pushScript, scriptArgs([]string{o.Key}, o.In...))
}

// withGroup calls send. If the consumer group does not exist, it creates the group and calls send again.
func (c *client) withGroup(o *Op, send func() result) result {
	r := send()
	if r.outcome != Failed || !strings.HasPrefix(r.err, noGroup) {
		return r
	}
	if created := c.send(o, "XGROUP", "CREATE", o.Key, groupName, "0", "MKSTREAM"); created.outcome == Unknown || c.conn == nil {
		return failed("connection: the group may not have been created")
	}
	return send()
}

// deliver reads one new entry as a consumer of the group.
func deliver(c *client, o *Op) result {
	r := c.withGroup(o, func() result {
		return c.send(o, "XREADGROUP", "GROUP", groupName, fmt.Sprint("c", c.id), "COUNT", "1", "BLOCK", deliverTimeoutMillis, "STREAMS", o.Key, ">")
	})
	if len(r.out) == 4 { // key, ID, field, value
		r.out = []string{r.out[1], r.out[3]}
		c.lastDelivered[o.Key] = r.out
	}
	return r
}

// acknowledge acknowledges the last entry delivered to the client, even if it has done so before. If there is none, the operation
// becomes a deliver.
func acknowledge(c *client, o *Op) result {
	got := c.lastDelivered[o.Key]
	if got == nil {
		o.Name = "deliver"
		return deliver(c, o)
	}
	o.In = got
	return c.send(o, "XACK", o.Key, groupName, got[0])
}

// readPending reads the values that were delivered and not acknowledged.
func readPending(c *client, o *Op) result {
	return c.withGroup(o, func() result { return c.evalScript(o, pendingScript, scriptArgs([]string{o.Key}, groupName)) })
}

// readEntries reads the values of all entries in a stream.
func readEntries(c *client, o *Op) result {
	r := c.send(o, "XRANGE", o.Key, "-", "+")
	var values []string
	for i := 2; i < len(r.out); i += 3 { // ID, field, value
		values = append(values, r.out[i])
	}
	r.out = values
	return r
}

// timedOut reports whether a blocking read returned nothing. This does not imply that the key was empty: nothing is delivered
// while the log cannot be written.
func (o *Op) timedOut() bool { return o.Outcome == OK && o.Out[0] == Missing }

// stepQueue is the stepFunc of queues, whose state is that of a list.
func stepQueue(state string, o *Op) (bool, string) {
	elements := strings.Fields(state)
	switch {
	case o.Name == "range" || o.Name == "push" || o.Name == "evalsha-push":
		return stepList(state, o)
	case o.timedOut():
		return true, state
	case len(elements) == 0:
		return o.Outcome != OK, state
	}
	first, last := elements[0], elements[len(elements)-1]
	switch o.Name {
	case "blpop":
		return o.mayHaveReturned(first), strings.Join(elements[1:], " ")
	case "brpop":
		return o.mayHaveReturned(last), strings.Join(elements[:len(elements)-1], " ")
	case "rotate":
		return o.mayHaveReturned(first), strings.Join(append(elements[1:], first), " ")
	}
	return false, state
}

// A stream's model state is its values, separated by spaces, each prefixed with one of these marks.
const (
	markNew          = "."
	markDelivered    = "+"
	markAcknowledged = "="
)

// stepStream is the stepFunc of streams.
func stepStream(state string, o *Op) (bool, string) {
	all := strings.Fields(state)
	valuesWith := func(mark string) (values []string) {
		for _, e := range all {
			if mark == "" || e[:1] == mark {
				values = append(values, e[1:])
			}
		}
		return values
	}
	change := func(value, from, to string) string {
		all[slices.Index(all, from+value)] = to + value
		return strings.Join(all, " ")
	}
	switch o.Name {
	case "entries":
		return o.mayHaveReturned(valuesWith("")...), state
	case "evalsha-pending":
		return o.mayHaveReturned(valuesWith(markDelivered)...), state
	case "append":
		return true, strings.TrimSpace(state + " " + markNew + o.In[0])
	case "deliver":
		next := valuesWith(markNew)
		if o.timedOut() || len(next) == 0 {
			return o.Outcome != OK || o.timedOut(), state
		}
		return o.Outcome != OK || o.Out[len(o.Out)-1] == next[0], change(next[0], markNew, markDelivered)
	case "ack":
		if !slices.Contains(all, markDelivered+o.In[1]) {
			return o.mayHaveReturned("0"), state
		}
		return o.mayHaveReturned("1"), change(o.In[1], markDelivered, markAcknowledged)
	}
	return false, state
}

// checkQueue checks that each element reaches at most one client, and that none is lost.
func checkQueue(ops []*Op) []string {
	var popped []string
	for _, o := range ops {
		if o.hasPopped() {
			popped = append(popped, o.Out[0])
		}
	}
	return append(checkDuplicates(popped), checkPopped(ops)...)
}

func (o *Op) isPop() bool { return o.Name == "blpop" || o.Name == "brpop" }

// hasPopped reports whether o is a pop that has returned an element.
func (o *Op) hasPopped() bool { return o.isPop() && o.Outcome == OK && !o.timedOut() }

// mayLoseElement reports whether o is a pop whose element may be gone without a reply. With REDELIVER yes, the reply must have
// reached the client's kernel, so the client must have stopped waiting for it.
func (o *Op) mayLoseElement() bool {
	return o.isPop() && o.Outcome == Unknown && (o.Kind != Jobs || o.unanswered)
}

// checkPopped checks that popped elements were pushed, and that no more acknowledged elements are missing than pops may have
// lost.
func checkPopped(ops []*Op) (violations []string) {
	pushes := opsByArgument(ops, "push", "evalsha-push")
	last := lastRead(ops, "range")
	var popped []string
	unanswered := 0
	for _, o := range ops {
		if o.mayLoseElement() {
			unanswered++
		} else if o.hasPopped() {
			popped = append(popped, o.Out[0])
		}
	}
	violations = checkOrigins(popped, pushes)
	if last == nil {
		return violations
	}
	lost := 0
	for element, push := range pushes {
		if push.Outcome == OK && push.Return < last.Call && !slices.Contains(popped, element) && !slices.Contains(last.Out, element) {
			lost++
		}
	}
	if lost > unanswered {
		violations = append(violations, fmt.Sprintf("%d elements are missing, but only %d pops may have lost one", lost, unanswered))
	}
	slices.Sort(violations)
	return violations
}

// checkStream checks that each entry is delivered and acknowledged at most once, has the ID that XADD returned, and stays in the
// stream.
func checkStream(ops []*Op) (violations []string) {
	appends := opsByArgument(ops, "append")
	last := lastRead(ops, "entries")
	var got, acks []string
	for _, o := range ops {
		switch {
		case o.Outcome != OK:
		case o.Name == "deliver" && len(o.Out) == 2:
			got = append(got, o.Out[1])
			if a := appends[o.Out[1]]; a != nil && a.Outcome == OK && a.Out[0] != o.Out[0] {
				violations = append(violations, fmt.Sprintf("%s was added as %s, and delivered as %s", o.Out[1], a.Out[0], o.Out[0]))
			}
		case o.Name == "ack" && o.Out[0] == "1":
			acks = append(acks, o.In[1])
		}
	}
	violations = append(append(append(violations, checkDuplicates(got)...), checkOrigins(got, appends)...), checkDuplicates(acks)...)
	for value, a := range appends {
		if last != nil && a.Outcome == OK && a.Return < last.Call && !slices.Contains(last.Out, value) {
			violations = append(violations, fmt.Sprintf("%s was acknowledged, but is missing from a later read", value))
		}
	}
	slices.Sort(violations)
	return violations
}
