package history

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// Outcome is what a client knows about the effect of an operation.
type Outcome string

// The three outcomes.
const (
	OK      Outcome = "ok"
	Failed  Outcome = "failed"
	Unknown Outcome = "unknown"
)

// Kind is the type of a key, which determines its model.
type Kind string

// The kinds of keys.
const (
	Register  Kind = "register"
	Expiring  Kind = "expiring" // a register whose values have TTLs
	Counter   Kind = "counter"
	List      Kind = "list"
	Set       Kind = "set"
	Queue     Kind = "queue" // a list with blocking pops, under REDELIVER no
	Tasks     Kind = "tasks" // the same by default
	Jobs      Kind = "jobs"  // the same under REDELIVER yes
	Stream    Kind = "stream"
	Bank      Kind = "bank"      // accounts under one hash tag, whose balances sum to 0
	Lock      Kind = "lock"      // CACHE.LOCK
	Cached    Kind = "cached"    // CACHE.FETCH and CACHE.FILL
	RateLimit Kind = "ratelimit" // CACHE.LIMIT
)

// Op is one command or transaction of one client. See operations for the contents of In and Out.
type Op struct {
	Client       int           `json:"client"`
	Node         int           `json:"node"` // the node that it was sent to
	Kind         Kind          `json:"kind"`
	Key          string        `json:"key"`
	Name         string        `json:"op"`
	In           []string      `json:"in,omitempty"`
	Out          []string      `json:"out,omitempty"` // with OK only; a missing value is Missing
	Call         time.Duration `json:"call"`          // since the start of the history
	Return       time.Duration `json:"return"`
	Outcome      Outcome       `json:"outcome"`
	Error        string        `json:"error,omitempty"`
	Disconnected time.Duration `json:"disconnected,omitempty"` // when the connection that held its lease closed
	Sessions     string        `json:"sessions,omitempty"`     // what its sessions were waiting for when it timed out
	Releases     string        `json:"releases,omitempty"`     // of a push: the element that its connection has just popped

	unanswered                   bool
	earliestExpiry, latestExpiry time.Duration // of the value or lock that it wrote
	clockUnreliable              bool          // it overlaps a clock fault, and uses a rate limit or a slot that may have moved
}

// Missing represents a nil reply. No client writes this value.
const Missing = "(nil)"

func (o *Op) String() string {
	answer := strings.Join(o.Out, " ")
	if o.Outcome != OK {
		answer = strings.TrimSpace(string(o.Outcome) + " " + o.Error)
	}
	return fmt.Sprintf("%s %s → %s", o.Name, strings.Join(o.In, " "), answer)
}

// Event records a fault and the interval in which it was active.
type Event struct {
	From        time.Duration `json:"from"`
	To          time.Duration `json:"to"`
	Description string        `json:"description"`
	Impact      Impact        `json:"impact,omitempty"`
}

// Impact is the most that an event may do to a cluster. It determines the guarantees that still hold; see timeline.go.
type Impact string

// The impacts of events.
const (
	Unlimited     Impact = ""         // it may affect disks, clocks, the membership or the clients' links
	DisturbsLinks Impact = "links"    // it cuts, delays or resets links between nodes, and may also stop nodes
	StopsNodes    Impact = "nodes"    // it kills, stops or pauses processes
	HandsOver     Impact = "handover" // it asks a leader to hand over
	EndsLeases    Impact = "leases"   // it makes a leader reload its data, which ends the leases of cached values
	Harmless      Impact = "none"
)

// History records the operations of all clients, and the faults. It is safe for concurrent use.
type History struct {
	start time.Time

	mu struct {
		sync.Mutex
		ops       []*Op
		events    []Event
		anomalies []string
		samples   []sample // in the order of their arrival
	}
}

// New returns an empty history that starts now.
func New() *History { return &History{start: time.Now()} }

// Start returns the time at which the history started.
func (h *History) Start() time.Time { return h.start }

// Now returns the time since the start of the history.
func (h *History) Now() time.Duration { return time.Since(h.start) }

// Add records a finished operation.
func (h *History) Add(o *Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.ops = append(h.mu.ops, o)
}

// AddEvent records a fault.
func (h *History) AddEvent(e Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.events = append(h.mu.events, e)
}

// maxAnomalies limits the number of anomalies that are kept.
const maxAnomalies = 100

// AddAnomaly records a reply that a correct system never sends, such as the reply to another command.
func (h *History) AddAnomaly(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.mu.anomalies) < maxAnomalies {
		h.mu.anomalies = append(h.mu.anomalies, fmt.Sprintf("%v: ", h.Now().Round(time.Millisecond))+fmt.Sprintf(format, args...))
	}
}

// Ops returns the operations so far.
func (h *History) Ops() []*Op {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.ops[:len(h.mu.ops):len(h.mu.ops)]
}

// Events returns the faults recorded so far.
func (h *History) Events() []Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.events[:len(h.mu.events):len(h.mu.events)]
}

// Anomalies returns the anomalies recorded so far.
func (h *History) Anomalies() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.anomalies[:len(h.mu.anomalies):len(h.mu.anomalies)]
}

// CountOutcomes counts operations by kind and outcome.
func (h *History) CountOutcomes() map[Kind]map[Outcome]int {
	counts := map[Kind]map[Outcome]int{}
	for _, o := range h.Ops() {
		if counts[o.Kind] == nil {
			counts[o.Kind] = map[Outcome]int{}
		}
		counts[o.Kind][o.Outcome]++
	}
	return counts
}
