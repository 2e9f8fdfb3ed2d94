package keyspace

import "github.com/larder-db/larder/engine/front"

// StoredData describes the data as of the last checkpoint.
type StoredData struct {
	Index   uint64       // of the checkpoint
	Records int64        // keys, notes and nodes
	Growth  front.Growth // as Keyspace.Growth returned it then
}

// StoredData returns the description of the last checkpoint. It needs no lock.
func (ks *Keyspace) StoredData() StoredData { return *ks.stored.Load() }

// Growth returns running totals of the changes in the size of the data, excluding the backlog.
func (ks *Keyspace) Growth() front.Growth {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	return ks.front.Growth()
}

// measureStoredLocked describes the current data, for a checkpoint that begins now.
func (ks *Keyspace) measureStoredLocked() StoredData {
	d := StoredData{Growth: ks.front.Growth()}
	for _, sp := range ks.mu.dbs {
		d.Records += sp.Len() + sp.Nodes.Len()
	}
	return d
}

func (ks *Keyspace) publishStored(index uint64, d StoredData) {
	d.Index = index
	ks.stored.Store(&d)
}
