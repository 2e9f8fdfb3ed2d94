package metadata

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// MaxIndexCopyBytes limits the copy of the indexes, because each node decodes the metadata after each change. Feeds have low limits
// of their own.
const MaxIndexCopyBytes = 512 << 10

// Definitions is a copy of a database's search indexes and feeds, for a shard that is recovered empty. No other shard need have them.
type Definitions struct {
	DB int `json:"db"`
	// Indexes includes the aliases.
	Indexes []IndexDefinition `json:"indexes,omitempty"`
	// Feeds has results of keyspace.FeedDefinition.Encode.
	Feeds [][]byte `json:"feeds,omitempty"`
	// TooLarge is set in place of Indexes, if they exceed MaxIndexCopyBytes.
	TooLarge bool `json:"too_large,omitempty"`
}

// IndexDefinition is a keyspace.IndexDefinition, whose strings need not be UTF-8.
type IndexDefinition struct {
	Name []byte `json:"name"`
	Spec []byte `json:"spec"`
}

// NewDefinitions returns the copy of a database's definitions, given all those of a shard.
func NewDefinitions(db int, indexes []keyspace.IndexDefinition, feeds []keyspace.FeedDefinition) Definitions {
	c := Definitions{DB: db}
	for _, f := range feeds {
		if f.DB == db {
			c.Feeds = append(c.Feeds, f.Encode())
		}
	}
	if db != keyspace.IndexedDB {
		return c
	}
	size := 0
	for _, x := range indexes {
		size += len(x.Name) + len(x.Spec)
	}
	if c.TooLarge = size > MaxIndexCopyBytes; !c.TooLarge {
		for _, x := range indexes {
			c.Indexes = append(c.Indexes, IndexDefinition{[]byte(x.Name), []byte(x.Spec)})
		}
	}
	return c
}

// Equal reports whether two copies are the same.
func (c Definitions) Equal(other Definitions) bool {
	sameIndex := func(a, b IndexDefinition) bool { return bytes.Equal(a.Name, b.Name) && bytes.Equal(a.Spec, b.Spec) }
	return c.DB == other.DB && c.TooLarge == other.TooLarge && slices.EqualFunc(c.Feeds, other.Feeds, bytes.Equal) &&
		slices.EqualFunc(c.Indexes, other.Indexes, sameIndex)
}

// DefinitionsOf returns the copy of a database's definitions, which may be empty.
func (d *Cluster) DefinitionsOf(db int) Definitions {
	if c := Find(d.Definitions, func(c *Definitions) bool { return c.DB == db }); c != nil {
		return *c
	}
	return Definitions{DB: db}
}

// CopiesDefinitions reports whether a shard keeps the copy of a database's definitions current. That is the owner of its first slot.
func (d *Cluster) CopiesDefinitions(s *Shard, db int) bool {
	slots := d.SlotsIn(db, s)
	return s.Born && s.Recovery == nil && len(slots) > 0 && slots[0].From == 0
}

// CopyDefinitions replaces the copy of a database's definitions. Shard and Fence identify the Raft group that has them.
type CopyDefinitions struct {
	Shard       uint32      `json:"shard"`
	Fence       uint64      `json:"fence"`
	Definitions Definitions `json:"definitions"`
}

// Apply implements Op.
func (o CopyDefinitions) Apply(d Cluster) (Cluster, error) {
	db, s := o.Definitions.DB, d.Shard(o.Shard)
	if db < 0 || db >= keyspace.Databases || s == nil || s.Fence != o.Fence || !d.CopiesDefinitions(s, db) {
		return d, Refuse("shard %d does not serve the first slot of database %d", o.Shard, db)
	}
	if d.DefinitionsOf(db).Equal(o.Definitions) {
		return d, nil
	}
	var all []Definitions
	for _, c := range d.Definitions {
		if c.DB != db {
			all = append(all, c)
		}
	}
	if !o.Definitions.Equal(Definitions{DB: db}) {
		all = append(all, o.Definitions)
	}
	slices.SortFunc(all, func(a, b Definitions) int { return cmp.Compare(a.DB, b.DB) })
	d = d.Clone()
	d.Definitions = all
	return d, nil
}
