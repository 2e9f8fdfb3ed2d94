package cluster

import (
	"bytes"
	"reflect"
	"testing"
)

// large is a document with so many nodes in three zones, and shards that the planner has placed.
func large(t testing.TB, nodes, shards int) Document {
	t.Helper()
	d, err := Found(clusterID, 1, aNode(1, "z1"), shards, 3)
	if err != nil {
		t.Fatal(err)
	}
	d.Nodes = nodesOf(1, nodes, 3)
	for i := range d.Shards {
		d.Shards[i].Born = true
	}
	p := Planner{MaxMoves: shards}
	p.EnsureDefaults()
	if d, err = p.Plan(d, nil, 0); err != nil {
		t.Fatal(err)
	}
	d.Moves = nil
	d = settle(t, d, nil)
	for i := range d.Shards {
		d.Shards[i].Leader, d.Shards[i].Term = d.Shards[i].Replicas[0], 1
	}
	return d
}

func encoded(t testing.TB, d Document) []byte {
	t.Helper()
	text, err := d.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// edited applies the edits from one text to another, and returns the result and how long the edits are.
func edited(old, next []byte) (result []byte, length int) {
	for _, e := range diffEdits(old, next) {
		result = append(append(result, old[e.Offset:e.Offset+e.Length]...), e.Text...)
		length += 16 + len(e.Text)
	}
	return result, length
}

// TestVersionsCostWhatChanges: the edits between two versions are short, whatever the document's size, and a node that decodes only what
// has changed gets the same document.
func TestVersionsCostWhatChanges(t *testing.T) {
	d := large(t, 60, 300)
	d.Users = &Users{Version: 1, List: []User{{Line: append([]byte("default on "), bytes.Repeat([]byte("~keys "), 1000)...), Born: 1}}}
	known, err := new(decoded).decodeNext(encoded(t, d))
	if err != nil {
		t.Fatal(err)
	}
	s := d.Shards[150]
	for _, o := range []Op{
		SetLeader{s.ID, s.Replicas[1], 10},
		Join{Node: aNode(61, `"},{"id":`)},
		MoveReplica{Shard: s.ID, From: s.Replicas[2], To: id(61)},
		EndMove{d.NextID, id(61)},
		AddShards{2},
		RemoveShard{301},
	} {
		d = must(t, d, o)
		text := encoded(t, d)
		if result, length := edited(known.text, text); !bytes.Equal(result, text) || length > 2000 {
			t.Errorf("%T: edits of %d bytes for a document of %d; they are right: %t", o, length, len(text), bytes.Equal(result, text))
		}
		next, err := known.decodeNext(text)
		if err != nil || !reflect.DeepEqual(*next.Document, d) {
			t.Fatalf("%T: another document is decoded: %v", o, err)
		}
		if &next.Shards[0].Replicas[0] != &known.Shards[0].Replicas[0] {
			t.Errorf("%T: a shard that has not changed was decoded again", o)
		}
		known = next
	}
}

// FuzzNextVersion: whatever the bytes of a version are, its edits make them, and it is decoded as it is without the version before.
func FuzzNextVersion(f *testing.F) {
	d := three(f, 3)
	old := encoded(f, d)
	known, err := new(decoded).decodeNext(old)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(encoded(f, must(f, d, SetLeader{2, id(3), 9})))
	for _, change := range [][2]string{
		{`"shards":[`, `"shards": [`}, {`},{`, `} ,{`}, {`},{`, `},,{`}, {`"born":true`, `"borne":true`}, {`}]}`, `}],"nodes":[]}`}, {`}]}`, `}]`},
		{`"nodes":[`, `"nodes":[],"nodes":[`}, {`"id":2`, `"id":1`},
	} {
		f.Add(bytes.Replace(old, []byte(change[0]), []byte(change[1]), 1))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if result, _ := edited(old, text); !bytes.Equal(result, text) {
			t.Errorf("the edits make %q", result)
		}
		want, wantErr := Decode(text)
		got, err := known.decodeNext(text)
		if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(*got.Document, want) {
			t.Errorf("decoded %+v, %v; want %+v, %v", got.Document, err, want, wantErr)
		}
	})
}

func BenchmarkLargeDocument(b *testing.B) {
	d := large(b, 200, 1000)
	text := encoded(b, must(b, d, SetLeader{500, d.Shards[499].Replicas[1], 2}))
	known, err := new(decoded).decodeNext(encoded(b, d))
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
