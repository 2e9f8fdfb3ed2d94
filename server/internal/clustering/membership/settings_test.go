package membership

import (
	"log/slog"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/server/config"
)

// newSettingsMember returns a member without a network that tracks the settings which nodes share.
func newSettingsMember(t *testing.T) *Member {
	t.Helper()
	c, _, err := config.Load(config.Options{Version: "test", Args: []string{"--dir", t.TempDir()}})
	if err != nil {
		t.Fatal(err)
	}
	m := New(nil, c, slog.New(slog.DiscardHandler), nil, "test")
	m.watchSettings()
	return m
}

// configSetImportMode sets import-mode as a client's CONFIG SET does.
func (m *Member) configSetImportMode(t *testing.T, value string) {
	t.Helper()
	if err := m.config.Set([]config.Pair{{Name: importMode, Value: value}}, true); err != nil {
		t.Error(err)
	}
}

// TestOlderSettingDoesNotUndoConcurrentConfigSet checks that an older value of a shared setting, which arrives from another node while a
// client's CONFIG SET is in progress, does not overwrite the client's value.
func TestOlderSettingDoesNotUndoConcurrentConfigSet(t *testing.T) {
	m := newSettingsMember(t)
	old := control.Setting{Name: importMode, Value: "no", At: 1}
	merged := make(chan struct{})
	first := true
	m.config.OnChange(func(_, _ *config.Values) error {
		if !first {
			return nil
		}
		first = false
		m.sharedSettings.latest.Store(nil) // the state before the client's change was recorded
		go func() {
			defer close(merged)
			m.mergeSettings([]control.Setting{old})
		}()
		for range 20 { // the merge must wait for the CONFIG SET
			if time.Sleep(time.Millisecond); len(m.sharedSettings.list()) > 0 {
				t.Error("the older setting was recorded during the CONFIG SET")
				break
			}
		}
		m.sharedSettings.set("yes", 2)
		return nil
	}, importMode)
	m.configSetImportMode(t, "yes")
	<-merged
	if got := m.config.Load().Text(importMode); got != "yes" {
		t.Errorf("the client's value was undone: %q", got)
	}
}

// TestRepeatedConfigSetRenewsTimestamp checks that setting a shared setting to its current value counts as a new change. It wins over an
// earlier change on another node, and loses to a later one.
func TestRepeatedConfigSetRenewsTimestamp(t *testing.T) {
	m := newSettingsMember(t)
	m.configSetImportMode(t, "yes")
	before := m.sharedSettings.list()[0]
	m.configSetImportMode(t, "yes")
	m.mergeSettings([]control.Setting{{Name: importMode, Value: "no", At: before.At}})
	if got := m.config.Load().Text(importMode); got != "yes" {
		t.Errorf("the client's value was undone: %q", got)
	}
	later := control.Setting{Name: importMode, Value: "no", At: before.At + 1e9}
	if list := m.mergeSettings([]control.Setting{later}); len(list) != 1 || list[0] != later {
		t.Errorf("after merging %v, the node reports %v", later, list)
	}
	if got := m.config.Load().Text(importMode); got != "no" {
		t.Errorf("got %q, want the later value of the other node", got)
	}
}
