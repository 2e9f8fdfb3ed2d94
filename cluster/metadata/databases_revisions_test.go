package metadata

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// settingsCluster applies operations to the metadata of a cluster whose shards log the settings of databases.
type settingsCluster struct {
	*testing.T
	d Cluster
}

func newSettingsCluster(t *testing.T) *settingsCluster {
	self := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: MinLevel}
	d, err := Found(strings.Repeat("c", 40), 7, self, 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	d.Nodes = append(d.Nodes, Node{ID: "x", FeatureLevel: MinLevel}, Node{ID: "y", FeatureLevel: MinLevel})
	return &settingsCluster{t, d}
}

// apply applies an operation, and checks the limit of database 1 afterwards.
func (c *settingsCluster) apply(step string, o Op, want int64) {
	c.Helper()
	next, err := o.Apply(c.d)
	if got, _ := FindDatabase(next.Databases, 1); err != nil || got.MaxBytes != want {
		c.Fatalf("%s: the limit is %d, want %d; error: %v", step, got.MaxBytes, want, err)
	}
	c.d = next
}

func limitDirective(node NodeID, maxBytes int64) OfferDirectives {
	return OfferDirectives{Node: node, Directives: []DatabaseConfig{{DB: 1, MaxBytes: maxBytes}}}
}

func setLimit(maxBytes int64) Op { return ConfigureDatabase{DB: 1, MaxBytes: &maxBytes} }

func TestDirectiveAppliesOnlyWhenNewOrChanged(t *testing.T) {
	c := newSettingsCluster(t)
	c.apply("new", limitDirective("x", 10), 10)
	c.apply("DB.CONFIG", setLimit(0), 0)
	c.apply("restart", limitDirective("x", 10), 0)
	c.apply("another node", limitDirective("y", 10), 0)
	c.apply("changed", limitDirective("x", 20), 20)
	c.apply("restart with the old file", limitDirective("y", 10), 20)
	c.apply("DB.CONFIG", setLimit(30), 30)
	c.apply("the same change on another node", limitDirective("y", 20), 30)
	c.apply("restored under a new ID", limitDirective("z", 20), 30)
	c.apply("changed back", limitDirective("x", 10), 10)
	c.apply("DB.CONFIG", setLimit(40), 40)
	c.apply("removed", OfferDirectives{Node: "x"}, 40)
	c.apply("added again", limitDirective("x", 10), 10)

	c.d.Source = strings.Repeat("d", 40)
	c.apply("on a standby", limitDirective("y", 50), 10)
	c.d.Promoted = &Promotion{}
	c.apply("after its promotion", limitDirective("y", 50), 10)
}

func TestDirectiveKeepsSettingsOfEarlierRelease(t *testing.T) {
	c := newSettingsCluster(t)
	c.d.Databases = []DatabaseConfig{{DB: 1, MaxBytes: 100}}
	c.apply("first node", limitDirective("x", 10), 100)
	c.apply("second node, with another file", limitDirective("y", 20), 100)
	c.apply("changed after the upgrade", limitDirective("x", 30), 30)
}

func TestMetadataAdoptsNewerSettingsOfShards(t *testing.T) {
	c := newSettingsCluster(t)
	adopt := func(revision uint64, maxBytes int64) Op {
		return AdoptDatabases{[]keyspace.DatabaseSetting{{DB: 1, Revision: revision, MaxBytes: maxBytes, Directive: "7 "}}}
	}
	c.apply("DB.CONFIG", setLimit(10), 10)
	c.apply("older", adopt(0, 20), 10)
	c.apply("newer", adopt(5, 0), 0)
	c.apply("the directive that the shard knew", limitDirective("x", 7), 0)
	c.apply("same revision", adopt(5, 30), 30)
	if got, want := c.d.DatabaseSettings(), []keyspace.DatabaseSetting{{DB: 1, Revision: 6, MaxBytes: 30, Directive: "7 "}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
