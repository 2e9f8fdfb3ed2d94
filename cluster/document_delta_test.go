package cluster

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"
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

// diffAndApply computes the edits from old to next and applies them. It returns the result and the size of the edits.
func diffAndApply(old, next []byte) (result []byte, length int) {
	for _, e := range diffEdits(old, next) {
		result = append(append(result, old[e.Offset:e.Offset+e.Length]...), e.Text...)
		length += 16 + len(e.Text)
	}
	return result, length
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
		text := mustEncode(t, d)
		if result, length := diffAndApply(known.text, text); !bytes.Equal(result, text) || length > 2000 {
			t.Errorf("%T: edits of %d bytes for metadata of %d; correct result: %t", o, length, len(text), bytes.Equal(result, text))
		}
		next, err := known.decodeNext(text)
		if err != nil || !reflect.DeepEqual(*next.Document, d) {
			t.Fatalf("%T: incremental decoding gives different metadata: %v", o, err)
		}
		if &next.Shards[0].Replicas[0] != &known.Shards[0].Replicas[0] {
			t.Errorf("%T: a shard that has not changed was decoded again", o)
		}
		known = next
	}
}

// TestChangeOfOneUserIsSmall checks that the other users are neither logged nor decoded again.
func TestChangeOfOneUserIsSmall(t *testing.T) {
	var set [][]byte
	for i := range 300 {
		set = append(set, fmt.Appendf(nil, "tenant%03d on ~tenant%d:* +@all", i, i))
	}
	d := mustApply(t, threeNodeCluster(t, 3), ChangeUsers{Set: set})
	known, err := new(decoded).decodeNext(mustEncode(t, d))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range []ChangeUsers{
		{Set: lines("a on")}, {Set: lines("z on")}, {Set: lines("tenant100 off")}, {Set: lines("tenant100b off")},
		{Remove: []string{"a"}}, {Remove: []string{"z"}}, {Remove: []string{"tenant010", "tenant011"}},
	} {
		o.Version = d.Users.Version
		d = mustApply(t, d, o)
		text, err := known.encodeNext(&d)
		if err != nil || !bytes.Equal(text, mustEncode(t, d)) {
			t.Fatalf("%q: incremental encoding gives other bytes: %v", o.Set, err)
		}
		if result, length := diffAndApply(known.text, text); !bytes.Equal(result, text) || length > 1000 {
			t.Errorf("%q: edits of %d bytes for metadata of %d; correct result: %t", o.Set, length, len(text), bytes.Equal(result, text))
		}
		next, err := known.decodeNext(text)
		if err != nil || !reflect.DeepEqual(*next.Document, d) {
			t.Fatalf("%q: incremental decoding gives different metadata: %v", o.Set, err)
		}
		before, _ := findUser(known.Users.List, []byte("tenant299"))
		after, _ := findUser(next.Users.List, []byte("tenant299"))
		if &next.Users.List[after].Line[0] != &known.Users.List[before].Line[0] {
			t.Errorf("%q: a user that has not changed was decoded again", o.Set)
		}
		known = next
	}
}

// FuzzNextVersion checks, for arbitrary bytes, that the edits reproduce them and that incremental decoding agrees with Decode.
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
		if result, _ := diffAndApply(old, text); !bytes.Equal(result, text) {
			t.Errorf("the edits produce %q", result)
		}
		want, wantErr := Decode(text)
		got, err := known.decodeNext(text)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(*got.Document, want) {
			t.Errorf("decoded %+v, %v; want %+v, %v", got.Document, err, want, wantErr)
		}
	})
}

func BenchmarkLargeDocument(b *testing.B) {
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
