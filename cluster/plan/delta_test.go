package plan

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
)

// largeCluster returns the metadata of a cluster in three zones, with shards placed by the planner.
func largeCluster(t testing.TB, nodes, shards int) metadata.Cluster {
	t.Helper()
	d, err := metadata.Found(clustertest.ClusterID, 1, clustertest.Node(1, "z1"), shards, 3)
	if err != nil {
		t.Fatal(err)
	}
	d.Nodes = clustertest.Nodes(1, nodes, 3)
	for i := range d.Shards {
		d.Shards[i].Born = true
	}
	p := Planner{MaxMoves: shards}
	p.EnsureDefaults()
	if d, err = p.Plan(d, nil, 0); err != nil {
		t.Fatal(err)
	}
	d.Moves = nil
	d = planUntilStable(t, d, nil)
	for i := range d.Shards {
		d.Shards[i].Leader, d.Shards[i].Term = d.Shards[i].Replicas[0], 1
	}
	return d
}

func mustEncode(t testing.TB, d metadata.Cluster) []byte {
	t.Helper()
	text, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// applyEdits returns the result of edits on old, and their size.
func applyEdits(old []byte, edits []command.MetaEdit) (result []byte, length int) {
	for _, e := range edits {
		result = append(append(result, old[e.Offset:e.Offset+e.Length]...), e.Text...)
		length += 16 + len(e.Text)
	}
	return result, length
}

// nextVersion checks that the edits from known to d give d's encoding in at most maxEdits bytes, and that incremental decoding gives d.
func nextVersion(t *testing.T, known metadata.Decoded, d metadata.Cluster, maxEdits int) metadata.Decoded {
	t.Helper()
	text := mustEncode(t, d)
	edits, err := known.EditsTo(&d)
	if err != nil {
		t.Fatal(err)
	}
	if result, length := applyEdits(mustEncode(t, *known.Cluster), edits); !bytes.Equal(result, text) || length > maxEdits {
		t.Errorf("version %d: edits of %d bytes for metadata of %d; correct result: %t", d.Version, length, len(text), bytes.Equal(result, text))
	}
	next, err := known.DecodeNext(text)
	if err != nil || !bytes.Equal(mustEncode(t, *next.Cluster), text) {
		t.Fatalf("version %d: incremental decoding gives different metadata: %v", d.Version, err)
	}
	return next
}

// tenants returns the lines of count users.
func tenants(count int) (set [][]byte) {
	for i := range count {
		set = append(set, fmt.Appendf(nil, "tenant%03d on #%064d ~tenant%d:* +@all", i, i, i))
	}
	return set
}

// TestMetadataDeltasAreSmall checks that the edits between two versions of large metadata are small, and that incremental decoding
// gives the same metadata and reuses unchanged shards.
func TestMetadataDeltasAreSmall(t *testing.T) {
	d := largeCluster(t, 60, 300)
	d.Users = &metadata.Users{Version: 1, List: []metadata.User{{Line: append([]byte("default on "), bytes.Repeat([]byte("~keys "), 1000)...), Born: 1}}}
	known, err := new(metadata.Decoded).DecodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	s := d.Shards[150]
	for _, o := range []metadata.Op{
		metadata.SetLeader{Shard: s.ID, Node: s.Replicas[1], Term: 10},
		metadata.Join{Node: clustertest.Node(61, `"},{"id":`)},
		metadata.MoveReplica{Shard: s.ID, From: s.Replicas[2], To: clustertest.ID(61)},
		metadata.EndMove{Move: d.NextID, To: clustertest.ID(61)},
		metadata.AddShards{Count: 2},
		metadata.RemoveShard{Shard: 301},
	} {
		d = clustertest.MustApply(t, d, o)
		next := nextVersion(t, known, d, 2000)
		if !reflect.DeepEqual(*next.Cluster, d) {
			t.Fatalf("%T: incremental decoding gives different metadata", o)
		}
		if &next.Shards[0].Replicas[0] != &known.Shards[0].Replicas[0] {
			t.Errorf("%T: a shard that has not changed was decoded again", o)
		}
		known = next
	}
}

// TestChangeOfOneUserIsSmall checks that the other users are neither logged nor decoded again.
func TestChangeOfOneUserIsSmall(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 3), metadata.ChangeUsers{Set: tenants(300)})
	known, err := new(metadata.Decoded).DecodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range []metadata.ChangeUsers{
		{Set: lines("a on")}, {Set: lines("z on")}, {Set: lines("tenant100 off")}, {Set: lines("tenant100b off")},
		{Remove: []string{"a"}}, {Remove: []string{"z"}}, {Remove: []string{"tenant010", "tenant011"}},
		{Set: lines("a on", "tenant150 off", "z on"), Remove: []string{"tenant020", "tenant280"}},
	} {
		o.Version = d.Users.Version
		d = clustertest.MustApply(t, d, o)
		next := nextVersion(t, known, d, 1000)
		before, _ := metadata.FindUser(known.Users.List, []byte("tenant299"))
		after, _ := metadata.FindUser(next.Users.List, []byte("tenant299"))
		if &next.Users.List[after].Line[0] != &known.Users.List[before].Line[0] {
			t.Errorf("%q: a user that has not changed was decoded again", o.Set)
		}
		known = next
	}
}

