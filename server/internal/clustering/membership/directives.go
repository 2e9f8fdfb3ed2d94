package membership

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
)

// agreeingDirectives lists the directives that should have the same value on all nodes. larder cluster add prints them, and the
// status reports differences (cluster/metadata/directives.go).
var agreeingDirectives = []struct {
	name string
	// required keeps a node with another value from leading. Such a directive must not change at run time.
	required bool
	// applies, if set, reports whether the directive has any effect.
	applies func(*config.Values) bool
}{
	{name: "cluster-enabled", required: true},
	{name: "databases", required: true, applies: func(v *config.Values) bool { return !v.Cluster.Enabled }},
	{name: "cluster-require-full-coverage", applies: func(v *config.Values) bool { return v.Cluster.Enabled }},
	{name: "appendfsync"},
	{name: "overflow"},
	{name: "maxmemory"},
	{name: "maxdisk"},
	{name: "maxmemory-policy"},
	{name: "notify-keyspace-events"},
	{name: "election-timeout"},
	{name: "lease-reads"},
	{name: "follower-leases"},
	{name: "leader-balancing"},
	{name: "replace-after"},
	{name: "evict-for-replicas"},
	{name: "backup-to"},
	{name: "backup-interval"},
	{name: "backup-log-interval"},
	{name: "backup-retention"},
	{name: "backup-encrypt-to"},
}

// Directives returns this node's values of the directives that all nodes should share.
func (m *Member) Directives() (list []metadata.Directive) {
	v := m.config.Load()
	for _, d := range agreeingDirectives {
		if d.applies != nil && !d.applies(v) {
			continue
		}
		value := v.Text(d.name)
		if d.name == "maxmemory" && v.MaxMemory.Percent > 0 { // the bytes depend on the machine
			value = fmt.Sprintf("%d%%", v.MaxMemory.Percent)
		}
		isDefault := value == strings.Trim(config.Lookup(d.name).Default, `"`)
		list = append(list, metadata.Directive{Name: d.name, Value: redact.Location(value), Default: isDefault, Required: d.required})
	}
	return list
}

// cachedMismatch is the result of IsMismatched for one view.
type cachedMismatch struct {
	view       *metadata.View
	mismatched bool
}

// IsMismatched reports whether this node differs from most others in a required directive.
func (m *Member) IsMismatched() bool {
	v := m.View()
	if v == nil {
		return false
	}
	last := m.mismatch.Load()
	if last == nil || last.view != v {
		self := metadata.Node{ID: metadata.NodeID(m.ID.Node), State: metadata.NodeUp, Directives: metadata.EncodeDirectives(m.Directives())}
		last = &cachedMismatch{v, v.Metadata.IsMismatched(self)}
		m.mismatch.Store(last)
	}
	return last.mismatched
}
