package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// scriptOf returns a logged script that calls the commands, which are separated by semicolons.
func scriptOf(o command.ScriptOptions, commands string) []string {
	source := ""
	for line := range strings.SplitSeq(commands, ";") {
		source += "redis.call('" + strings.Join(strings.Fields(line), "','") + "');"
	}
	return []string{"LARDER.EVAL", fmt.Sprint(uint32(o)), source, "0"}
}

// execOf returns a logged transaction on database 0.
func execOf(commands ...[]string) (words []string) {
	args := command.BeginExec(command.Guard{}, len(commands))
	for _, c := range commands {
		args = command.AppendNested(args, 0, byteArgs(c...))
	}
	for _, a := range args {
		words = append(words, string(a))
	}
	return words
}

// TestFullFeedRefusesAllWritesOfAScriptOrNone checks that a full feed never rejects a write in the middle of a script or transaction:
// the first write decides for all. Entries of level 5 keep their old behavior.
func TestFullFeedRefusesAllWritesOfAScriptOrNone(t *testing.T) {
	decr, order := []string{"DECR", "stock"}, scriptOf(0, "SET order:9 paid")
	for name, c := range map[string]struct {
		words         []string
		now, atLevel5 string // the values of stock and order:9
	}{
		"order first":               {scriptOf(0, "SET order:9 paid; DECR stock"), "10 -", "10 -"},
		"stock first":               {scriptOf(0, "DECR stock; SET order:9 paid"), "9 paid", "9 -"},
		"a command, then a script":  {execOf(decr, order), "9 paid", "9 -"},
		"a script, then a command":  {execOf(order, decr), "10 -", "9 -"},
		"two scripts":               {execOf(scriptOf(0, "DECR stock"), order), "9 paid", "9 -"},
		"a read, then the order":    {execOf([]string{"GET", "stock"}, order), "10 -", "10 -"},
		"a refusal is no admission": {[]string{"EVAL", "for i = 1, 2 do redis.pcall('SET', 'order:9', 'paid') end", "0"}, "10 -", "10 -"},
	} {
		for level, want := range map[uint8]string{FeatureLevel: c.now, 5: c.atLevel5} {
			d := testFeed("f", "order:")
			d.MaxLen, d.Reject = 1, true
			e := openWithFeed(t, d)
			e.do("MSET", "order:1", "paid", "stock", "10")
			e.doAt(level, 0, c.words...)
			if got := e.do("EVAL", "return redis.call('GET', 'stock') .. ' ' .. (redis.call('GET', 'order:9') or '-')", "0"); got != "$"+want {
				t.Errorf("%s at level %d: got %q, want %q", name, level, got, want)
			}
		}
	}
}

// TestScriptsDrainAtALimit checks that at a memory or disk limit, a script or transaction may add data only if its first write consumes
// a queue item or renews a lock, and the entry allows draining. A rejected one must change nothing.
func TestScriptsDrainAtALimit(t *testing.T) {
	const full = command.NoRoom | command.NoDatabaseRoom
	for _, o := range []command.ScriptOptions{full | command.MayDrain, command.NoRoom | command.NoDisk | command.MayDrain, full} {
		add, pop := scriptOf(o, "SET added 1"), []string{"LPOP", "jobs"}
		for name, c := range map[string]struct {
			words  []string
			drains bool
		}{
			"a move":                    {scriptOf(o, "RPOPLPUSH jobs active; SET added 1"), true},
			"a move of nothing":         {scriptOf(o, "RPOPLPUSH empty active; SET added 1"), false},
			"a write before the move":   {scriptOf(o, "SET added 1; RPOPLPUSH jobs active"), false},
			"the renewal of a lock":     {scriptOf(o, "SET lock mine PX 9000; SET added 1"), true},
			"another value for a lock":  {scriptOf(o, "SET lock ours PX 9000; SET added 1"), false},
			"a new lock":                {scriptOf(o, "SET added mine PX 9000"), false},
			"a script after a pop":      {execOf(pop, add), true},
			"a pop after a refused one": {execOf(add, pop), false},
		} {
			e := openTest(t, vfs.NewMem())
			e.do("RPUSH", "jobs", "a", "b")
			e.do("SET", "lock", "mine", "PX", "5000")
			reply, mayDrain := e.do(c.words...), o&command.MayDrain != 0
			if added := e.do("EXISTS", "added") == ":1"; added != (c.drains && mayDrain) || added == strings.Contains(reply, "-OOM") {
				t.Errorf("%s with options %d: got %q, and the key was added: %v", name, o, reply, added)
			} else if mayDrain && !added && e.do("LLEN", "jobs") != ":2" {
				t.Errorf("%s with options %d was refused, but took a job", name, o)
			}
			e.close()
		}
	}
}
