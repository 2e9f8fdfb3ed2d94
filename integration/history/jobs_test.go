package history

import (
	"strings"
	"testing"
	"time"
)

// jobOps returns operations that run one after another, a minute into a history. Each is written as its name, its argument if it is a
// push, and its reply, ? for a timeout, or ! for another unknown outcome. A release is a push that follows its client's pop.
func jobOps(kind Kind, text string) (ops []*Op) {
	for i, line := range strings.Split(text, ",") {
		words, at := strings.Fields(line), time.Minute+time.Duration(i)*time.Second
		o := &Op{Kind: kind, Key: "jobs", Name: words[0], Out: words[1:], Outcome: OK, Call: at, Return: at + time.Millisecond}
		if o.Name == "release" {
			o.Name, o.Releases = "push", ops[i-1].Out[0]
		}
		if o.Name == "push" {
			o.In, o.Out = words[1:2], words[2:]
		}
		o.unanswered = strings.HasSuffix(line, "?")
		if o.unanswered || strings.HasSuffix(line, "!") {
			o.Outcome, o.Out = Unknown, nil
		}
		ops = append(ops, o)
	}
	return ops
}

func TestModelOfRedelivery(t *testing.T) {
	var fault timeline
	fault.add(nodeFault, allNodes, time.Minute, 2*time.Minute)
	for _, c := range []struct {
		ops                         string
		byDefault, healthy, atFault bool // whether the operations are valid: by default at a fault, and with REDELIVER yes
	}{
		{"blpop a, brpop c, rotate b, range b", true, true, true},
		{"blpop ?, range b c, push d 4, range a b c d", true, true, true},
		{"brpop ?, rotate a, range b a c, blpop b", true, true, true},
		{"blpop ?, range b c, blpop ?, range b c", true, true, true},
		{"blpop a, blpop a, range b c", false, false, true},
		{"brpop c, range a b, range a b c", false, false, true},
		{"blpop !, range b c", true, false, false},
		{"blpop a, release d 3, range b c d", true, true, true},
		{"blpop a, release d 3, range a b c d", false, false, false},
		{"blpop a, release d !, range a b c d", false, false, true},
		{"blpop b", false, false, false},
		{"blpop ?, range c", false, false, false},
		{"blpop ?, range a a b c", false, false, false},
		{"blpop a, range c b", false, false, false},
		{"blpop a, push d 2", false, false, false},
		{"blpop a, push d 5", false, false, false},
	} {
		isValid := func(kind Kind, periods timeline) bool {
			ops := jobOps(kind, "push a 1, push b 2, push c 3, "+c.ops)
			violations, _, _ := checkKey(ops)
			return len(violations)+len(checkWaiters(ops, periods)) == 0
		}
		got := [...]bool{isValid(Tasks, fault), isValid(Jobs, nil), isValid(Jobs, fault)}
		if want := [...]bool{c.byDefault, c.healthy, c.atFault}; got != want {
			t.Errorf("%s: valid = %v, want %v", c.ops, got, want)
		}
	}
}
