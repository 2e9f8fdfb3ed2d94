package membership

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Without import-mode, a new leader would delete keys that an importer has yet to write to. CONFIG SET of it therefore applies to
// all running nodes, and to nodes that start while one of those is still running. It is not in the metadata, because an abandoned
// import must not suspend expiry for ever. notify-keyspace-events spreads in the same way until the upgrade is finalized.
//
// The newest value wins. Values spread through the meta group's leader, which every node pings once a second
// (liveness.go).

// sharedDirectives are the directives whose values spread with pings.
var sharedDirectives = []string{"import-mode", "notify-keyspace-events"}

// sharedSettings are the latest values that CONFIG SET has set on any node. All nodes adopt them.
type sharedSettings struct {
	changed   chan struct{} // signalled when other nodes should be notified immediately
	receiving bool          // the value that is being set came from another node; guarded by Config.Alone
	mu        struct {
		lock.Leaf
		settings map[string]control.Setting // by name
	}
}

// watchSettings registers hooks that record each local CONFIG SET of a shared directive.
func (m *Member) watchSettings() {
	m.sharedSettings.changed = make(chan struct{}, 1)
	for _, name := range sharedDirectives {
		m.config.OnSet(func(v *config.Values) {
			if !m.sharedSettings.receiving {
				m.sharedSettings.set(name, v.Text(name), time.Now().UnixMilli())
			}
		}, name)
	}
}

// set records a value that a client has set at the Unix time now, in milliseconds, and triggers a ping that spreads it.
// An unchanged value also gets a new timestamp, so that it overrides a different value still in transit from another
// node.
func (a *sharedSettings) set(name, value string, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.storeLocked(control.Setting{Name: name, Value: value, At: max(now, a.mu.settings[name].At+1)})
	background.Signal(a.changed)
}

func (a *sharedSettings) storeLocked(s control.Setting) {
	if a.mu.settings == nil {
		a.mu.settings = map[string]control.Setting{}
	}
	a.mu.settings[s.Name] = s
}

// list returns all settings.
func (a *sharedSettings) list() []control.Setting {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.mu.settings))
}

// mergeSettings adopts those settings of another node that are newer than this node's, and returns all of this node's
// settings.
func (m *Member) mergeSettings(received []control.Setting) []control.Setting {
	for _, s := range received {
		if config.IsShared(s.Name) && m.storesSettings() {
			continue
		}
		if m.sharedSettings.isNewer(s) { // avoid waiting for a slow CONFIG SET unless there is a change
			m.adoptSetting(s)
		}
	}
	return m.sharedSettings.list()
}

// storesSettings reports whether the metadata can have the values of shared directives.
func (m *Member) storesSettings() bool {
	v := m.View()
	return v != nil && v.Level >= metadata.SettingsLevel
}

// adoptSetting sets a value that a client has set at another node, unless one has set a newer value here.
func (m *Member) adoptSetting(s control.Setting) {
	m.config.Alone(func(set func(pairs []config.Pair, local bool) error) {
		if !m.sharedSettings.storeNewer(s) {
			return
		}
		m.sharedSettings.receiving = true
		defer func() { m.sharedSettings.receiving = false }()
		if err := set([]config.Pair{{Name: s.Name, Value: s.Value}}, true); err != nil {
			m.log.Warn("cannot apply a directive that was set on another node", "directive", s.Name, "error", err)
		}
	})
}

// isNewer reports whether s is a shared directive and newer than the stored value. Ties go to the greater value.
func (a *sharedSettings) isNewer(s control.Setting) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.isNewerLocked(s)
}

func (a *sharedSettings) isNewerLocked(s control.Setting) bool {
	before := a.mu.settings[s.Name]
	return slices.Contains(sharedDirectives, s.Name) && (s.At > before.At || s.At == before.At && s.Value > before.Value)
}

// storeNewer stores a setting if it is newer, and reports whether it was.
func (a *sharedSettings) storeNewer(s control.Setting) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.isNewerLocked(s) {
		return false
	}
	a.storeLocked(s)
	return true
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
