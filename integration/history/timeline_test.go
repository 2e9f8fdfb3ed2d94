package history

import (
	"strings"
	"testing"
	"time"
)

// historyOfPolls returns a history with a poll of each node for each word of its line. A word has the node's term in each shard,
// with L if it leads, or _ without a replica. After - the node has restarted, and after . it has only been silent.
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
				h.addSample(sample{node: node, conn: conns[node], start: at, end: at, replicas: replicasOfWord(word)})
			}
		}
	}
	return h
}

func replicasOfWord(word string) map[shardID]replicaSample {
	replicas := map[shardID]replicaSample{}
	for i, state := range strings.Split(word, "/") {
		if term, leads := strings.CutSuffix(state, "L"); state != "_" {
			replicas[shardID(i+1)] = replicaSample{leads: leads, term: parseInt(term)}
		}
	}
	return replicas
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
		{"second shard appears", "1 1 1 1 1 1/1L 1/1L 1/1L 1/1L", "1L 1L 1L 1L 1L 1L/1 1L/1 1L/1 1L/1", Harmless, noReplica, sharded | noReplica},
		{"election in the second shard", "1/1 1/1 1/1 1/2L 1/2L 1/2L 1/2L 1/2L", "1L/1L 1L/1L 1L/1L 1L/2 1L/2 1L/2 1L/2 1L/2", Harmless, sharded | failover, sharded},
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

func TestErrorsAreExcusedOnlyByTheShardWithoutAReplica(t *testing.T) {
	for others, want := range map[[2]string]standing{
		{"1L/1L 1L/1L 1L/1L 2/1L 2/1L 2/1L", "1/1 1/1 1/1 2L/1 2L/1 2L/1"}: checked,
		{"1L/1L 1L/1L 1L/1L 1L/2 1L/2 1L/2", "1/1 1/1 1/1 1/2L 1/2L 1/2L"}: uncovered,
	} {
		timeline := historyOfPolls("1/_ 1/_ 1/_ 1/_ 1/_ 1/_", others[0], others[1]).timeline()
		c := &sharedCheck{timeline: timeline, shards: timeline.byShard()}
		r := &request{burst: &burst{startedAt: 2 * pollInterval}, answeredAt: 3 * pollInterval}
		if got := c.standingOfError(r, timeline.during(r.burst.startedAt, r.answeredAt, r.node)); got != want {
			t.Errorf("%q: got the standing %d, want %d", others, got, want)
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
		{"several shards", sharded | noReplica, minOvertakingWrites, true},
		{"starved", 0, minOvertakingWrites - 1, false},
		{"failover", failover, minOvertakingWrites, false},
	} {
		ops := []*Op{{Name: "get", Return: clientTimeout, Outcome: Unknown, unanswered: true, Sessions: "wait=proof"}}
		for i := range time.Duration(c.writes) {
			ops = append(ops, &Op{Client: 1, Name: "incr", Call: i + 1, Return: i + 2, Outcome: OK})
		}
		got := strings.Join(checkAnswered(ops, timeline{{interval{0, forever}, c.during, allNodes, allShards}}, Tally{}), "\n")
		if strings.Contains(got, "wait=proof") != c.want {
			t.Errorf("%s: got %q, want a violation: %t", c.name, got, c.want)
		}
	}
}
