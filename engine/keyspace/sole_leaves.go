package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Many large collections are only just large: a timeline or a leaderboard often has a single leaf per tree. Nearly every command on
// such a collection needs those leaves, and its root names them, so no trial (probe.go) has to find them.

// FetchSoleLeaves loads the nodes of the large collections among the resident keys, if all of those have single leaves. It reports
// whether commands on the keys may still miss nodes. It ignores errors, which a trial reports if its command needs the node.
func (ks *Keyspace) FetchSoleLeaves(keys []Key) (needsTrials bool) {
	var set ColdSet
	ks.mu.rLockDuringEntry()
	for i := 0; i < len(keys) && !needsTrials; i++ {
		needsTrials = !ks.collectSoleLeavesLocked(&set, keys[i]) || set.Len() > maxFillsPerCall
	}
	ks.mu.RUnlock()
	return needsTrials || ks.fetchAndWait(&set, true) != nil
}

// collectSoleLeavesLocked adds the cold nodes of a key to a set. It returns false if they cannot be listed.
func (ks *Keyspace) collectSoleLeavesLocked(set *ColdSet, k Key) (ok bool) {
	it, at, mayBeCold := ks.findLargeLocked(k, true)
	if !mayBeCold {
		return true
	}
	leaves, n := collection.SoleLeaves(it.Kind, it.Value)
	for _, id := range leaves[:n] {
		var key [front.NodeKeySize]byte
		hash := front.NodeHash(collection.Number(it.Value), id)
		if l := ks.front.Find(at.nodes, at.slot, hash, front.AppendNodeKey(key[:0], at.slot, hash)); !l.Known() && !l.Final() {
			ks.addColdLocked(set, &l)
		}
	}
	return n > 0
}

// findLargeLocked returns the root of the large collection at a resident key, and the place of its nodes. If onlyCold is set, it
// ignores a collection whose nodes are known to be resident.
func (ks *Keyspace) findLargeLocked(k Key, onlyCold bool) (root front.Item, at placement, found bool) {
	sp := ks.mu.dbs[k.DB]
	if sp.Nodes.Len() == 0 && len(ks.mu.placements) == 0 {
		return root, at, false
	}
	slot, hash := ks.front.Place(sp, k.Key)
	at = ks.mu.placements.lookup(sp, slot, k.Key)
	if onlyCold && at.nodes.Complete(at.slot) {
		return root, at, false
	}
	if l := ks.front.Find(sp, slot, hash, k.Key); l.Known() {
		root = ks.front.Item(&l)
	}
	return root, at, root.Enc == value.Large
}
