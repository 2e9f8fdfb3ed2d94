package history

import (
	"strings"
	"testing"
	"time"
)

// historyOfPolls returns a history with a poll of each node for each word of its line. A word is a term, with L if the node
// leads. After - the node has restarted, and after . it has only been silent.
func historyOfPolls(lines ...string) *History {
	h := New()
	conns := make([]int, len(lines))
	for poll := range strings.Fields(lines[0]) {
		for node, line := range lines {
			switch word := strings.Fields(line)[poll]; word {
			case ".":
			case "-":
				conns[node]++
			default:
				at := time.Duration(poll) * pollInterval
				term, leads := strings.CutSuffix(word, "L")
				h.addSample(sample{node: node, conn: conns[node], start: at, end: at, shards: 1, leads: leads, term: parseInt(term)})
			}
		}
	}
	return h
}

func TestTimelineFollowsThePolls(t *testing.T) {
	const (
		follower  = "1 1 1 1 1 1 1 1 1"
		leader    = "1L 1L 1L 1L 1L 1L 1L 1L 1L"
		deposed   = "1L 1L 1L 2 2 2 2 2 2"
		successor = "1 1 1 2L 2L 2L 2L 2L 2L"
	)
	for _, c := range []struct {
		name, own, other string
		impact           Impact
		early, late      conditions // after the third poll, and after the sixth
	}{
		{"healthy", follower, leader, Harmless, 0, 0},
		{"planned handover", successor, deposed, HandsOver, handover, 0},
		{"election without a fault", successor, deposed, Harmless, failover, 0},
		{"handover that takes two elections", "1 1 1 3L 3L 3L 3L 3L 3L", deposed, HandsOver, failover, 0},
		{"leader dies during a handover", successor, "1L 1L 1L - - - - - -", HandsOver, failover, 0},
		{"former leader is unaware", successor, leader, Harmless, failover, 0},
		{"no successor", follower, "1L 1L 1L - - - - - -", Harmless, failover, failover},
		{"another follower dies", leader, "1 1 1 - - - - 1 1", StopsNodes, nodeFault, nodeFault},
		{"own node restarts", "1 1 1 - 1 1 1 1 1", leader, Harmless, down, down},
		{"another follower stalls", leader, "1 1 . . . . . 1 1", Harmless, 0, 0},
		{"leader stalls", follower, "1L 1L . . . . . 1L 1L", Harmless, stalled, stalled},
	} {
		h := historyOfPolls(c.own, c.other)
		h.AddEvent(Event{To: time.Second, Impact: c.impact})
		for at, want := range map[time.Duration]conditions{pollInterval * 5 / 2: c.early, pollInterval * 11 / 2: c.late} {
			if got := h.timeline().during(at, at, 0); got != want {
				t.Errorf("%s, at %v: got %q, want %q", c.name, at, got, want)
			}
		}
	}
}

// A stopping node answers one more poll after it has begun to close the connections of other clients.
func TestNodeIsDownFromItsSecondLastPoll(t *testing.T) {
	timeline := historyOfPolls("1L 1L 1L 1L - 1L 1L 1L").timeline()
	for at, want := range map[time.Duration]bool{pollInterval * 3 / 2: false, pollInterval * 5 / 2: true} {
		if got := timeline.during(at, at, 0).hasAny(down); got != want {
			t.Errorf("at %v: down = %t, want %t", at, got, want)
		}
	}
}

func TestTallyRejectsAMajorityOfExemptions(t *testing.T) {
	for counts, wantErr := range map[[3]int]bool{
		{checked: 1000, exempt: 1000}:              false,
		{checked: 999, exempt: 1000, uncovered: 9}: true,
		{exempt: minExemptions - 1}:                false,
	} {
		if err := (Tally{"a rule": counts}).Err(); (err != nil) != wantErr {
			t.Errorf("%v: got the error %v, want one: %t", counts, err, wantErr)
		}
	}
}

func TestUnansweredOperation(t *testing.T) {
	for _, c := range []struct {
		name   string
		during conditions
		writes int
		want   bool
	}{
		{"healthy", 0, minOvertakingWrites, true},
		{"another node is down", nodeFault, minOvertakingWrites, true},
		{"starved", 0, minOvertakingWrites - 1, false},
		{"failover", failover, minOvertakingWrites, false},
	} {
		ops := []*Op{{Name: "get", Return: clientTimeout, Outcome: Unknown, unanswered: true, Sessions: "wait=proof"}}
		for i := range time.Duration(c.writes) {
			ops = append(ops, &Op{Client: 1, Name: "incr", Call: i + 1, Return: i + 2, Outcome: OK})
		}
		got := strings.Join(checkAnswered(ops, timeline{{interval{0, forever}, c.during, allNodes}}, Tally{}), "\n")
		if strings.Contains(got, "wait=proof") != c.want {
			t.Errorf("%s: got %q, want a violation: %t", c.name, got, c.want)
		}
	}
}
