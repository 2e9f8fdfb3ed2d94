package main

import (
	"fmt"
	"slices"
	"time"
)

// placementPollInterval is shorter than the copy of a replica or a migration, so that a placementWatch misses none.
const placementPollInterval = 250 * time.Millisecond

// placement has the shard of each slot. It names nodes by their client addresses.
type placement []*shardStatus

func placementOf(status clusterStatus) placement {
	p := make(placement, slotCount)
	for _, sh := range status.Shards {
		sh.Leader = status.clientOf(sh.Leader)
		for i, id := range sh.Replicas {
			sh.Replicas[i] = status.clientOf(id)
		}
		slices.Sort(sh.Replicas)
		for _, r := range sh.Slots {
			for slot := r.From; slot <= r.To; slot++ {
				p[slot] = &sh
			}
		}
	}
	return p
}

// slotsOn returns the number of slots of which a node has a replica.
func (p placement) slotsOn(node string) (n int) {
	for _, sh := range p {
		if slices.Contains(sh.Replicas, node) {
			n++
		}
	}
	return n
}

// copiesSince returns the number of replicas of slots that were made since an earlier placement, and whether anything has
// moved. A slot that has changed its shard was copied to all replicas.
func (p placement) copiesSince(earlier placement) (copies int, changed bool) {
	for slot, sh := range p {
		was := earlier[slot]
		for _, node := range sh.Replicas {
			if sh.ID != was.ID || !slices.Contains(was.Replicas, node) {
				copies++
			}
		}
		changed = changed || sh.Leader != was.Leader
	}
	return copies, changed || copies > 0
}

// placementWatch follows the placement of a cluster.
type placementWatch struct {
	cluster  *cluster
	current  placement
	copies   int       // see placement.copiesSince
	changes  int       // polls that have found a change
	activeAt time.Time // of the last poll that has found a change, a move or a migration
}

func (w *placementWatch) poll() error {
	status, err := w.cluster.status()
	if err != nil {
		return err
	}
	p := placementOf(status)
	if slot := slices.Index(p, nil); slot >= 0 {
		return fmt.Errorf("slot %d has no shard", slot)
	}
	changed := false
	if w.current != nil {
		var copies int
		copies, changed = p.copiesSince(w.current)
		w.copies += copies
	}
	if changed {
		w.changes++
	}
	if changed || len(status.Moves)+len(status.Migrations) > 0 {
		w.activeAt = time.Now()
	}
	w.current = p
	return nil
}

// awaitRest waits until nothing has moved for the time quiet, and returns when that began.
func (w *placementWatch) awaitRest(quiet time.Duration) (time.Time, error) {
	w.activeAt = time.Now()
	err := w.cluster.b.poll(migrationTimeout, placementPollInterval, func() (bool, error) {
		err := w.poll()
		return time.Since(w.activeAt) >= quiet, err
	})
	return w.activeAt, err
}

// watch follows the placement for a fixed time.
func (w *placementWatch) watch(duration time.Duration) error {
	end := time.Now().Add(duration)
	return w.cluster.b.poll(duration+clusterTimeout, time.Second, func() (bool, error) { return time.Now().After(end), w.poll() })
}
