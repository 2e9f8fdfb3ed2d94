package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/integration/history"
)

// These faults aim at a node's votes and identity. The general faults of disks reach them too, but rarely during a write.

const votesFile, identityFile = "raft.db", "node.json"

// crashAtSync cuts the node's power around one of the next syncs of its votes, its identity or its data directory, and restarts it
// at once. It reports whether there was such a sync.
func (n *Node) crashAtSync(maxSyncs int, rng *rand.Rand) bool {
	dir := n.dataDir()
	w := newTripwire(1+rng.IntN(maxSyncs), func(op errorfs.Op) bool {
		name := filepath.Base(op.Path)
		return op.Kind == errorfs.OpFileSync && (op.Path == dir || strings.HasPrefix(name, votesFile) || strings.HasPrefix(name, identityFile))
	}, func() { time.Sleep(time.Millisecond) })
	n.disk.tripwire.Store(w)
	select {
	case <-w.fired:
	case <-time.After(3 * time.Second):
		return false
	}
	time.Sleep(pick(rng, 0, 0, 5*time.Millisecond))
	n.crash(pick(rng, 0, 50), rng.Uint64())
	n.Start()
	return true
}

// crashDuringElection restarts a leader, and cuts the power of another node while that stores a term or a vote.
func crashDuringElection(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	order := c.leaderFirst(s.Nodes)
	leader, voter := c.Members[order[0]], c.Members[order[1]]
	leader.Kill()
	leader.Start()
	description := fmt.Sprintf("power failure of %s in the election after a kill of %s", voter.name(), leader.name())
	if !voter.crashAtSync(6, rng) {
		description = skipped + " " + description
	}
	return description, noUndo
}

// failedVote restarts a leader, and makes the sync of another node's vote fail. That node must exit, and is restarted.
func failedVote(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	order := c.leaderFirst(s.Nodes)
	leader, voter := c.Members[order[0]], c.Members[order[1]]
	description := fmt.Sprintf("failed vote of %s after a kill of %s", voter.name(), leader.name())
	voter.disk.failNextVote.Store(true)
	leader.Kill()
	leader.Start()
	for deadline := time.Now().Add(3 * time.Second); voter.disk.failNextVote.Load() && time.Now().Before(deadline); {
		time.Sleep(pollInterval)
	}
	if voter.disk.failNextVote.Swap(false) {
		return skipped + " " + description, noUndo
	}
	if time.Sleep(pollInterval); !voter.process.hasExited.Load() {
		c.fail(fmt.Errorf("no exit has followed the %s", description))
	}
	voter.crash(pick(rng, 0, 50, 100), rng.Uint64())
	voter.Start()
	return description, noUndo
}

// crashDuringJoin wipes a node, and cuts its power while it creates its new identity and joins.
func crashDuringJoin(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	description, awaitReturn := wipe(c, s, rng)
	if !c.Members[s.Nodes[0]].crashAtSync(32, rng) {
		return skipped + " the power failure after: " + description, awaitReturn
	}
	return description + ", and cut its power while it joins", awaitReturn
}

// damageRealFile flips a bit of a file in the data directory, truncates it or removes it. A server that has the file open
// keeps the intact one, as if that were cached.
func (n *Node) damageRealFile(name string, rng *rand.Rand) error {
	path := filepath.Join(n.dataDir(), name)
	data, err := os.ReadFile(path)
	if err = errors.Join(err, os.Remove(path)); err != nil || len(data) == 0 || rng.IntN(4) == 0 {
		return err
	}
	if name == votesFile { // most of it is unused, and a scrub would rightly leave a harmless flip in place
		data = data[:rng.IntN(2*realPageSize)]
	} else if at := rng.IntN(len(data)); rng.IntN(3) == 0 {
		data = data[:at]
	} else {
		data[at] ^= 1 << rng.IntN(8)
	}
	return os.WriteFile(path, data, 0o600)
}

// damageVitalFile damages a node's votes or a copy of its identity. A scrub must repair the file durably, and a restart that of
// the identity too.
func damageVitalFile(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, name := c.Members[s.Nodes[0]], pick(rng, votesFile, identityFile, identityFile+"-copy")
	description := fmt.Sprintf("damage to %s of %s", name, n.name())
	if !c.requireIntact("before the " + description) {
		return skipped + " " + description, noUndo
	}
	path := filepath.Join(n.dataDir(), identityFile)
	before, err := os.ReadFile(path)
	if name != votesFile && rng.IntN(2) == 0 {
		n.Stop()
	}
	err = errors.Join(err, n.damageRealFile(name, rng))
	n.Start()
	err = errors.Join(err, c.awaitIntact(recoveryTimeout))
	n.crash(0, 0)
	n.Start()
	err = errors.Join(err, c.AwaitHealthy())
	if after, _ := os.ReadFile(path); string(after) != string(before) {
		err = errors.Join(err, fmt.Errorf("the identity is %q, want %q", after, before))
	}
	if err != nil {
		c.fail(fmt.Errorf("after the %s: %w", description, err))
	}
	return description, noUndo
}
