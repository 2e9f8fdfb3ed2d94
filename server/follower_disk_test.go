package server

import (
	"testing"

	"github.com/larder-db/larder/internal/sys/diskwatch"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestFollowerWithABadDiskForwardsWithoutTheLock holds the shard's lock, as Apply does while it loads a key. The group would refuse
// the reads too, but it is asked under that lock.
func TestFollowerWithABadDiskForwardsWithoutTheLock(t *testing.T) {
	t.Setenv(electionTimeout, "500") // it determines when a disk counts as stalled; the follower is a learner, so no election can follow
	leader := start(t, memberLines(t, nil, "leader-balancing no")...)
	follower := start(t, memberLines(t, leader, "leader-balancing no")...)
	c, n := follower.dial(), follower.host.Node
	servertest.Eventually(t, "the follower has a replica with the key", func() bool {
		return c.Do("SET", "k", "v") == "+OK\r\n" && len(n.Local()) > 0 && n.Local()[0].Engine.Keys().Stats().Entries > 0
	})

	sh, health := n.Local()[0], n.Health()
	defer health.Disk.Begin(diskwatch.Read, 0).End()
	servertest.Eventually(t, "the disk counts as stalled", health.DiskIsStalled)
	keys := sh.Engine.Keys()
	keys.PauseSlotFills(true)
	servertest.Eventually(t, "the key is cold", func() bool {
		if sh.Group.Checkpoint() != nil || n.Reload() != nil {
			return false
		}
		keys.Lock()
		if keys.AllWarm() {
			keys.Unlock()
			return false
		}
		return true
	})
	defer keys.Unlock()

	c.Must("GET k", servertest.Bulk("v"))
	c.Must("DEL absent", ":0\r\n") // it would get a dry run
}
