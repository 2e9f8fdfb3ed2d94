package keyspace

import (
	"github.com/larder-db/larder/engine/front"
)

// StoredData describes the data as of the last checkpoint.
type StoredData struct {
	Index   uint64       // of the checkpoint
	Records int64        // keys, notes and nodes
	Growth  front.Growth // as Keyspace.Growth returned it then

	spaces     *[]spaceGrowth // the namespaces whose size had changed; a pointer, so that the struct is comparable
	slots      *Ownership
	placements *placements
}

// spaceGrowth has the results of front.Space.Growth and Guesses for the namespace with a given number.
type spaceGrowth struct {
	number         uint32
	bytes, guesses int64
}

// growthOf returns the growth of a namespace as of the checkpoint.
func (d *StoredData) growthOf(sp *front.Space) spaceGrowth {
	if d.spaces != nil {
		for _, g := range *d.spaces {
			if g.number == sp.Number {
				return g
			}
		}
	}
	return spaceGrowth{}
}

// StoredData returns the description of the last checkpoint. It needs no lock.
func (ks *Keyspace) StoredData() StoredData { return *ks.stored.Load() }

// Growth returns running totals of the changes in the size of the data, excluding the backlog.
func (ks *Keyspace) Growth() front.Growth {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.front.Growth()
}

// measureStoredLocked describes the current data, for a checkpoint that begins now.
func (ks *Keyspace) measureStoredLocked() StoredData {
	d := StoredData{Growth: ks.front.Growth(), spaces: new([]spaceGrowth), slots: ks.Ownership(), placements: new(ks.mu.placements)}
	for _, sp := range ks.mu.dbs {
		d.Records += sp.Len() + sp.Nodes.Len()
		if bytes := sp.Growth(); bytes != 0 || sp.Guesses() > 0 {
			*d.spaces = append(*d.spaces, spaceGrowth{sp.Number, bytes, sp.Guesses()})
		}
	}
	return d
}

func (ks *Keyspace) publishStored(index uint64, d StoredData) {
	d.Index = index
	ks.stored.Store(&d)
}
