package simulation

import (
	"errors"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/server/session"
)

const (
	sharedDB             = 13
	sharedPrefix         = "shared:"
	sharedInterval       = 250 * time.Millisecond
	sharedReloadInterval = 2 * time.Second
	sharedTimeout        = 15 * time.Second
)

// sharedConnections runs the clients of history.SharedConnections, while their keys keep leaving memory.
type sharedConnections struct {
	owner    *Run
	database database
	clients  *history.SharedConnections
	dump     map[string]string
}

func newSharedConnections(r *Run) workload { return &sharedConnections{owner: r} }

func (w *sharedConnections) setup() error {
	r := w.owner
	w.database = database{r.source, r.durableDB(sharedDB)}
	if err := r.protect(w.database.number); err != nil {
		return err
	}
	w.clients = &history.SharedConnections{System: w.database, History: r.history, Seed: r.Seed, Prefix: sharedPrefix,
		Timeout: sharedTimeout, Interval: sharedInterval, Layout: r.layout(),
		Excuses: func(text string) bool { return text == session.Unreadable && r.source.severalDamaged.Load() }}
	return w.clients.Setup(recoveryTimeout)
}

func (r *Run) layout() history.Layout {
	switch {
	case r.Features["shards"]:
		return history.ClusterMode
	case r.Features["databases"]:
		return history.SpreadDatabase
	}
	return history.OneShard
}

func (w *sharedConnections) run(stop <-chan struct{}) {
	var reloads sync.WaitGroup
	defer reloads.Wait()
	if rng := newRand(w.owner.Seed, "shared connections"); rng.IntN(2) == 0 {
		reloads.Go(func() {
			every(sharedReloadInterval, stop, func() { w.owner.reloadSomeNode(rng) })
		})
	}
	w.clients.Run(stop)
}

func (w *sharedConnections) verify() (err error) {
	readErr := w.clients.ReadAll(recoveryTimeout)
	w.owner.sharedTally, err = w.clients.Check()
	if err := errors.Join(readErr, err); err != nil {
		return err
	}
	if w.owner.Features.hasAny("restore", "standby") {
		c := w.database.newClient(w.database.number)
		defer c.close()
		w.dump, err = c.dump(sharedPrefix + "*")
	}
	return err
}

func (w *sharedConnections) checkLiveness() error { return nil } // verify has read all keys

func (w *sharedConnections) verifyCopy(c *Cluster) error {
	return database{c, w.database.number}.compareDump(sharedPrefix+"*", w.dump)
}
