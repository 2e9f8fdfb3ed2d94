package history

import (
	"strconv"
	"strings"
	"time"
)

// Some guarantees hold only while the cluster is stable, with one leader and no active fault: a single client builds each value,
// and waiters are served. To find those periods, the workload polls the nodes for their Raft term.

// termSample is the result of one poll.
type termSample struct {
	start, end time.Duration // of the poll
	term       int64
}

const (
	termPollInterval = 200 * time.Millisecond
	// faultSettleTime is how long a fault may have effects after it is undone.
	faultSettleTime = 500 * time.Millisecond
	// stableRunTime is how long clients continue after recovery, so that the checks on waiters have a stable period.
	stableRunTime = 1500 * time.Millisecond
)

// watchTerms polls the Raft term until stop is closed, and once more after that.
func (w *Workload) watchTerms(stop <-chan struct{}) {
	conns := make([]Conn, w.System.NodeCount())
	sample := func() {
		t := termSample{start: w.History.Now(), term: w.pollTerm(conns)}
		t.end = w.History.Now()
		if t.term > 0 {
			w.History.addTerm(t)
		}
	}
	sample() // the time before the first sample does not count as stable
	for stopped := false; !stopped; sample() {
		select {
		case <-stop:
			stopped = true
		case <-time.After(termPollInterval):
		}
	}
	for _, conn := range conns {
		if conn != nil {
			_ = conn.Close()
		}
	}
}

// pollTerm returns the Raft term if a majority of the nodes respond and all of those agree. Otherwise, or if there are several
// shards, it returns 0.
func (w *Workload) pollTerm(conns []Conn) (term int64) {
	answered := 0
	for node := range conns {
		if conns[node] == nil {
			conn, err := w.System.Dial(node)
			if err != nil {
				continue
			}
			conns[node] = conn
		}
		replies, err := conns[node].Do(retryDelay, []string{"INFO", "larder"})
		if err != nil || len(replies) == 0 {
			_ = conns[node].Close()
			conns[node] = nil
			continue
		}
		output := infoInt(replies[0].Text, "raft_term")
		if output == 0 || infoInt(replies[0].Text, "shards") != 1 || answered > 0 && output != term {
			return 0
		}
		answered++
		term = output
	}
	if answered*2 <= len(conns) {
		return 0
	}
	return term
}

// infoInt returns an integer field of an INFO reply, or 0.
func infoInt(info, name string) int64 {
	_, rest, _ := strings.Cut(info, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\r\n")
	n, _ := strconv.ParseInt(value, 10, 64)
	return n
}

func (h *History) addTerm(t termSample) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.terms = append(h.mu.terms, t)
}

// stability identifies the periods of a history in which the cluster was stable.
type stability struct {
	events []Event
	terms  []termSample
}

func (h *History) stability() *stability {
	h.mu.Lock()
	defer h.mu.Unlock()
	return &stability{h.mu.events, h.mu.terms}
}

// stableBetween reports whether the term was constant and no fault had effects between from and to.
func (periods *stability) stableBetween(from, to time.Duration) bool {
	for _, e := range periods.events {
		if e.From <= to && from <= e.To+faultSettleTime {
			return false
		}
	}
	before, after := int64(0), int64(0)
	for _, t := range periods.terms {
		if t.end <= from {
			before = t.term
		}
		if t.start >= to {
			after = t.term
			break
		}
	}
	return before != 0 && before == after
}

// checkWaiters checks one key's operations for the guarantees that hold only in stable periods.
func (periods *stability) checkWaiters(ops []*Op) []string {
	switch ops[0].Kind {
	case Lock:
		return append(checkLockFairness(ops, periods), checkIdleWaits(ops, periods, (*Op).timedOutOnFreeLock)...)
	case Cached:
		return append(checkSingleBuilder(ops, periods), checkIdleWaits(ops, periods, timedOutWithoutBuilder(ops))...)
	}
	return nil
}
