package membership

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Without import-mode, a new leader would delete keys that an importer has yet to write to. CONFIG SET of it therefore applies to
// all running nodes, and to nodes that start while one of those is still running. It is not in the metadata, because an abandoned
// import must not suspend expiry for ever.
//
// The newest value wins. Values spread through the meta group's leader, which every node pings once a second
// (liveness.go).

const importMode = "import-mode"

// sharedSettings has the latest value of import-mode that CONFIG SET has set on any node. All nodes adopt it.
type sharedSettings struct {
	changed   chan struct{} // signalled when other nodes should be notified immediately
	receiving bool          // the value that is being set came from another node; guarded by Config.Alone
	// latest is nil until the first change. It is written only under the lock of the configuration.
	latest atomic.Pointer[control.Setting]
}

// watchSettings registers a hook that records each local CONFIG SET of import-mode.
func (m *Member) watchSettings() {
	m.sharedSettings.changed = make(chan struct{}, 1)
	m.config.OnSet(func(v *config.Values) {
		if !m.sharedSettings.receiving {
			m.sharedSettings.set(v.Text(importMode), time.Now().UnixMilli())
		}
	}, importMode)
}

// set records a value that a client has set at the Unix time now, in milliseconds, and triggers a ping that spreads it.
// An unchanged value also gets a new timestamp, so that it overrides a different value still in transit from another
// node.
func (a *sharedSettings) set(value string, now int64) {
	if before := a.latest.Load(); before != nil {
		now = max(now, before.At+1)
	}
	a.latest.Store(&control.Setting{Name: importMode, Value: value, At: now})
	background.Signal(a.changed)
}

// list returns the settings that a ping carries.
func (a *sharedSettings) list() []control.Setting {
	if s := a.latest.Load(); s != nil {
		return []control.Setting{*s}
	}
	return nil
}

// mergeSettings adopts another node's value if it is newer than this node's, and returns this node's settings.
func (m *Member) mergeSettings(received []control.Setting) []control.Setting {
	for _, s := range received {
		if m.sharedSettings.isNewer(s) { // avoid waiting for a slow CONFIG SET unless there is a change
			m.adoptSetting(s)
		}
	}
	return m.sharedSettings.list()
}

// adoptSetting sets a value that a client has set at another node, unless one has set a newer value here.
func (m *Member) adoptSetting(s control.Setting) {
	m.config.Alone(func(set func(pairs []config.Pair, local bool) error) {
		if !m.sharedSettings.isNewer(s) {
			return
		}
		m.sharedSettings.latest.Store(&s)
		m.sharedSettings.receiving = true
		defer func() { m.sharedSettings.receiving = false }()
		if err := set([]config.Pair{{Name: s.Name, Value: s.Value}}, true); err != nil {
			m.log.Warn("cannot apply a directive that was set on another node", "directive", s.Name, "error", err)
		}
	})
}

// isNewer reports whether s is a value of import-mode, and newer than the stored one. Ties go to the greater value.
func (a *sharedSettings) isNewer(s control.Setting) bool {
	before := a.latest.Load()
	return s.Name == importMode && (before == nil || s.At > before.At || s.At == before.At && s.Value > before.Value)
}

// exchangeSettings pings the node at an address with this node's shared settings, and adopts the newer ones in the
// reply.
func (m *Member) exchangeSettings(ctx context.Context, address string) (control.Pong, error) {
	p, err := control.PingRoute.Call(ctx, m.Client, address, m.sharedSettings.list())
	if err == nil {
		m.mergeSettings(p.Settings)
	}
	return p, err
}
