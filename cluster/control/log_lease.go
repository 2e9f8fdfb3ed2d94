package control

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/logstream"
)

// A node retains a shard's log for some minutes after it has served a snapshot or a part of the log, and a full cache
// evicts keys to make room for that log. A backup therefore names its lease in each request, and ends the lease when it
// has finished. A lease without a name only expires.

const (
	// headerLogLease carries the name of the lease, in the admin API and in the control API.
	headerLogLease = "Larder-Log-Lease"
	// PathLogLeases is followed by the name of a lease, in both APIs.
	PathLogLeases = "/v1/log-leases/"

	// EndLogLeaseTimeout is short, because an unreachable node delays the end of a backup by as much.
	EndLogLeaseTimeout = 2 * time.Second
)

// SetLogLeaseHeader passes the lease of a request's context on to the receiver.
func SetLogLeaseHeader(r *http.Request) {
	if name := logstream.LeaseOf(r.Context()); name != "" {
		r.Header.Set(headerLogLease, name)
	}
}

// lendLog retains a replica's log from index on, under the lease of ctx if it has one.
func lendLog(ctx context.Context, r Replica, index uint64) {
	r.RenewLogLease(logstream.LeaseOf(ctx), index)
}

// openLeased opens a local snapshot, and assigns the log after it to the lease of ctx.
func (open Snapshots) openLeased(ctx context.Context, shard uint32, hot *HotQuery) (Snapshot, error) {
	s, err := open(ctx, shard, hot)
	if export, ok := s.(interface{ SetLogLease(name string) }); ok && err == nil {
		export.SetLogLease(logstream.LeaseOf(ctx))
	}
	return s, err
}

// endLogLease ends a lease on all replicas of this node.
func endLogLease(replicas Replicas, name string) {
	for _, r := range replicas() {
		if len(name) <= logstream.MaxLeaseName {
			r.EndLogLease(name)
		}
	}
}

// EndLogLease ends a lease on all nodes, because any of them may have led a shard during the backup. On a node that
// does not respond, the lease expires instead.
func (s *Source) EndLogLease(ctx context.Context, name string) {
	endLogLease(s.Replicas, name)
	v := s.Meta.View()
	if v == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, EndLogLeaseTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, n := range v.Metadata.Nodes {
		if n.ID != s.Self {
			calls.Go(func() {
				_ = s.Client.send(ctx, http.MethodDelete, n.Peer, PathLogLeases+url.PathEscape(name), false, nil, &struct{}{})
			})
		}
	}
	calls.Wait()
}

func (s *Server) handleEndLogLease(r *http.Request) (any, error) {
	endLogLease(s.Replicas, r.PathValue("name"))
	return struct{}{}, nil
}
