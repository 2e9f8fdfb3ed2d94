package history

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The successful requests of the shared connections must have one order that keeps these rules:
//
//   - A request follows the earlier ones of its connection.
//   - A request follows those that were answered before it was sent, or whose message had arrived by then. At a change of
//     leader, the arrival of an unlogged message only shows that its connection's earlier increments have run; see executedByArrival.
//   - A read of a version follows the write of that version, and precedes the writes of higher ones.
//   - A logged request follows those whose messages a subscriber has received before its own.
//
// The replies reveal all versions, so no search is needed: such an order exists unless the rules form a cycle. A version that no
// successful request has written comes from an expiry, or from a request with an unknown outcome.

// request is a command or a transaction on a shared connection.
type request struct {
	name          string
	steps         []step
	isTransaction bool
	node          int
	conn          int64
	position      int // on its connection
	burst         *burst
	id            requestID

	sentAt, answeredAt     time.Duration // the latter is the end of the wait, also without a reply
	awaitedAt              time.Duration // when it became the oldest unanswered request of its connection
	ending                 ending
	sentTick, answeredTick int64 // of SharedConnections.clock
	outcome                Outcome
	err                    string
	observations           []observation
	replicas               int // that a WAIT has counted
}

// requestID identifies a request during the check. The simulator's maps hold few pointers, and search them linearly.
type requestID int

// ending is how a client's wait for the replies to a request has ended.
type ending int

const (
	abandoned ending = iota // an earlier request has got no reply
	answered
	disconnected
	timedOut
)

// burst is a series of requests that a client has sent without awaiting their replies.
type burst struct {
	startedAt time.Duration
	requests  []*request
	sessions  string // what the connection's sessions were waiting for, if a request has timed out
}

// observation is the version of a key that a request has read or written.
type observation struct {
	key     string
	version int
	wrote   bool
}

// isLogged reports whether the request has succeeded, and must have a log entry.
func (r *request) isLogged() bool {
	return r.outcome == OK && slices.ContainsFunc(r.steps, func(s step) bool { return s.increments != "" || s.logged })
}

// failedInScript reports whether a script has run up to a command that failed, such as a write on a full disk. As in Redis, its
// earlier messages are delivered.
func (r *request) failedInScript() bool { return strings.Contains(r.err, ", on @user_script:") }

func (r *request) commands() (commands [][]string) {
	for _, s := range r.steps {
		commands = append(commands, s.args)
	}
	if r.isTransaction {
		return slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})
	}
	return commands
}

func (r *request) String() string {
	var names []string
	for _, args := range r.commands() {
		names = append(names, args[0])
	}
	text := fmt.Sprintf("request %d of connection %d to %s, %v to %v: %s (%s)",
		r.position, r.conn, nodeName(r.node), r.sentAt, r.answeredAt, r.name, strings.Join(names, " "))
	for _, o := range r.observations {
		text += fmt.Sprintf(", %s %s=%d", map[bool]string{false: "read", true: "wrote"}[o.wrote], o.key, o.version)
	}
	if r.outcome != OK {
		text += fmt.Sprintf(", %s %q", r.outcome, r.err)
	}
	return text
}

// checkOrder checks that the successful requests have such an order.
func (c *sharedCheck) checkOrder(messages messageEvidence) error {
	if err := checkWriteCounts(c.requests); err != nil {
		return err
	}
	g := &orderGraph{}
	for _, r := range c.requests {
		if r.outcome == OK {
			c.tally.count(orderRule, checked)
			g.requests = append(g.requests, r)
		} else {
			c.tally.count(orderRule, uncovered)
		}
	}
	g.successors = make([][]int, len(g.requests))
	g.addConnectionOrder()
	g.addRealTimeOrder(c.executedByArrival(messages.arrivals))
	if err := g.addVersionOrder(); err != nil {
		return err
	}
	const contradiction = "each of these requests must precede the next, and the last must precede the first:\n"
	if cycle := g.findCycle(); cycle != nil {
		return errors.New(contradiction + g.describe(cycle))
	}
	g.addSequences(messages.logOrders)
	if cycle := g.findCycle(); cycle != nil {
		return errors.New("messages have arrived against the order of the log, or " + contradiction + g.describe(cycle))
	}
	return nil
}

// checkWriteCounts checks that no key has a higher version than the number of its writes that may have been executed.
func checkWriteCounts(requests []*request) error {
	possible := map[string]int{}
	for _, r := range requests {
		for _, s := range r.steps {
			if s.increments != "" && r.outcome != Failed {
				possible[s.increments]++
			}
		}
	}
	for _, r := range requests {
		for _, o := range r.observations {
			if slices.Contains(versionedKeys, o.key) && o.version > possible[o.key] {
				return fmt.Errorf("%v: at most %d writes of %s can have been executed", r, possible[o.key], o.key)
			}
		}
	}
	return nil
}

// orderGraph has an edge from each vertex to those that must follow it. The first vertices are the requests. The others are points
// in time, and the writes that no request accounts for.
type orderGraph struct {
	requests   []*request
	successors [][]int
}

func (g *orderGraph) addVertex() int {
	g.successors = append(g.successors, nil)
	return len(g.successors) - 1
}

func (g *orderGraph) addEdge(from, to int) {
	if from != to {
		g.successors[from] = append(g.successors[from], to)
	}
}

