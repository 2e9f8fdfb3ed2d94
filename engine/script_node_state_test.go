package engine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// TestScriptsTakeNodeStateFromTheirEntry checks that PUBLISH, PUBSUB and DBSIZE in a script use the subscriber counts and shard
// information stored in the entry, so that all replicas get the same result. Older entries keep their old results.
func TestScriptsTakeNodeStateFromTheirEntry(t *testing.T) {
	const source = `local numsub, size = redis.pcall('PUBSUB', 'NUMSUB', 'c'), redis.pcall('DBSIZE')
		local seen = table.concat({redis.call('PUBLISH', 'c', 'm'), numsub.err or numsub[2], type(size)}, ',')
		redis.call('SET', 'seen', seen) return redis.status_reply(seen)`
	const old = "0,ERR This Redis command is not allowed from script,number"
	full, _ := command.NewAudience(1, 1, 0).With(command.ToChannel, "c", 3)
	full, _ = full.With(command.ToPattern, "*", 2)
	for _, test := range []struct {
		name     string
		level    uint8
		options  command.ScriptOptions
		audience command.Audience
		want     string
	}{
		{"entry of 0.5.0", 5, 0, nil, old},
		{"no audience", 6, 0, nil, old},
		{"level 5", 5, command.SeveralShards, full, old},
		{"no subscribers", 6, 0, command.NewAudience(0, 0, 0), "0,0,number"},
		{"subscribers", 6, 0, full, "5,3,number"},
		{"truncated audience", 6, 0, full[:len(full)-2], "3,3,number"},
		{"several shards", 6, command.SeveralShards, full, "5,3,table"},
	} {
		desc, args := command.LoggedScript(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "0"), nil, test.options, "")
		if test.audience != nil {
			command.SetAudience(args, test.audience)
		}
		leader, follower := openTest(t, vfs.NewMem()), openTest(t, vfs.NewMem())
		b := Batch{Replies: &leader.out}
		b.AddWrite(desc, 0, command.WithScriptAllowance(args, command.MinScriptAllowance))
		entry := b.Seal(Header{Level: test.level, Clock: leader.clock, Seed: 1})
		if err := leader.Apply(1, 1, entry, &b); err != nil {
			t.Fatal(err)
		}
		if err := follower.Apply(1, 1, entry, nil); err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimSpace(leader.out.take()); got != "+"+test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
		if digest(t, leader.Engine) != digest(t, follower.Engine) {
			t.Errorf("%s: the replicas differ", test.name)
		}
		leader.close()
		follower.close()
	}
}
