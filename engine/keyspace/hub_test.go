package keyspace

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// eventRecorder records the events that it receives as a listener, and the changes that it receives as an observer.
type eventRecorder struct{ list []string }

func (*eventRecorder) SubkeysChanged(int, []byte, Event, [][]byte) {}

func (h *eventRecorder) Happened(_ int, key []byte, e Event) {
	h.list = append(h.list, e.Name+" "+string(key))
}
func (h *eventRecorder) Touched(_ int, key []byte) { h.list = append(h.list, "touched "+string(key)) }
func (h *eventRecorder) Reaped(_ int, key []byte)  { h.list = append(h.list, "reaped "+string(key)) }
func (h *eventRecorder) Flushing(int, Look)        { h.list = append(h.list, "flushing") }
func (h *eventRecorder) Swapping(int, int, Look)   { h.list = append(h.list, "swapping") }

func (h *eventRecorder) want(t *testing.T, name string, want ...string) {
	t.Helper()
	if !slices.Equal(h.list, want) {
		t.Errorf("%s received %q, want %q", name, h.list, want)
	}
	h.list = nil
}

// Each listener receives only its classes of events, and nothing after it has unsubscribed.
func TestListenersReceiveTheirClasses(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var all, expiredOnly, watch, second eventRecorder
	stopAll := h.Listen(ClassNew|ClassGeneric|ClassExpired, &all)
	stopExpiredOnly := h.Listen(ClassExpired, &expiredOnly)
	stopWatch := h.Observe(&watch)
	stopSecond := h.Observe(&second)
	key := []byte("k")
	h.set("k", "v", h.now+5)
	h.write(func(tx *Tx) {
		tx.Clear(0, key)
		tx.Put(0, key, Entry{Kind: value.String, Value: []byte("w"), Expire: h.now + 5})
	})
	h.now += 10
	h.write(func(tx *Tx) { tx.Peek(0, key) })
	h.set("other", "v", 0)
	h.write(func(tx *Tx) {
		if tx.Delete(0, []byte("other")) {
			tx.TellChange([]byte("other"), Event{ClassGeneric, "changed"})
		}
	})
	all.want(t, "the listener of three classes", "new k", "expired k", "new other", "changed other", "del other")
	expiredOnly.want(t, "the listener of one class", "expired k")
	changes := []string{"touched k", "touched k", "touched k", "reaped k", "touched other", "touched other"}
	watch.want(t, "WATCH", changes...)
	second.want(t, "a second observer", changes...)

	stopExpiredOnly()
	stopWatch()
	h.write(func(tx *Tx) { tx.Swap(0, 1) })
	h.set("k", "v", 0)
	all.want(t, "the listener of three classes", "new k")
	second.want(t, "a second observer", "swapping", "touched k")
	stopSecond()
	stopAll()
	stopAll()
	if h.hub.subscribers.Load() != nil {
		t.Error("the subscriber list is not nil after all have unsubscribed")
	}
	h.set("k", "v", 0)
	for _, x := range []*eventRecorder{&all, &expiredOnly, &watch, &second} {
		x.want(t, "an unsubscribed recorder")
	}
}

// Entries that Reload replays do not repeat their events, but they do touch watched keys.
func TestReloadDoesNotRepeatEvents(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var events, watch eventRecorder
	defer h.Listen(ClassNew, &events)()
	defer h.Observe(&watch)()
	err := h.Reload(func() error {
		var tx Tx
		tx.Begin(h.Keyspace, Writing, 0, h.now, 1)
		tx.Put(0, []byte("k"), Entry{Kind: value.String})
		return tx.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	events.want(t, "a listener")
	watch.want(t, "WATCH", "touched k")
	h.set("next", "v", 0)
	events.want(t, "a listener", "new next")
}

// Observe(nil) removes the observers, but not the listeners.
func TestObserveNilKeepsListeners(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var watch, all eventRecorder
	h.Observe(&watch)
	stop := h.Listen(ClassGeneric, &all)
	defer stop()
	h.Observe(nil)
	h.set("k", "v", 0)
	h.write(func(tx *Tx) {
		tx.Delete(0, []byte("k"))
		tx.TellChange([]byte("k"), Event{ClassGeneric, "changed"})
	})
	watch.want(t, "the observer")
	all.want(t, "the listener", "changed k", "del k")
}
