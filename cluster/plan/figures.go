package plan

import "github.com/larder-db/larder/cluster/metadata"

// Readers returns a shard's read replicas, which are the last ones in s.Replicas. There are fewer than ReadReplicas if
// the cluster is short of nodes.
func Readers(d *metadata.Cluster, s *metadata.Shard) []metadata.NodeID {
	n := min(max(len(s.Replicas)-d.ReplicationFactor, 0), d.ReadReplicas)
	return s.Replicas[len(s.Replicas)-n:]
}

// Imbalance is the load of the fullest node divided by a fair share, counting only nodes that are up. A fair share is
// the average number of replicas, rounded up, so 1 is the best possible value.
type Imbalance struct {
	Replicas float64 `json:"replicas" doc:"The replicas of the fullest node, divided by the average rounded up"`
	Slots    float64 `json:"slots" doc:"The slots of the fullest node, divided by a fair share of equally sized shards; 1 if databases are placed separately"`
}

// ImbalanceOf measures how evenly replicas and slots are spread over the nodes.
func ImbalanceOf(d *metadata.Cluster) Imbalance {
	type load struct{ replicas, slots int }
	loads := map[metadata.NodeID]load{}
	for _, n := range d.Nodes {
		if n.State == metadata.NodeUp {
			loads[n.ID] = load{}
		}
	}
	var most load
	replicas := 0
	for _, s := range d.Shards {
		for _, id := range s.Replicas {
			if l, up := loads[id]; up {
				l = load{l.replicas + 1, l.slots + metadata.CountSlots(s.Slots)}
				loads[id], most, replicas = l, load{max(most.replicas, l.replicas), max(most.slots, l.slots)}, replicas+1
			}
		}
	}
	if replicas == 0 {
		return Imbalance{1, 1}
	}
	share := float64((replicas + len(loads) - 1) / len(loads))
	if len(d.Placements) > 0 { // the slots of different databases cannot be compared
		most.slots = 0
	}
	return Imbalance{Replicas: float64(most.replicas) / share, Slots: max(float64(most.slots*len(d.Shards))/(share*metadata.Slots), 1)}
}
