package logstream

import "context"

// MaxLeaseName is the longest name of a lease, in bytes.
const MaxLeaseName = 64

type logLeaseKey struct{}

// WithLease returns a context whose requests for snapshots and logs retain the log under a named lease, which
// EndLogLease ends. An empty name, or one of more than 64 bytes, is ignored.
func WithLease(ctx context.Context, name string) context.Context {
	if name == "" || len(name) > MaxLeaseName {
		return ctx
	}
	return context.WithValue(ctx, logLeaseKey{}, name)
}

// LeaseOf returns the name that WithLease has set, or "".
func LeaseOf(ctx context.Context) string {
	name, _ := ctx.Value(logLeaseKey{}).(string)
	return name
}
