package eviction

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// measureTimeout limits the wait for a measurement, which a long log entry or a stalled disk can block.
const measureTimeout = time.Second

var errMeasureTimeout = errors.New("the node is too busy to measure its shards")

// sizeRequest asks MeasureShards for a report.
type sizeRequest struct {
	plan.SizesRequest
	result chan plan.NodeSizes // has room for the result
}

// ReportSizes measures the node's capacity and its replicas. It leaves the fields about the node's identity and health, and about
// the archive, to the caller.
func (ev *Evictor) ReportSizes(ctx context.Context, q plan.SizesRequest) (plan.NodeSizes, error) {
	if q.Limited != nil {
		ev.remoteSizes.Store(&remoteSizes{q.Limited, process.Uptime()})
	}
	ctx, cancel := context.WithTimeoutCause(ctx, measureTimeout, errMeasureTimeout)
	defer cancel()
	r := sizeRequest{q, make(chan plan.NodeSizes, 1)}
	for requests := ev.sizeRequests; ; requests = nil {
		select {
		case requests <- r:
		case sizes := <-r.result:
			return sizes, nil
		case <-ctx.Done():
			return plan.NodeSizes{}, context.Cause(ctx)
		}
	}
}

// MeasureShards serves ReportSizes until ctx ends.
func (ev *Evictor) MeasureShards(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-ev.sizeRequests:
			r.result <- ev.measureNode(r.SizesRequest)
		}
	}
}

func (ev *Evictor) measureNode(q plan.SizesRequest) plan.NodeSizes {
	p, space := ev.policy.Load(), ev.Space.MeasureSpace(ev.Config.Load())
	s := plan.NodeSizes{Log: ev.logAllowance.Load(), Replicas: map[uint32]plan.ReplicaSize{}}
	s.Capacity.Disk = space.Capacity(ev.Space.Decision().Bound, ev.Space.Usage())
	var memory int64
	ev.Shards.Each(func(sh *Shard) {
		s.Replicas[sh.ID] = sh.measure(p, q)
		if limits := sh.limits.Load(); limits != nil {
			memory = limits.Node
		}
	})
	if p.AllInMemory {
		s.Capacity.Memory = governor.MemoryCapacity(cmp.Or(memory, p.TinyLimit, p.Budget))
	}
	return s
}

// isCurrent reports whether the replica has the data that its leader has.
func (sh *Shard) isCurrent() bool {
	_, leader := sh.Group.Leader()
	return leader != "" && sh.Group.IsCurrent() && !sh.Engine.Behind()
}

func (sh *Shard) measure(p *Policy, q plan.SizesRequest) plan.ReplicaSize {
	keys := sh.Engine.Keys()
	r := plan.ReplicaSize{Current: sh.isCurrent(), Requests: sh.requests.perSecond(process.Uptime()), Limited: sh.limitedSizes(p)}
	r.Leads = r.Current && sh.Group.CanRead()
	var data int64
	measured := true
	weights, sizes := map[int]int64{}, map[int]plan.DatabaseSize{}
	for db, s := range keys.DatabaseSizes() {
		data, measured = data+s.Bytes, measured && s.Accuracy != front.Unmeasured
		owned := int64(float64(s.Keys)*s.Owned + 0.5)
		r.Keys += owned
		if s.Keys > 0 {
			r.LastDatabase, weights[db] = db, max(s.Bytes, s.Keys) // the bytes may not be measured yet
			sizes[db] = plan.DatabaseSize{Keys: owned, Bytes: int64(float64(s.Bytes) * s.Owned), Estimated: s.Accuracy != front.Counted}
		}
	}
	if q.DatabaseStats {
		r.DatabaseSizes = sizes
	}
	if r.LastDatabase > 0 {
		r.DatabaseWeights = weights
	}
	disk, searchRatio := sh.space.LiveBytes()
	if measured {
		disk = governor.PlausibleDiskSize(disk, data, searchRatio)
	}
	if r.Disk, r.Memory = int64(disk), data; p.AllInMemory {
		r.Memory = max(keys.Used(), data)
	}
	evicts, total, kept := sh.Evictable()
	r.Evictable = evicts && kept <= total/4
	if q.SlotLoads > 0 {
		r.SetLoads(sh.SlotReport(q.Databases.OrAll()), q.SlotLoads)
	}
	if q.SlotWeights && r.Leads {
		r.SlotWeights = map[uint16]int64{}
		for slot, weight := range sh.SlotWeights(q.Databases.OrAll()) {
			if weight > 0 {
				r.SlotWeights[uint16(slot)] = weight
			}
		}
	}
	return r
}

// requestRate measures the requests to a shard on this node.
type requestRate struct {
	total atomic.Int64

	// Only MeasureShards uses the rest.
	sampled   int64
	sampledAt time.Duration // uptime
	rate      int64
}

// CountRequests adds to the number of requests that clients have sent to the shard. n is negative for those that it has passed on.
func (sh *Shard) CountRequests(n int64) { sh.requests.total.Add(n) }

// perSecond returns the rate between the last two samples, which are at least a second apart.
func (r *requestRate) perSecond(now time.Duration) int64 {
	if elapsed := now - r.sampledAt; elapsed >= time.Second {
		total := r.total.Load()
		r.rate = int64(float64(max(total-r.sampled, 0))/elapsed.Seconds() + 0.5)
		r.sampled, r.sampledAt = total, now
	}
	return r.rate
}
