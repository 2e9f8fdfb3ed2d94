package command

import (
	"fmt"
	"strings"
	"testing"
)

func TestFeedings(t *testing.T) {
	for line, want := range map[string]string{
		"LPUSH k a b c":             "k:3",
		"RPUSH k a":                 "k:1",
		"LMOVE from to LEFT LEFT":   "to:1",
		"RPOPLPUSH from to":         "to:1",
		"ZADD z NX 1 a 2 b":         "z:2",
		"ZADD z CH xx 1 a 2 b":      "",
		"ZINCRBY z 1 a":             "z:1",
		"EVAL script 2 a b c":       "a:1 b:1",
		"LPUSHX k a":                "",
		"SET k v":                   "",
		"EVAL script 100 a":         "",
		"EVAL script 3 same a same": "same:2 a:1",
	} {
		var args [][]byte
		for word := range strings.FieldsSeq(line) {
			args = append(args, []byte(word))
		}
		var got []string
		for _, f := range Feedings(nil, Lookup(args[0]), 0, args) {
			got = append(got, fmt.Sprintf("%s:%d", f.Key, f.Most))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s feeds %q, want %q", line, got, want)
		}
	}
}

// A transaction's push is marked as a guess unless it certainly adds elements.
func TestFeedingsOfTransactions(t *testing.T) {
	for _, c := range []struct {
		lines, want string
		guard       Guard
	}{
		{"SADD queues q\nLPUSH q a\nLPUSH q b\nINCR n", "q:2", Guard{}},
		{"LPUSH q a\nLPUSH p a\nDEL q", "q:1? p:1 q:1?", Guard{}},
		{"LPUSH q a\nLMOVE q p LEFT LEFT", "q:1? p:1?", Guard{}},
		{"LPUSH q a\nFLUSHALL", "q:1?", Guard{}},
		{"LPUSH q a", "q:1?", Guard{Term: 1}},
	} {
		exec := BeginExec(c.guard, strings.Count(c.lines, "\n")+1)
		for line := range strings.Lines(c.lines) {
			var args [][]byte
			for word := range strings.FieldsSeq(line) {
				args = append(args, []byte(word))
			}
			exec = AppendNested(exec, 0, args)
		}
		var got []string
		for _, f := range Feedings(nil, Exec(), 0, exec) {
			got = append(got, fmt.Sprintf("%s:%d%s", f.Key, f.Most, map[bool]string{true: "?"}[f.Guess]))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q feeds %q, want %q", c.lines, got, c.want)
		}
	}
}
