package metadata

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// TestDatabaseOpsUpdateSettings checks the result or the refusal of each metadata operation on database settings.
func TestDatabaseOpsUpdateSettings(t *testing.T) {
	self := Node{ID: NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: MinLevel}
	alone, err := Found(strings.Repeat("c", 40), 7, self, 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	cache := DatabaseConfig{DB: 1, MaxBytes: 100, Policy: "allkeys-lru"}
	alone.Databases = []DatabaseConfig{cache}
	standby := alone.Clone()
	standby.Source = strings.Repeat("d", 40)
	size, negative := int64(7), int64(-1)

	for name, c := range map[string]struct {
		d       Cluster
		op      Op
		want    []DatabaseConfig
		refused bool
	}{
		"one option":       {d: alone, op: ConfigureDatabase{DB: 1, MaxBytes: &size}, want: []DatabaseConfig{{DB: 1, MaxBytes: 7, Policy: "allkeys-lru"}}},
		"another database": {d: alone, op: ConfigureDatabase{DB: 0, MaxBytes: &size}, want: []DatabaseConfig{{DB: 0, MaxBytes: 7, Policy: ""}, cache}},
		"defaults":         {d: alone, op: ConfigureDatabase{DB: 1, MaxBytes: new(int64), Policy: new(string)}},
		"negative limit":   {d: alone, op: ConfigureDatabase{DB: 1, MaxBytes: &negative}, refused: true},
		"unknown database": {d: alone, op: ConfigureDatabase{DB: 128, MaxBytes: &size}, refused: true},
		"on a standby":     {d: standby, op: ConfigureDatabase{DB: 1, MaxBytes: &size}, refused: true},
		"follow":           {d: standby, op: FollowDatabases{}},
		"follow no source": {d: alone, op: FollowDatabases{}, refused: true},
	} {
		next, err := c.op.Apply(c.d)
		if errors.Is(err, ErrRefused) != c.refused || !c.refused && !slices.Equal(next.Databases, c.want) {
			t.Errorf("%s: got %v, %v; want %v", name, next.Databases, err, c.want)
		}
		if !slices.Equal(c.d.Databases, []DatabaseConfig{cache}) {
			t.Errorf("%s: the original was modified", name)
		}
	}
}
