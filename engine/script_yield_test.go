package engine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// withAllowance returns an EVAL as a session logs it.
func withAllowance(source string, allowance int64) [][]byte {
	_, args := command.ForLog(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "0"))
	return command.WithScriptAllowance(command.WithScriptBudget(args, 50_000_000, 1<<20), allowance)
}

// TestScriptsYieldBeforeTheirFirstWrite checks that a script that exceeds its allowance of steps yields, even inside pcall, but only if
// it has neither written nor published. Entries of level 4 never yield.
func TestScriptsYieldBeforeTheirFirstWrite(t *testing.T) {
	const (
		busy    = "for i = 1, 2e6 do end "
		incr    = "return redis.call('INCR', 'n')"
		yielded = "-" + command.ScriptYielded
		small   = command.MinScriptAllowance
	)
	for _, test := range []struct {
		name    string
		level   uint8
		scripts [][][]byte
		want    []string
	}{
		{"beyond the allowance", 5, [][][]byte{withAllowance(busy+incr, small)}, []string{yielded}},
		{"inside pcall", 5, [][][]byte{withAllowance("pcall(function() "+busy+"end) "+incr, small)}, []string{yielded}},
		{"within the allowance", 5, [][][]byte{withAllowance(busy+incr, 4*small)}, []string{":1"}},
		{"after a write", 5, [][][]byte{withAllowance("redis.call('INCR', 'n') "+busy+incr, small)}, []string{":2"}},
		{"after a message", 5, [][][]byte{withAllowance("redis.call('PUBLISH', 'c', 'm') "+busy+incr, small)}, []string{":1"}},
		{"at level 4", 4, [][][]byte{withAllowance(busy+incr, small)}, []string{":1"}},
		{"behind a yielded script", 5, [][][]byte{withAllowance(busy+incr, small), withAllowance(busy+incr, 4*small), withAllowance(incr, small)},
			[]string{yielded, yielded, ":1"}},
	} {
		leader, follower := openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())
		b := Batch{Replies: &leader.out}
		for _, args := range test.scripts {
			b.AddWrite(command.Lookup(args[0]), 0, args)
		}
		entry := b.Seal(Header{Level: test.level, Clock: leader.clock, Seed: 1})
		if err := leader.Apply(1, 1, entry, &b); err != nil {
			t.Fatal(err)
		}
		if err := follower.Apply(1, 1, entry, nil); err != nil {
			t.Fatal(err)
		}
		if got, want := leader.out.take(), strings.Join(test.want, "\n")+"\n"; got != want {
			t.Errorf("%s: got %q, want %q", test.name, got, want)
		}
		if digest(t, leader.Engine) != digest(t, follower.Engine) {
			t.Errorf("%s: the replicas differ", test.name)
		}
		leader.close()
		follower.close()
	}
}
