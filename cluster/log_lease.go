package cluster

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// A node retains a shard's log for some minutes after it has served a snapshot or a part of the log, and a full cache
// evicts keys to make room for that log. A backup therefore names its lease in each request, and ends the lease when it
// has finished. A lease without a name only expires.

const (
	// headerLogLease carries the name of the lease, in the admin API and in the control API.
	headerLogLease = "Larder-Log-Lease"
	// pathLogLeases is followed by the name of a lease, in both APIs.
	pathLogLeases = "/v1/log-leases/"

	// endLogLeaseTimeout is short, because an unreachable node delays the end of a backup by as much.
	endLogLeaseTimeout = 2 * time.Second
)

// maxLogLeaseName is the longest name of a lease, in bytes.
const maxLogLeaseName = 64

type logLeaseKey struct{}

// WithLogLease returns a context whose requests for snapshots and logs retain the log under a named lease, which
// EndLogLease ends. An empty name, or one of more than 64 bytes, is ignored.
func WithLogLease(ctx context.Context, name string) context.Context {
	if name == "" || len(name) > maxLogLeaseName {
		return ctx
	}
	return context.WithValue(ctx, logLeaseKey{}, name)
}

// logLeaseOf returns the name that WithLogLease has set, or "".
func logLeaseOf(ctx context.Context) string {
	name, _ := ctx.Value(logLeaseKey{}).(string)
	return name
}

// setLogLeaseHeader passes the lease of a request's context on to the receiver.
func setLogLeaseHeader(r *http.Request) {
	if name := logLeaseOf(r.Context()); name != "" {
		r.Header.Set(headerLogLease, name)
	}
}

// lendLog retains a replica's log from index on, under the lease of ctx if it has one.
func lendLog(ctx context.Context, r Replica, index uint64) {
	r.RenewLogLease(logLeaseOf(ctx), index)
}

// openLeased opens a local snapshot, and assigns the log after it to the lease of ctx.
func (open Snapshots) openLeased(ctx context.Context, shard uint32, hot *HotQuery) (Snapshot, error) {
	s, err := open(ctx, shard, hot)
	if export, ok := s.(interface{ SetLogLease(name string) }); ok && err == nil {
		export.SetLogLease(logLeaseOf(ctx))
	}
	return s, err
}

// endLogLease ends a lease on all replicas of this node.
func endLogLease(replicas Replicas, name string) {
	for _, r := range replicas() {
		if len(name) <= maxLogLeaseName {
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
	ctx, cancel := context.WithTimeout(ctx, endLogLeaseTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, n := range v.Metadata.Nodes {
		if n.ID != s.Self {
			calls.Go(func() {
				_ = s.Client.send(ctx, http.MethodDelete, n.Peer, pathLogLeases+url.PathEscape(name), false, nil, &struct{}{})
			})
		}
	}
	calls.Wait()
}

// EndLogLease is like Source.EndLogLease, through the admin API.
func (c *AdminClient) EndLogLease(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, 2*endLogLeaseTimeout)
	defer cancel()
	_ = c.Call(ctx, http.MethodDelete, pathLogLeases+url.PathEscape(name), nil, &struct{}{}) // the lease also expires
}

func (s *Server) handleEndLogLease(r *http.Request) (any, error) {
	endLogLease(s.Replicas, r.PathValue("name"))
	return struct{}{}, nil
}

type logLeasePath struct {
	Name string `path:"name" maxLength:"64"`
}

func (a admin) registerLogLeases() {
	register(a, http.MethodDelete, pathLogLeases+"{name}", "end-log-lease", "Stop retaining the log for a backup that has ended",
		func(ctx context.Context, in *logLeasePath) (*body[struct{}], error) {
			a.Source.EndLogLease(ctx, in.Name)
			return &body[struct{}]{}, nil
		})
}
