package metadata

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

func TestCopyDefinitions(t *testing.T) {
	d := oneNodeCluster(t, 2, 1)
	d.Shards[0].Born, d.Shards[1].Born = true, true
	indexes := []keyspace.IndexDefinition{{Name: "\xff", Spec: "\x00\xfe"}}
	feeds := []keyspace.FeedDefinition{{DB: 0, Name: "a"}, {DB: 3, Name: "b"}}
	op := CopyDefinitions{Shard: 1, Definitions: NewDefinitions(0, indexes, feeds)}
	encoded, err := EncodeOp(op)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := DecodeOp(encoded)
	if err != nil {
		t.Fatal(err)
	}
	d = mustApply(t, d, CopyDefinitions{Shard: 1, Definitions: NewDefinitions(3, indexes, feeds)}, decoded)
	if other := d.DefinitionsOf(3); !d.DefinitionsOf(0).Equal(op.Definitions) || len(other.Feeds) != 1 || other.Indexes != nil {
		t.Errorf("got the copies %+v", d.Definitions)
	}
	if dropped := mustApply(t, d, CopyDefinitions{Shard: 1}); len(dropped.Definitions) != 1 || len(d.Definitions) != 2 {
		t.Errorf("got %+v after a drop, and %+v before it", dropped.Definitions, d.Definitions)
	}
	for name, change := range map[string]func(*Cluster, *CopyDefinitions){
		"during a recovery":     func(d *Cluster, _ *CopyDefinitions) { d.Shards[0].Recovery = &Recovery{} },
		"from a replaced group": func(d *Cluster, _ *CopyDefinitions) { d.Shards[0].Fence++ },
		"from another shard":    func(_ *Cluster, o *CopyDefinitions) { o.Shard = 2 },
		"of no database":        func(_ *Cluster, o *CopyDefinitions) { o.Definitions.DB = -1 },
	} {
		d, op := d.Clone(), op
		change(&d, &op)
		if _, err := op.Apply(d); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	indexes[0].Spec = strings.Repeat("x", MaxIndexCopyBytes)
	if c := NewDefinitions(0, indexes, feeds); !c.TooLarge || c.Indexes != nil || len(c.Feeds) != 1 {
		t.Errorf("large indexes: TooLarge=%t, with %d indexes and %d feeds", c.TooLarge, len(c.Indexes), len(c.Feeds))
	}
}
