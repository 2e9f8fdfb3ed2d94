package command

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// redis-server 7.0 runs the ForRedis7 translation of random commands, and must end up with the same data.
func TestForRedis7(t *testing.T) {
	o, r := newOracle(t), rand.New(rand.NewPCG(8, 8))
	now, sent := int64(2_000_000_000_000), 0
	steps := long.Shrink(long.Or(4000, 1000), 300)
	for i := range steps {
		args := randomLaterString(r)
		if desc := Lookup([]byte(args[0])); desc.Name == "SET" && !desc.RefusedAsLogged(rawArgs(args)) {
			continue // the condition has only one word
		}
		refused := o.Ours(args...)[0] == '-'
		commands, lacks := ForRedis7(Lookup([]byte(args[0])).Logged(rawArgs(args)), now)
		if !lacks {
			t.Fatalf("ForRedis7 did not translate %q", args)
		}
		for _, c := range commands {
			words := make([]string, len(c))
			for j := range c {
				words[j] = string(c[j])
			}
			o.Theirs(words...)
			sent++
		}
		if refused && r.IntN(2) == 0 { // the key may hold a non-numeric value
			o.Lines("DEL k0 k1")
		}
		for _, key := range []string{"k0", "k1", "k2"} {
			if ours, theirs := o.Ours("GET", key), o.Theirs("GET", key); ours != theirs {
				t.Fatalf("%d: after %q, translated to %q: %s is %q, theirs %q", i, args, commands, key, ours, theirs)
			}
			if ours, theirs := o.Ours("PEXPIRETIME", key), o.Theirs("PEXPIRETIME", key); ours != theirs {
				t.Fatalf("%d: after %q, translated to %q: %s expires at %q, theirs %q", i, args, commands, key, ours, theirs)
			}
		}
	}
	if sent < steps/2 {
		t.Errorf("only %d commands were sent, want at least %d", sent, steps/2)
	}
}

// randomLaterString returns a command that Redis 7.0 lacks and ForRedis7 can translate. Its expiry times are absolute.
func randomLaterString(r *rand.Rand) []string {
	key := func() string { return "k" + strconv.Itoa(r.IntN(3)) }
	number := func() string {
		return []string{"0", "1", "-1", "7", "25", "-30", "9223372036854775807", "-9223372036854775808", "x", ""}[r.IntN(10)]
	}
	some := func(args []string, options ...string) []string {
		if o := options[r.IntN(len(options))]; r.IntN(2) == 0 {
			args = append(args, strings.Fields(o)...)
		}
		return args
	}
	timed := []string{"PXAT 4000000000000", "EXAT 4100000000", "KEEPTTL", "PXAT 1", "EX 0"}
	switch r.IntN(9) {
	case 0, 1:
		return some([]string{"SET", key(), number(), []string{"IFEQ", "IFNE"}[r.IntN(2)], number()}, append(timed, "GET")...)
	case 2:
		return some([]string{"DELEX", key()}, "IFEQ 1", "IFNE 1", "IFNE x", "FOO 1", "IFEQ")
	case 3:
		return []string{"DELIFEQ", key(), number()}
	case 4, 5:
		return some(some([]string{"MSETEX", "2", key(), number(), key(), number()}, timed...), "NX", "XX")
	}
	args := []string{"INCREX", key()}
	args = some(args, "BYINT 5", "BYINT -9", "BYINT 9223372036854775807", "BYINT -9223372036854775808", "BYINT x")
	if !slices.Contains(args, "BYINT") && r.IntN(4) == 0 {
		args = append(args, "BYFLOAT", []string{"0.25", "-3", "1e3"}[r.IntN(3)])
	} else {
		args = some(some(args, "UBOUND 30", "UBOUND 9", "UBOUND -9223372036854775807"), "LBOUND 0", "LBOUND -20", "LBOUND 9", "LBOUND 9223372036854775806")
		args = some(args, "SATURATE")
	}
	args = some(args, "NX", "XX")
	return some(args, "PXAT 4000000000000", "PXAT 4200000000000 ENX", "PERSIST", "PXAT 1", "ENX")
}