func (g *orderGraph) addConnectionOrder() {
	latest := map[int64]int{}
	for i, r := range g.requests {
		if previous, ok := latest[r.conn]; ok {
			g.addEdge(previous, i)
		}
		latest[r.conn] = i
	}
}

// addSequences orders the requests of each sequence.
func (g *orderGraph) addSequences(sequences [][]*request) {
	vertices := map[requestID]int{}
	for i, r := range g.requests {
		vertices[r.id] = i
	}
	for _, sequence := range sequences {
		for i := 1; i < len(sequence); i++ {
			g.addEdge(vertices[sequence[i-1].id], vertices[sequence[i].id])
		}
	}
}

// addRealTimeOrder adds a chain of the points at which requests were known to have been executed.
func (g *orderGraph) addRealTimeOrder(arrivals map[requestID]int64) {
	type point struct {
		tick   int64
		vertex int
	}
	var points []point
	for i, r := range g.requests {
		p := point{r.answeredTick, g.addVertex()}
		if arrival, ok := arrivals[r.id]; ok {
			p.tick = min(p.tick, arrival)
		}
		g.addEdge(i, p.vertex)
		points = append(points, p)
	}
	slices.SortFunc(points, func(a, b point) int { return cmp.Compare(a.tick, b.tick) })
	for i := 1; i < len(points); i++ {
		g.addEdge(points[i-1].vertex, points[i].vertex)
	}
	for i, r := range g.requests {
		earlier, _ := slices.BinarySearchFunc(points, r.sentTick, func(p point, tick int64) int { return cmp.Compare(p.tick, tick) })
		if earlier > 0 {
			g.addEdge(points[earlier-1].vertex, i)
		}
	}
}

func (g *orderGraph) addVersionOrder() error {
	type accesses struct{ writes, reads []int }
	keys := map[string]map[int]accesses{}
	for i, r := range g.requests {
		for _, o := range r.observations {
			if keys[o.key] == nil {
				keys[o.key] = map[int]accesses{}
			}
			a := keys[o.key][o.version]
			if o.wrote {
				a.writes = append(a.writes, i)
			} else {
				a.reads = append(a.reads, i)
			}
			keys[o.key][o.version] = a
		}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		var earlier []int // the accesses to the previous version
		for _, version := range slices.Sorted(maps.Keys(keys[key])) {
			a := keys[key][version]
			if len(a.writes) > 1 {
				return fmt.Errorf("two requests have written the same version:\n%v\n%v", g.requests[a.writes[0]], g.requests[a.writes[1]])
			}
			if len(a.writes) == 0 {
				a.writes = []int{g.addVertex()}
			}
			for _, access := range earlier {
				g.addEdge(access, a.writes[0])
			}
			for _, read := range a.reads {
				g.addEdge(a.writes[0], read)
			}
			earlier = append(a.reads, a.writes[0])
		}
	}
	return nil
}

// findCycle returns the vertices of a cycle, or nil.
func (g *orderGraph) findCycle() []int {
	const unvisited, onPath, finished = 0, 1, 2
	states := make([]byte, len(g.successors))
	var visit func(int) []int
	visit = func(v int) []int {
		switch states[v] {
		case onPath:
			return g.shortenCycle(v)
		case unvisited:
			states[v] = onPath
			for _, next := range g.successors[v] {
				if cycle := visit(next); cycle != nil {
					return cycle
				}
			}
			states[v] = finished
		}
		return nil
	}
	for v := range g.requests {
		if cycle := visit(v); cycle != nil {
			return cycle
		}
	}
	return nil
}

// shortenCycle returns the shortest cycle through any vertex of the shortest cycle through start.
func (g *orderGraph) shortenCycle(start int) []int {
	shortest := g.shortestCycle(start)
	for _, v := range shortest {
		if cycle := g.shortestCycle(v); len(cycle) < len(shortest) {
			shortest = cycle
		}
	}
	return shortest
}

// shortestCycle returns the shortest cycle through a vertex that is on a cycle.
func (g *orderGraph) shortestCycle(start int) []int {
	predecessors := map[int]int{}
	for queue := []int{start}; ; queue = queue[1:] {
		for _, next := range g.successors[queue[0]] {
			if _, reached := predecessors[next]; !reached {
				predecessors[next] = queue[0]
				queue = append(queue, next)
			}
		}
		if v, closed := predecessors[start]; closed {
			cycle := []int{v}
			for v != start {
				v = predecessors[v]
				cycle = append(cycle, v)
			}
			slices.Reverse(cycle)
			return cycle
		}
	}
}

// describe lists the requests of a cycle. It omits those that only connect their neighbors on one connection.
func (g *orderGraph) describe(cycle []int) string {
	var requests []*request
	for _, v := range cycle {
		if v < len(g.requests) {
			requests = append(requests, g.requests[v])
		}
	}
	precedes := func(a, b *request) bool { return a.conn == b.conn && a.position < b.position }
	var lines []string
	for i, r := range requests {
		previous, next := requests[(i+len(requests)-1)%len(requests)], requests[(i+1)%len(requests)]
		if !precedes(previous, r) || !precedes(r, next) {
			lines = append(lines, r.String())
		}
	}
	return strings.Join(lines, "\n")
}
