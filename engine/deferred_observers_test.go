package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// drawLookups sometimes resolves some or all of the troubled twin's deferred lookups, or changes whether it defers further ones.
func (w *twins) drawLookups() {
	keys := w.troubled.Keys()
	switch n := w.chance.IntN(100); {
	case w.lookups != keyspace.DeferAlways:
	case n < 4:
		if err := keys.ResolveLookups(func() bool { return n < 2 }); err != nil {
			w.t.Fatal(err)
		}
	case n < 6:
		keys.SetLookupPolicy(keyspace.DeferNever)
	case n < 30:
		keys.SetLookupPolicy(w.lookups)
	}
}

// applyCommand applies an entry with one command to both twins.
func (w *twins) applyCommand(db int, words ...string) {
	b := &Batch{}
	addTo(b, db, byteArgs(words...))
	w.applyEntry(b, b.Seal(Header{Clock: w.g.clock}))
}

// keyEvents is a keyspace.Listener that keeps its events.
type keyEvents struct {
	ignoredEvents
	events []string
}

func (l *keyEvents) Happened(db int, key []byte, e keyspace.Event) {
	l.events = append(l.events, fmt.Sprintf("%s %d %.20s", e.Name, db, key))
}

// compareEvents calls run while both twins have a subscriber, and returns the number of events, which must be the same ones.
func (w *twins) compareEvents(classes keyspace.Class, run func()) int {
	var plain, troubled keyEvents
	defer w.plain.Keys().Listen(classes, &plain)()
	defer w.troubled.Keys().Listen(classes, &troubled)()
	run()
	if !slices.Equal(plain.events, troubled.events) {
		w.t.Fatalf("up to entry %d, the events are\n%.2000q\nwant\n%.2000q", len(w.log), troubled.events, plain.events)
	}
	return len(plain.events)
}

// expireAll lets all TTLs pass, and deletes the keys that the troubled twin finds, as a leader does.
func (w *twins) expireAll() {
	w.g.clock += 10_000
	for idle := 0; idle < 3; idle++ { // a search may begin in the middle of a pass
		due, err := w.troubled.dueKeys(w.g.clock, 1000, 2*front.Slots)
		if err != nil {
			w.t.Fatal(err)
		}
		for _, k := range due {
			w.applyCommand(k.DB%keyspace.Databases, "LARDER.EXPIRE", string(k.Key))
			idle = 0
		}
	}
}

// Subscribers and feeds that come and go see the same on a replica that defers lookups as on one that reads each old record at once.
// Its expiry index still leads to all keys with a TTL.
func TestObserversDoNotSeeDeferredLookups(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const ofCommands = keyspace.ClassGeneric | keyspace.ClassString
	classes := []keyspace.Class{ofCommands, ofCommands | keyspace.ClassExpired, keyspace.ClassNew, keyspace.ClassOverwritten, keyspace.ClassTypeChanged}
	feed := testFeed("changes")
	feed.OldValues = true
	for seed := range uint64(long.Or(8, 2)) {
		w := newTwins(t, seed, []int{40, 400}[seed%2])
		w.g.stores = true
		w.plain.Keys().SetLookupPolicy(keyspace.DeferNever)
		w.deferLookups()
		applySome := func() {
			for range w.g.r.IntN(30) {
				w.apply()
			}
		}
		var deferred int64
		for i := range long.Shrink(long.Or(90, 24)/long.RaceFactor, 12) {
			w.troubled.commit()
			w.troubled.chill()
			applySome()
			deferred += w.troubled.Keys().DeferredLookups()
			if kind := i % (len(classes) + 1); kind < len(classes) {
				w.compareEvents(classes[kind], applySome)
			} else {
				w.applyCommand(0, createFeed(feed)...)
				applySome()
				w.compare("the records of a feed")
				w.applyCommand(0, command.DropFeed, "0", feed.Name)
			}
		}
		w.checkpoint()
		w.crash()
		if err := w.troubled.Settle(); err != nil {
			t.Fatal(err)
		}
		if expired := w.compareEvents(keyspace.ClassExpired, w.expireAll); expired == 0 || deferred == 0 {
			t.Errorf("seed %d: %d keys have expired, and %d lookups were deferred", seed, expired, deferred)
		}
		w.compare("the expiry")
		for db, timed := range w.plain.Keys().Stats().Timed {
			if timed != 0 {
				t.Errorf("seed %d: the search has missed %d expired keys of database %d", seed, timed, db)
			}
		}
		w.plain.close()
		w.troubled.close()
	}
}
