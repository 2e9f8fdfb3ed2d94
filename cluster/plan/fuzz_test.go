package plan

import (
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

func FuzzDecode(f *testing.F) {
	d := clustertest.OneNode(f, 2, 3)
	b, _ := d.Encode()
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := metadata.Decode(b)
		if err != nil {
			return
		}
		metadata.NewView(&d)
		p := Planner{}
		p.EnsureDefaults()
		if next, _, err := metadata.ApplyChange(d, func(d metadata.Cluster) (metadata.Cluster, error) { return p.Plan(d, nil, 0) }); err != nil {
			t.Fatalf("planning failed on valid metadata: %v: %+v", err, next)
		}
	})
}
