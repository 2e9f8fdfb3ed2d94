package agent

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/lock"
)

const (
	sizesPollInterval = time.Second
	// sizesRetryInterval applies while the planner waits for the report of a node, or for the size of one of its shards.
	sizesRetryInterval = 100 * time.Millisecond
	sizesTimeout       = 2 * time.Second // of a request, and of the wait for a node's first report
	// maxSizesAge is how long a report is used for placement. Limits of databases evict keys, so they need more recent ones.
	maxSizesAge   = 30 * time.Second
	maxLimitedAge = 3 * time.Second
)

// sizeMonitor keeps the latest sizes of all nodes on the meta group's leader. Its requests also tell each node how much all
// shards use of the limits of databases, so the number of messages grows only with the number of nodes.
type sizeMonitor struct {
	source control.SizeSource
	clock  func() time.Time
	polls  sync.WaitGroup
	// awaited is signalled when a report arrives for which the planner waits.
	awaited chan struct{}

	mu struct {
		lock.Leaf
		nodes map[metadata.NodeID]*polledNode
	}
}

// polledNode is the state of the requests to one node.
type polledNode struct {
	firstAsked, lastAsked time.Time
	inFlight              bool
	report                *plan.NodeSizes
	reportAsked           time.Time // when the request for report was sent
}

// newSizeMonitor returns a monitor, or nil if this node cannot measure itself.
func newSizeMonitor(o *Options) *sizeMonitor {
	if o.Sizes == nil {
		return nil
	}
	m := &sizeMonitor{source: control.SizeSource{Self: o.Self, Local: o.Sizes, Client: o.Client}, clock: o.Clock, awaited: make(chan struct{}, 1)}
	m.mu.nodes = map[metadata.NodeID]*polledNode{}
	return m
}

// reset forgets all reports. m may be nil.
func (m *sizeMonitor) reset() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.mu.nodes)
}

// poll starts the requests that are due, and returns the sizes that are known. It returns nil if m is nil.
func (m *sizeMonitor) poll(ctx context.Context, d *metadata.Cluster) *plan.SizeTable {
	if m == nil {
		return nil
	}
	now := m.clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.mu.nodes, func(id metadata.NodeID, _ *polledNode) bool { return d.Node(id) == nil })
	t := m.tableLocked(d, now, maxSizesAge)
	awaited := map[metadata.NodeID]bool{}
	for i := range d.Shards {
		if _, known := t.Shards[d.Shards[i].ID]; !known {
			awaited[plan.SnapshotSender(&d.Shards[i])] = true
		}
	}
	request := sync.OnceValue(func() plan.SizesRequest { return m.requestLocked(d, now) })
	for i := range d.Nodes {
		n := &d.Nodes[i]
		p := m.mu.nodes[n.ID]
		if p == nil {
			p = &polledNode{firstAsked: now}
			m.mu.nodes[n.ID] = p
		}
		isNew := p.report == nil && n.State == metadata.NodeUp && now.Sub(p.firstAsked) < sizesTimeout
		t.Pending = t.Pending || isNew
		interval := sizesPollInterval - sizesRetryInterval // so that a tick that comes slightly early is not skipped
		if isNew || awaited[n.ID] {
			interval = sizesRetryInterval
		}
		if p.inFlight || n.State == metadata.NodeGone || now.Sub(p.lastAsked) < interval {
			continue
		}
		p.inFlight, p.lastAsked = true, now
		q, wakes := request(), p.report == nil || awaited[n.ID]
		m.polls.Go(func() { m.record(p, m.source.Ask(ctx, n, q, sizesTimeout), wakes) })
	}
	return t
}

// record ends a request. report is nil if it has failed.
func (m *sizeMonitor) record(p *polledNode, report *plan.NodeSizes, wakes bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p.inFlight = false
	if report == nil {
		return
	}
	p.report, p.reportAsked = report, p.lastAsked
	if wakes {
		select {
		case m.awaited <- struct{}{}:
		default:
		}
	}
}

// recent returns the sizes from the reports of the last seconds.
func (m *sizeMonitor) recent(d *metadata.Cluster) *plan.SizeTable {
	now := m.clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.tableLocked(d, now, maxLimitedAge)
}

func (m *sizeMonitor) tableLocked(d *metadata.Cluster, now time.Time, maxAge time.Duration) *plan.SizeTable {
	var reports []*plan.NodeSizes
	for _, id := range slices.Sorted(maps.Keys(m.mu.nodes)) {
		if p := m.mu.nodes[id]; p.report != nil && now.Sub(p.reportAsked) <= maxAge {
			reports = append(reports, p.report)
		}
	}
	return plan.NewSizeTable(d, reports)
}

// requestLocked returns the request that distributes the sizes of limited databases.
func (m *sizeMonitor) requestLocked(d *metadata.Cluster, now time.Time) (q plan.SizesRequest) {
	if len(d.Shards) == 1 || len(d.Databases) == 0 {
		return q
	}
	q.Limited = map[uint32]plan.LimitedDatabases{}
	for id, s := range m.tableLocked(d, now, maxLimitedAge).Shards {
		if s.Current && len(s.Limited.Bytes) > 0 {
			q.Limited[id] = s.Limited
		}
	}
	return q
}
