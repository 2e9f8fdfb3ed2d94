package keyspace

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
)

// heard notes what it is told: as a listener names of events, as an observer changes.
type heard struct{ list []string }

func (h *heard) Happened(_ int, key []byte, e Event) {
	h.list = append(h.list, e.Name+" "+string(key))
}
func (h *heard) Touched(_ int, key []byte) { h.list = append(h.list, "touched "+string(key)) }
func (h *heard) Reaped(_ int, key []byte)  { h.list = append(h.list, "reaped "+string(key)) }
func (h *heard) Flushing(int, Look)        { h.list = append(h.list, "flushing") }
func (h *heard) Swapping(int, int, Look)   { h.list = append(h.list, "swapping") }

func (h *heard) want(t *testing.T, who string, want ...string) {
	t.Helper()
	if !slices.Equal(h.list, want) {
		t.Errorf("%s heard %q, want %q", who, h.list, want)
	}
	h.list = nil
}

// Several listen, each hears what it asked for, and who has stopped hears nothing.
func TestEachListenerHearsWhatItAskedFor(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var all, gone, watch, second heard
	stopAll := h.Listen(ClassNew|ClassGeneric|ClassExpired, &all)
	stopGone := h.Listen(ClassExpired, &gone)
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
	all.want(t, "who wants three classes", "new k", "expired k", "new other", "changed other", "del other")
	gone.want(t, "who wants one class", "expired k")
	changes := []string{"touched k", "touched k", "touched k", "reaped k", "touched other", "touched other"}
	watch.want(t, "WATCH", changes...)
	second.want(t, "a second observer", changes...)

	stopGone()
	stopWatch()
	h.write(func(tx *Tx) { tx.Swap(0, 1) })
	h.set("k", "v", 0)
	all.want(t, "who wants three classes", "new k")
	second.want(t, "a second observer", "swapping", "touched k")
	stopSecond()
	stopAll()
	stopAll()
	if h.hub.subscribers.Load() != nil {
		t.Error("there is an audience without members")
	}
	h.set("k", "v", 0)
	for _, x := range []*heard{&all, &gone, &watch, &second} {
		x.want(t, "who has stopped")
	}
}

// What Reload applies again has been told, but keys that are watched change with it.
func TestReloadTellsNoEventsAgain(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var events, watch heard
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

// Observe(nil) ends what observers were told, and not what listeners are.
func TestObserveNobody(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	var watch, all heard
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
