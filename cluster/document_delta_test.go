package cluster

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/engine/command"
)

// largeCluster returns the metadata of a cluster in three zones, with shards placed by the planner.
func largeCluster(t testing.TB, nodes, shards int) Document {
	t.Helper()
	d, err := Found(clusterID, 1, makeNode(1, "z1"), shards, 3)
	if err != nil {
		t.Fatal(err)
	}
	d.Nodes = makeNodes(1, nodes, 3)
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

func mustEncode(t testing.TB, d Document) []byte {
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
func nextVersion(t *testing.T, known decoded, d Document, maxEdits int) decoded {
	t.Helper()
	text := mustEncode(t, d)
	edits, err := known.editsTo(&d)
	if err != nil {
		t.Fatal(err)
	}
	if result, length := applyEdits(mustEncode(t, *known.Document), edits); !bytes.Equal(result, text) || length > maxEdits {
		t.Errorf("version %d: edits of %d bytes for metadata of %d; correct result: %t", d.Version, length, len(text), bytes.Equal(result, text))
	}
	next, err := known.decodeNext(text)
	if err != nil || !bytes.Equal(mustEncode(t, *next.Document), text) {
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
	d.Users = &Users{Version: 1, List: []User{{Line: append([]byte("default on "), bytes.Repeat([]byte("~keys "), 1000)...), Born: 1}}}
	known, err := new(decoded).decodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	s := d.Shards[150]
	for _, o := range []Op{
		SetLeader{s.ID, s.Replicas[1], 10},
		Join{Node: makeNode(61, `"},{"id":`)},
		MoveReplica{Shard: s.ID, From: s.Replicas[2], To: id(61)},
		EndMove{d.NextID, id(61)},
		AddShards{2},
		RemoveShard{301},
	} {
		d = mustApply(t, d, o)
		next := nextVersion(t, known, d, 2000)
		if !reflect.DeepEqual(*next.Document, d) {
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
	d := mustApply(t, threeNodeCluster(t, 3), ChangeUsers{Set: tenants(300)})
	known, err := new(decoded).decodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range []ChangeUsers{
		{Set: lines("a on")}, {Set: lines("z on")}, {Set: lines("tenant100 off")}, {Set: lines("tenant100b off")},
		{Remove: []string{"a"}}, {Remove: []string{"z"}}, {Remove: []string{"tenant010", "tenant011"}},
		{Set: lines("a on", "tenant150 off", "z on"), Remove: []string{"tenant020", "tenant280"}},
	} {
		o.Version = d.Users.Version
		d = mustApply(t, d, o)
		next := nextVersion(t, known, d, 1000)
		before, _ := findUser(known.Users.List, []byte("tenant299"))
		after, _ := findUser(next.Users.List, []byte("tenant299"))
		if &next.Users.List[after].Line[0] != &known.Users.List[before].Line[0] {
			t.Errorf("%q: a user that has not changed was decoded again", o.Set)
		}
		known = next
	}
}

// TestIncrementalValidationOfUsers checks that a list that may be unsorted gets the same verdict after any valid one.
func TestIncrementalValidationOfUsers(t *testing.T) {
	user := rapid.Map(rapid.StringMatching("[a-f] (on|off)"), func(line string) User { return User{Line: []byte(line)} })
	byName := func(a, b User) int { return bytes.Compare(nameOf(a.Line), nameOf(b.Line)) }
	rapid.Check(t, func(t *rapid.T) {
		valid := rapid.SliceOfDistinct(user, func(u User) string { return userName(u.Line) }).Draw(t, "valid")
		slices.SortFunc(valid, byName)
		from := rapid.IntRange(0, len(valid)).Draw(t, "from")
		to := rapid.IntRange(0, len(valid)).Draw(t, "to")
		users := slices.Concat(valid[:from], rapid.SliceOfN(user, 0, 2).Draw(t, "added"), valid[to:])
		want := 0
		for i := 1; i < len(users); i++ {
			if byName(users[i-1], users[i]) >= 0 {
				want++
			}
		}
		var f problems
		if validateUsers(&f, users, valid); len(f) != want {
			t.Errorf("got the problems %v, want %d", f, want)
		}
	})
}

// TestEditsAddAndRemoveAllUsers covers the versions that have no list of users, or an empty one.
func TestEditsAddAndRemoveAllUsers(t *testing.T) {
	d := threeNodeCluster(t, 3)
	known, err := new(decoded).decodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	for i, o := range []ChangeUsers{
		{Set: lines("a on", "b on")}, {Set: lines("c on"), Remove: []string{"a", "b"}}, {Remove: []string{"c"}}, {Set: lines("d on")},
	} {
		o.Version = uint64(i)
		d = mustApply(t, d, o)
		known = nextVersion(t, known, d, 1000)
	}
	d.Users = &Users{Version: 9, List: slices.Repeat([]User{{Line: make([]byte, 1<<20)}}, 7)}
	if _, err := known.editsTo(&d); err == nil {
		t.Error("edits beyond MaxDocument were accepted")
	}
}

// FuzzNextVersion checks, for arbitrary bytes, that incremental decoding agrees with Decode, and that edits lead back from them.
func FuzzNextVersion(f *testing.F) {
	d := threeNodeCluster(f, 3)
	old := mustEncode(f, mustApply(f, d, ChangeUsers{Set: lines("a on", "b off")}))
	known, err := new(decoded).decodeNext(old)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(mustEncode(f, mustApply(f, d, SetLeader{2, id(3), 9})))
	for _, change := range [][2]string{
		{`"shards":[`, `"shards": [`}, {`},{`, `} ,{`}, {`},{`, `},,{`}, {`"born":true`, `"borne":true`}, {`}]}`, `}],"nodes":[]}`}, {`}]}`, `}]`},
		{`"nodes":[`, `"nodes":[],"nodes":[`}, {`"id":2`, `"id":1`},
		{`"list":[`, `"list": [`}, {`"list":[`, `"list":[],"list":[`}, {`"born":1}]`, `"born":1}],"list":null`}, {`"born":1}]`, `"born":2}]`},
	} {
		f.Add(bytes.Replace(old, []byte(change[0]), []byte(change[1]), 1))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		want, wantErr := Decode(text)
		got, err := known.decodeNext(text)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(*got.Document, want) {
			t.Errorf("decoded %+v, %v; want %+v, %v", got.Document, err, want, wantErr)
		}
		if err != nil {
			return
		}
		edits, err := got.editsTo(known.Document)
		if result, _ := applyEdits(text, edits); err != nil || !bytes.Equal(result, old) {
			t.Errorf("the edits produce %q, %v", result, err)
		}
	})
}

func BenchmarkLargeMetadata(b *testing.B) {
	d := largeCluster(b, 200, 1000)
	text := mustEncode(b, mustApply(b, d, SetLeader{500, d.Shards[499].Replicas[1], 2}))
	known, err := new(decoded).decodeNext(mustEncode(b, d))
	if err != nil {
		b.Fatal(err)
	}
	p := Planner{}
	p.EnsureDefaults()
	for name, work := range map[string]func() error{
		"decode whole":  func() error { _, err := Decode(text); return err },
		"decode change": func() error { _, err := known.decodeNext(text); return err },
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
