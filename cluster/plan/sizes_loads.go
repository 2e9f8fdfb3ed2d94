package plan

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/slotstats"
)

const (
	// MaxSlotLoads is the number of slots whose loads a leader reports one by one, for balancing. The others count as equally busy.
	MaxSlotLoads = 512
	// MaxBusySlots is the number of slots that a follower reports, that carry a tag, and that the status lists.
	MaxBusySlots = 8
)

// RequestRate is a number of requests per second.
type RequestRate struct {
	Reads  float32 `json:"reads,omitempty"`
	Writes float32 `json:"writes,omitempty"`
}

func (r RequestRate) plus(o RequestRate) RequestRate {
	return RequestRate{r.Reads + o.Reads, r.Writes + o.Writes}
}

func (r RequestRate) Total() float32 { return r.Reads + r.Writes }

// SlotLoad is the load of a slot.
type SlotLoad struct {
	Slot uint16 `json:"slot"`
	RequestRate
	Tag string `json:"tag,omitempty" doc:"The start of the hash tag or the name of a key that was used recently"`
}

// ReplicaLoads is a node's report on the requests to one replica. Reads count on the node that serves them, and writes on the leader.
type ReplicaLoads struct {
	// Busiest and Rest cover the slots of SizesRequest.Databases, and OtherDatabases the remaining requests.
	Busiest        []SlotLoad  `json:"busiest,omitempty"`
	Rest           RequestRate `json:"rest,omitzero"`
	OtherDatabases RequestRate `json:"other_databases,omitzero"`
	// Databases has the same requests by database.
	Databases map[int]RequestRate `json:"databases,omitempty"`
}

// SetLoads sets r.Loads to a summary of bounded size. r.Leads must be set. slots is SizesRequest.SlotLoads.
func (r *ReplicaSize) SetLoads(report slotstats.Report, slots int) {
	if !r.Leads {
		slots = min(slots, MaxBusySlots)
	}
	r.Loads = ReplicaLoads{}
	limit := min(slots, MaxSlotLoads)
	var busiest []SlotLoad // in descending order; cheaper than sorting all slots for each status request
	for _, l := range report.Loads {
		load := SlotLoad{l.Slot, RequestRate{float32(l.Reads), float32(l.Writes)}, l.Tag}
		rank := sort.Search(len(busiest), func(i int) bool { return busiest[i].Total() < load.Total() })
		busiest = slices.Insert(busiest, rank, load)
		if len(busiest) > limit {
			r.Loads.Rest = r.Loads.Rest.plus(busiest[limit].RequestRate)
			busiest = busiest[:limit]
		}
	}
	for i, load := range busiest {
		if i < MaxBusySlots {
			load.Tag = strings.ToValidUTF8(load.Tag, "?")
		} else {
			load.Tag = ""
		}
		r.Loads.Busiest = append(r.Loads.Busiest, load)
	}
	for _, db := range report.Databases {
		r.Loads.OtherDatabases = r.Loads.OtherDatabases.plus(RequestRate{float32(db.Reads), float32(db.Writes)})
	}
	for _, db := range report.AllDatabases {
		if r.Loads.Databases == nil {
			r.Loads.Databases = map[int]RequestRate{}
		}
		r.Loads.Databases[db.DB] = RequestRate{float32(db.Reads), float32(db.Writes)}
	}
}

func (l *ReplicaLoads) Total() RequestRate {
	total := l.Rest.plus(l.OtherDatabases)
	for _, slot := range l.Busiest {
		total = total.plus(slot.RequestRate)
	}
	return total
}

// NodeLoads returns the load of each node that has reported, in the unit of package autobalance.
func (t *SizeTable) NodeLoads(d *metadata.Cluster) map[metadata.NodeID]float64 {
	loads := map[metadata.NodeID]float64{}
	for _, s := range d.Shards {
		var writes float64
		for _, id := range s.Replicas {
			if n := t.Nodes[id]; n != nil {
				writes += float64(new(n.Replicas[s.ID].Loads).Total().Writes)
			}
		}
		for _, id := range s.Replicas {
			if n := t.Nodes[id]; n != nil {
				r := n.Replicas[s.ID]
				loads[id] += float64(r.Loads.Total().Reads) + autobalance.Usage{Writes: writes}.LoadOn(r.Leads)
			}
		}
	}
	return loads
}

// BusySlot is one of the cluster's busiest slots, with the requests that all its replicas serve.
type BusySlot struct {
	SlotLoad
	Shard uint32 `json:"shard"`
}

// BusySlots returns the busiest slots, in descending order.
func (t *SizeTable) BusySlots(d *metadata.Cluster) []BusySlot {
	list := []BusySlot{}
	for _, s := range d.Shards {
		first := len(list)
		for _, id := range s.Replicas {
			if t.Nodes[id] == nil {
				continue
			}
			for _, load := range t.Nodes[id].Replicas[s.ID].Loads.Busiest {
				if known := metadata.Find(list[first:], func(b *BusySlot) bool { return b.Slot == load.Slot }); known != nil {
					known.RequestRate = known.plus(load.RequestRate)
				} else {
					list = append(list, BusySlot{load, s.ID})
				}
			}
		}
	}
	list = slices.DeleteFunc(list, func(b BusySlot) bool { return b.Total() < 1 })
	slices.SortStableFunc(list, func(a, b BusySlot) int { return cmp.Compare(b.Total(), a.Total()) })
	return list[:min(len(list), MaxBusySlots)]
}
