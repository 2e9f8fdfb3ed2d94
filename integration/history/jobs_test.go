package history

import (
	"strings"
	"testing"
	"time"
)

// jobOps returns operations that run one after another, a minute into a history. Each is written as its name, its argument if it is a
// push, and its reply, or ? for an unknown outcome.
func jobOps(text string) (ops []*Op) {
	for i, line := range strings.Split(text, ",") {
		words, at := strings.Fields(line), time.Minute+time.Duration(i)*time.Second
		o := &Op{Kind: Jobs, Key: "jobs", Name: words[0], Out: words[1:], Outcome: OK, Call: at, Return: at + time.Millisecond}
		if o.Name == "push" {
			o.In, o.Out = words[1:2], words[2:]
		}
		if strings.HasSuffix(line, "?") {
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
		ops              string
		healthy, atFault bool // whether the operations are valid
	}{
		{"blpop a, brpop c, rotate b, range b", true, true},
		{"blpop ?, range b c, push d 4, range a b c d", true, true},
		{"brpop ?, rotate a, range b a c, blpop b", true, true},
		{"blpop ?, range b c, blpop ?, range b c", true, true},
		{"blpop a, blpop a, range b c", false, true},
		{"brpop c, range a b, range a b c", false, true},
		{"blpop b", false, false},
		{"blpop ?, range c", false, false},
		{"blpop ?, range a a b c", false, false},
		{"blpop a, range c b", false, false},
		{"blpop a, push d 2", false, false},
		{"blpop a, push d 5", false, false},
	} {
		ops := jobOps("push a 1, push b 2, push c 3, " + c.ops)
		violations, _, _ := checkKey(ops)
		healthy := len(violations)+len(checkWaiters(ops, nil)) == 0
		atFault := len(violations)+len(checkWaiters(ops, fault)) == 0
		if healthy != c.healthy || atFault != c.atFault {
			t.Errorf("%s: valid without and with a fault: %t and %t, want %t and %t", c.ops, healthy, atFault, c.healthy, c.atFault)
		}
	}
}
