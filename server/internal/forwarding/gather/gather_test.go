package gather

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/resp"
)

// merged returns the reply to a command, given those of its parts. A comma stands for the end of a line.
func merged(line string, replies ...string) string {
	args := bytes.Fields([]byte(line))
	name, _, _ := bytes.Cut(args[0], []byte("|"))
	c := route.Call{Command: new(route.Describe(string(args[0]), command.Lookup(name), route.OneSlot)), Args: args}
	x := Split{Calls: []route.Call{c}, Writes: !c.Descriptor.IsRead()}
	if c.Scope == route.ByKeys {
		x.Divide(route.Apart)
	}
	for i, reply := range replies {
		if i == len(x.Parts) {
			x.address(uint32(i))
		}
		x.Parts[i].Reply.Bytes = []byte(strings.ReplaceAll(reply+",", ",", "\r\n"))
	}
	var w resp.Writer
	x.Merge(&w)
	return strings.TrimSuffix(strings.ReplaceAll(string(w.Buf), "\r\n", ","), ",")
}

func TestMerge(t *testing.T) {
	for _, c := range [][]string{ // the command, the merged reply, and those of the parts
		{"mget a b {a}2", "*3,$1,x,$-1,$1,y", "*2,$1,x,$1,y", "*1,$-1"},
		{"mget a b", "-TRYAGAIN", "*1,$-1", "-TRYAGAIN"},
		{"del a b", "-" + Indeterminate, ":1", "-TRYAGAIN"},
		{"del a b", "-MISCONF", "-MISCONF", "-TRYAGAIN"},
		{"keys *", "*2,$1,a,$1,b", "*1,$1,a", "*0", "*1,$1,b"},
		{"keys *", "*0"},
		{"randomkey", "$1,a", ":0", "$-1", ":1", "$1,a"},
		{"function|delete l", "+OK", "-ERR Library not found", "+OK"},
		{"function|load l", "-ERR Library exists", "$1,l", "-ERR Library exists"},
		{"function|load l", "-" + Indeterminate, "$1,l", "-ERR Library exists", "-CLUSTERDOWN"},
	} {
		if got := merged(c[0], c[2:]...); got != c[1] {
			t.Errorf("%s with %q: got %q, want %q", c[0], c[2:], got, c[1])
		}
	}
}

func TestReadOnlyPartLeavesTheOutcomeKnown(t *testing.T) {
	for _, c := range []struct{ read, write, want string }{
		{"*1\r\n$-1\r\n", "-OOM\r\n", "-OOM\r\n"},
		{"-CLUSTERDOWN\r\n", "*1\r\n:1\r\n", "-" + Indeterminate + "\r\n"},
	} {
		x := Split{Transaction: true, Writes: true, Parts: []*Part{
			{Reply: resp.Reply{Bytes: []byte(c.read)}, ReadOnly: true},
			{Reply: resp.Reply{Bytes: []byte(c.write)}},
		}}
		var w resp.Writer
		if x.Merge(&w); string(w.Buf) != c.want {
			t.Errorf("%q and %q: got %q, want %q", c.read, c.write, w.Buf, c.want)
		}
	}
}

func TestRandomKeyWeighsTheShards(t *testing.T) {
	for range 100 {
		if got := merged("randomkey", ":1", "$1,a", ":1000000000000000", "$1,b", ":1", "$1,c"); got != "$1,b" {
			t.Fatalf("got %q, want the key of the large shard", got)
		}
	}
}

func TestMessagesFollowTheWritesOfATransaction(t *testing.T) {
	x := Split{Transaction: true, Calls: []route.Call{
		{Command: &route.Command{Descriptor: &command.Command{}, Server: true, Publishes: true}, Args: bytes.Fields([]byte("publish c m"))},
		{Command: &route.Command{Descriptor: command.Lookup([]byte("incr"))}, Args: [][]byte{[]byte("incr"), nil}}, // in slot 0 too
	}}
	x.Divide(route.Apart)
	for _, want := range []int{1, 0} {
		if round := x.Next(); len(round) != 1 || !slices.Equal(round[0].Indexes, []int{want}) {
			t.Fatalf("got the round %v, want one part with command %d", round, want)
		}
	}
}
