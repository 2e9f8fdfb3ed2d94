package keyspace

// nodeWeight is the typical size of a node of a large collection, in bytes.
const nodeWeight = 3000

// SlotWeights is SlotWeightsIn for all databases.
func (ks *Keyspace) SlotWeights() []int64 { return ks.SlotWeightsIn(AllDatabases()) }

// SlotWeightsIn estimates the size of each slot of some databases before compression, from its numbers of keys and nodes. It assumes that all
// keys have the same size. Importing and foreign slots have the weight 0. It does no I/O.
func (ks *Keyspace) SlotWeightsIn(databases DatabaseSet) []int64 {
	ks.RLock()
	defer ks.RUnlock()
	weights := make([]int64, SlotCount)
	for db, sp := range ks.mu.dbs {
		if sp.Len() == 0 || !databases.Has(db) {
			continue
		}
		table := ks.SlotsOf(db)
		bytes, _ := sp.Size()
		perNode := int64(nodeWeight)
		if bytes > 0 {
			perNode = min(perNode, bytes/max(sp.Nodes.Len(), 1))
		}
		perKey := max((bytes-perNode*sp.Nodes.Len())/sp.Len(), 1)
		for slot := range uint16(SlotCount) {
			if table.visible(slot) {
				weights[slot] += perKey*int64(sp.SlotLen(slot)) + perNode*int64(sp.Nodes.SlotLen(slot))
			}
		}
	}
	return weights
}
