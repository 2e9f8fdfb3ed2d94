package simulation

import (
	"net/http"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// The leader of a shard learns of its removal first, and closes its replica. The others then hold an election.
func TestRemovalOfAShardIsNoFailover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 2)
		r.start()
		r.migrate(2, 1, metadata.Range{From: 8192, To: 16383})
		leader := r.metaLeader()
		r.appoint(2, leader)
		heal := r.setLinks(LinkState{Delay: 50 * time.Millisecond}, r.links(leader.index, r.others(leader), true, true)...)
		r.call(http.MethodDelete, "/v1/shards/2", nil, nil)
		r.await("the replicas are deleted", func() bool { return r.countLogLines("deleting its copy") == 3 })
		heal()
		time.Sleep(3 * time.Second)
		if count := r.countLogLines("event=failover"); count > 0 {
			t.Errorf("the nodes have logged %d failovers, want none", count)
		}

		r.appoint(1, leader)
		leader.Kill()
		r.await("the loss of a shard with slots is a failover", func() bool { return r.countLogLines("event=failover shard=1") == 1 })
	})
}
