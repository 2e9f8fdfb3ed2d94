package membership

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/config"
)

const eventsName = "notify-keyspace-events"

// hearing is a member that only hears what others were told.
func hearing(t *testing.T) *Member {
	t.Helper()
	c, _, err := config.Load(config.Options{Version: "test", Args: []string{"--dir", t.TempDir()}})
	if err != nil {
		t.Fatal(err)
	}
	m := New(nil, Shared{ID: new(Identity), At: new(Addresses), Meta: new(atomic.Pointer[cluster.Meta])}, c, slog.New(slog.DiscardHandler), nil, "test")
	m.watchSettings()
	return m
}

func (m *Member) setsEvents(t *testing.T, value string) {
	t.Helper()
	if err := m.config.Set([]config.Pair{{Name: eventsName, Value: value}}, true); err != nil {
		t.Error(err)
	}
}

// TestHearsWhileAClientSets: what another node was told before arrives while a client's CONFIG SET is under way.
func TestHearsWhileAClientSets(t *testing.T) {
	m := hearing(t)
	old := cluster.Setting{Name: eventsName, Value: "xK", At: 1}
	heard := make(chan struct{})
	first := true
	m.config.OnChange(func(_, _ *config.Values) error {
		if !first {
			return nil
		}
		first = false
		m.sharedSettings.mu.Lock()
		m.sharedSettings.mu.settings = nil // as before the client's change was noted
		m.sharedSettings.mu.Unlock()
		go func() {
			defer close(heard)
			m.mergeSettings([]cluster.Setting{old})
		}()
		for range 20 { // nothing may come of it now, however long this takes
			if time.Sleep(time.Millisecond); len(m.sharedSettings.list()) > 0 {
				t.Error("it was noted while something else is being set")
				break
			}
		}
		m.sharedSettings.set(eventsName, "AKE", 2)
		return nil
	}, eventsName)
	m.setsEvents(t, "AKE")
	<-heard
	if got := m.config.Load().Text(eventsName); got != "AKE" {
		t.Errorf("the client's value was undone: %q", got)
	}
}

// TestSetOnceMoreIsLater: a client sets what is set, while another node was told something else before.
func TestSetOnceMoreIsLater(t *testing.T) {
	m := hearing(t)
	m.setsEvents(t, "AKE")
	before := m.sharedSettings.list()[0]
	m.setsEvents(t, "AKE")
	m.mergeSettings([]cluster.Setting{{Name: eventsName, Value: "xK", At: before.At}})
	if got := m.config.Load().Text(eventsName); got != "AKE" {
		t.Errorf("the client's value was undone: %q", got)
	}
	later := cluster.Setting{Name: eventsName, Value: "xK", At: before.At + 1e9}
	if list := m.mergeSettings([]cluster.Setting{later}); len(list) != 1 || list[0] != later {
		t.Errorf("after %v the node tells %v", later, list)
	}
	if got := m.config.Load().Text(eventsName); got != "xK" {
		t.Errorf("what another node was told later is not set: %q", got)
	}
}
