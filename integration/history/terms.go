package history

import (
	"strconv"
	"strings"
	"time"
)

// Some promises hold as long as one node leads and nothing is broken: one client builds a value, and who waits is served. So a watcher asks the
// nodes all the time for the term of their leadership.

// term is what the nodes said of it.
type term struct {
	begun, ended time.Duration // of the asking
	number       int64
}

const (
	termPause = 200 * time.Millisecond
	// settled is how long after a fault its consequences may be seen.
	settled = 500 * time.Millisecond
	// calmTime is how long clients go on once all faults are undone and they are served: what waits is judged then.
	calmTime = 1500 * time.Millisecond
)

// watchTerms asks the nodes until stop is closed, and once more.
func (w *Workload) watchTerms(stop <-chan struct{}) {
	conns := make([]Conn, w.System.NodeCount())
	ask := func() {
		t := term{begun: w.History.Now(), number: w.term(conns)}
		t.ended = w.History.Now()
		if t.number > 0 {
			w.History.addTerm(t)
		}
	}
	ask() // nothing before the first answer counts as calm
	for stopped := false; !stopped; ask() {
		select {
		case <-stop:
			stopped = true
		case <-time.After(termPause):
		}
	}
	for _, conn := range conns {
		if conn != nil {
			_ = conn.Close()
		}
	}
}

// term is the one that most of the nodes are in, and none says otherwise; 0: it is not known. Several shards have one each, so there is none.
func (w *Workload) term(conns []Conn) (number int64) {
	answered := 0
	for node := range conns {
		if conns[node] == nil {
			conn, err := w.System.Dial(node)
			if err != nil {
				continue
			}
			conns[node] = conn
		}
		replies, err := conns[node].Do(troubled, []string{"INFO", "larder"})
		if err != nil || len(replies) == 0 {
			_ = conns[node].Close()
			conns[node] = nil
			continue
		}
		said := field(replies[0].Text, "raft_term")
		if said == 0 || field(replies[0].Text, "shards") != 1 || answered > 0 && said != number {
			return 0
		}
		answered++
		number = said
	}
	if answered*2 <= len(conns) {
		return 0
	}
	return number
}

// field is a number that INFO tells.
func field(info, name string) int64 {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	n, _ := strconv.ParseInt(value, 10, 64)
	return n
}

func (h *History) addTerm(t term) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.terms = append(h.mu.terms, t)
}

// quiet knows when nothing was broken.
type quiet struct {
	events []Event
	terms  []term
}

func (h *History) quiet() *quiet {
	h.mu.Lock()
	defer h.mu.Unlock()
	return &quiet{h.mu.events, h.mu.terms}
}

// calm says that one node led from a moment to another, and that nothing was broken.
func (q *quiet) calm(from, to time.Duration) bool {
	for _, e := range q.events {
		if e.From <= to && from <= e.To+settled {
			return false
		}
	}
	before, after := int64(0), int64(0)
	for _, t := range q.terms {
		if t.ended <= from {
			before = t.number
		}
		if t.begun >= to {
			after = t.number
			break
		}
	}
	return before != 0 && before == after
}

// unserved checks what holds while all is calm.
func (q *quiet) unserved(ops []*Op) []string {
	switch ops[0].Kind {
	case Lock:
		return append(overtaken(ops, q), forNothing(ops, q, (*Op).toldFree)...)
	case Cached:
		return append(builders(ops, q), forNothing(ops, q, unbuilt(ops))...)
	}
	return nil
}
