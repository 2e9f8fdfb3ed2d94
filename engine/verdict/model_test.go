package verdict

import (
	"fmt"
	"testing"
)

// The model explores all states of three replicas that apply one long script. Raft is reduced to what it guarantees: a leader has
// the committed log, only the latest leader commits, and a follower's log is a prefix of some leader's. Deposed leaders keep running
// and proposing, the limit changes at any time, and a replica can restart, or receive a snapshot.

const (
	modelReplicas = 3
	modelPoints   = 2               // the script can be stopped at the steps 1 and 2
	modelEnd      = modelPoints + 1 // the steps at its end
	modelTerms    = 3
)

// modelLog holds the verdicts after the script's entry, as the characters of their steps.
type modelLog string

type modelReplica struct {
	log       modelLog
	committed int  // as far as it knows
	leads     bool // as far as it knows
	passed    int64
	result    int64 // the steps at which the script has ended here, or 0
}

type modelState struct {
	replicas  [modelReplicas]modelReplica
	committed modelLog
	leader    int // of the latest term
	term      int
	seen      int64 // the result that some replica has shown to clients, or 0
}

// modelRules are the rules under test, or a mutation of them.
type modelRules func(Progress, Replica) Action

func (l modelLog) table() *Table {
	t := new(Table)
	for at, c := range []byte(l) {
		t.Add(Logged{Verdict: Verdict{StopAt: int64(c - '0')}, At: uint64(at + 1)})
	}
	return t
}

// step returns the state after replica n has asked how to go on.
func (s modelState) step(n int, maxSteps int64, rules modelRules) modelState {
	r := &s.replicas[n]
	p := Progress{Steps: r.passed + 1, Passed: r.passed, Ended: r.passed == modelPoints}
	known := Replica{Leads: r.leads, MaxSteps: maxSteps}
	if v, ok := r.log.table().Find(ID{}); ok && int(v.At) <= r.committed {
		known.Stage, known.StopAt = Committed, v.StopAt
	} else if ok {
		known.Stage = Pending
	}
	switch action := rules(p, known); {
	case action == Propose:
		r.log += modelLog(rune('0' + p.Verdict().StopAt))
	case action == Abandon:
		r.passed = 0
	case action == Stop, action == Continue && p.Ended:
		r.result = p.Steps
	case action == Continue:
		r.passed++
	}
	return s
}

// successors returns the states that one event leads to.
func (s modelState) successors(rules modelRules) (next []modelState) {
	change := func(f func(s *modelState)) {
		changed := s
		f(&changed)
		next = append(next, changed)
	}
	leader := s.replicas[s.leader]
	for n, r := range s.replicas {
		if r.result == 0 {
			next = append(next, s.step(n, 0, rules), s.step(n, 1, rules))
		}
		change(func(s *modelState) { s.replicas[n] = modelReplica{log: r.log} }) // a restart
		if s.term < modelTerms && len(r.log) >= len(s.committed) && r.log[:len(s.committed)] == s.committed {
			change(func(s *modelState) { s.term, s.leader, s.replicas[n].leads = s.term+1, n, true })
		}
		if n == s.leader || !leader.leads {
			continue
		}
		change(func(s *modelState) { // replication
			s.replicas[n].log, s.replicas[n].committed, s.replicas[n].leads = leader.log, leader.committed, false
		})
		if r.log == leader.log && !r.leads {
			change(func(s *modelState) { s.committed, s.replicas[s.leader].committed = r.log, len(r.log) })
		}
		if leader.result != 0 { // a snapshot
			change(func(s *modelState) { s.replicas[n].result = leader.result })
		}
	}
	return next
}

// exportedResult returns the result of the entry in a restore or on a standby, if it is read from the given log.
func exportedResult(log modelLog) int64 {
	var t Tracker
	t.BeginDecided(AppendFields(nil, log.table().Stops(0)))
	for steps := int64(1); ; steps++ {
		if t.Check(steps, steps == modelEnd) == Stop || steps == modelEnd {
			return steps
		}
	}
}

// explore returns the results that the script can have, or the first violation.
func explore(rules modelRules) (results map[int64]bool, err error) {
	first := modelState{term: 1}
	first.replicas[0].leads = true
	visited, queue, results := map[modelState]bool{first: true}, []modelState{first}, map[int64]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		for _, r := range s.replicas {
			if r.result == 0 {
				continue
			}
			if s.seen != 0 && r.result != s.seen {
				return nil, fmt.Errorf("the script has ended at the steps %d and %d: %+v", s.seen, r.result, s)
			}
			s.seen, results[r.result] = r.result, true
			if r.committed > 0 && exportedResult(r.log) != r.result {
				return nil, fmt.Errorf("the archived entry ends at step %d: %+v", exportedResult(r.log), s)
			}
		}
		for _, next := range s.successors(rules) {
			if !visited[next] {
				visited[next] = true
				queue = append(queue, next)
			}
		}
	}
	return results, nil
}

func TestAllReplicasEndAScriptAtTheSameStep(t *testing.T) {
	results, err := explore(Next)
	if err != nil {
		t.Fatal(err)
	}
	if !results[modelPoints] || !results[modelEnd] {
		t.Errorf("the script ends at the steps %v, want both a stop and its end", results)
	}
}

func TestModelFindsBrokenRules(t *testing.T) {
	for name, rules := range map[string]modelRules{
		"a script finishes without a verdict": func(p Progress, r Replica) Action {
			if p.Ended && r.Stage == Absent && r.Leads {
				return Continue
			}
			return Next(p, r)
		},
		"a replica stops late instead of abandoning": func(p Progress, r Replica) Action {
			if action := Next(p, r); action != Abandon {
				return action
			}
			return Stop
		},
		"a leader stops before its verdict is committed": func(p Progress, r Replica) Action {
			if r.Stage == Pending && r.Leads {
				return Stop
			}
			return Next(p, r)
		},
	} {
		if _, err := explore(rules); err == nil {
			t.Errorf("the model finds no violation if %s", name)
		}
	}
}