// TestEditsAddAndRemoveAllUsers covers the versions that have no list of users, or an empty one.
func TestEditsAddAndRemoveAllUsers(t *testing.T) {
	d := threeNodeCluster(t, 3)
	known, err := new(metadata.Decoded).DecodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	for i, o := range []metadata.ChangeUsers{
		{Set: lines("a on", "b on")}, {Set: lines("c on"), Remove: []string{"a", "b"}}, {Remove: []string{"c"}}, {Set: lines("d on")},
	} {
		o.Version = uint64(i)
		d = clustertest.MustApply(t, d, o)
		known = nextVersion(t, known, d, 1000)
	}
	d.Users = &metadata.Users{Version: 9, List: slices.Repeat([]metadata.User{{Line: make([]byte, 1<<20)}}, 7)}
	if _, err := known.EditsTo(&d); err == nil {
		t.Error("edits beyond MaxDocument were accepted")
	}
}

// FuzzNextVersion checks, for arbitrary bytes, that incremental decoding agrees with Decode, and that edits lead back from them.
func FuzzNextVersion(f *testing.F) {
	d := threeNodeCluster(f, 3)
	old := mustEncode(f, clustertest.MustApply(f, d, metadata.ChangeUsers{Set: lines("a on", "b off")}))
	known, err := new(metadata.Decoded).DecodeNext(old)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(mustEncode(f, clustertest.MustApply(f, d, metadata.SetLeader{Shard: 2, Node: clustertest.ID(3), Term: 9})))
	for _, change := range [][2]string{
		{`"shards":[`, `"shards": [`}, {`},{`, `} ,{`}, {`},{`, `},,{`}, {`"born":true`, `"borne":true`}, {`}]}`, `}],"nodes":[]}`}, {`}]}`, `}]`},
		{`"nodes":[`, `"nodes":[],"nodes":[`}, {`"id":2`, `"id":1`},
		{`"list":[`, `"list": [`}, {`"list":[`, `"list":[],"list":[`}, {`"born":1}]`, `"born":1}],"list":null`}, {`"born":1}]`, `"born":2}]`},
	} {
		f.Add(bytes.Replace(old, []byte(change[0]), []byte(change[1]), 1))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		want, wantErr := metadata.Decode(text)
		got, err := known.DecodeNext(text)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(*got.Cluster, want) {
			t.Errorf("decoded %+v, %v; want %+v, %v", got.Cluster, err, want, wantErr)
		}
		if err != nil {
			return
		}
		edits, err := got.EditsTo(known.Cluster)
		if result, _ := applyEdits(text, edits); err != nil || !bytes.Equal(result, old) {
			t.Errorf("the edits produce %q, %v", result, err)
		}
	})
}

func BenchmarkLargeMetadata(b *testing.B) {
	d := largeCluster(b, 200, 1000)
	text := mustEncode(b, clustertest.MustApply(b, d, metadata.SetLeader{Shard: 500, Node: d.Shards[499].Replicas[1], Term: 2}))
	known, err := new(metadata.Decoded).DecodeNext(mustEncode(b, d))
	if err != nil {
		b.Fatal(err)
	}
	p := Planner{}
	p.EnsureDefaults()
	for name, work := range map[string]func() error{
		"decode whole":  func() error { _, err := metadata.Decode(text); return err },
		"decode change": func() error { _, err := known.DecodeNext(text); return err },
		"plan":          func() error { _, err := p.Plan(d, nil, 0); return err },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := work(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func lines(list ...string) (out [][]byte) {
	for _, l := range list {
		out = append(out, []byte(l))
	}
	return out
}
