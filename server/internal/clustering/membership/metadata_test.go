package membership

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
)

// replayingStore is a cluster.DocumentStore that has one document in any version.
type replayingStore struct {
	md      metadata.Cluster
	version atomic.Uint64
}

func (s *replayingStore) AppliedIndex() uint64 { return s.version.Load() }
func (s *replayingStore) Clock() int64         { return 0 }

func (s *replayingStore) Detached(_ *command.Command, _ int, _ [][]byte, _ int64, _ uint64, w reply.Writer) (bool, error) {
	d := s.md
	d.Version = s.version.Load()
	text, err := d.Encode()
	w.Bulk(fmt.Appendf(nil, "%d %s", d.Version, text))
	return false, err
}

func TestViewOfAJoinedNodeNeverGoesBack(t *testing.T) {
	const joinedAt = 3
	self := metadata.Node{ID: metadata.NodeID(strings.Repeat("a", 40)), Client: "127.0.0.1:1", Peer: "127.0.0.1:2", FeatureLevel: engine.FeatureLevel}
	d, err := metadata.Found(strings.Repeat("c", 40), 1, self, 1, 3)
	if err != nil {
		t.Fatal(err)
	}
	d.Version = joinedAt
	store := &replayingStore{md: d}
	meta, err := control.OpenMeta(control.MetaOptions{Self: self.ID, Group: struct{ control.MetaPort }{}, Engine: store, Client: &control.Client{}})
	if err != nil {
		t.Fatal(err)
	}
	defer meta.Close()
	m := &Member{}
	m.joinView.Store(metadata.NewView(&d))
	m.Meta.Store(meta)
	for range joinedAt + 1 {
		replayed := store.version.Add(1)
		if err := meta.Refresh(); err != nil {
			t.Fatal(err)
		}
		if got, want := m.View().Metadata.Version, max(replayed, joinedAt); got != want {
			t.Errorf("after the replay of version %d: got version %d, want %d", replayed, got, want)
		}
	}
}
