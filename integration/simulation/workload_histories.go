package simulation

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	// The clients perform enough operations for faults to hit some of each kind, and few enough for a fast check.
	historyClients = 6
	historyPause   = 15 * time.Millisecond
	// servedOperations is how many operations must succeed after the recovery.
	servedOperations = 100
	// calmDuration is how long the clients continue after that. The checks on waiting clients apply only without faults.
	calmDuration = 1500 * time.Millisecond

	// historyKeys matches the keys of package history, all but the documents.
	historyKeys = "{*"
)

// histories runs the clients of package history in database 0. Run.Execute checks their linearizability.
type histories struct {
	owner    *Run
	clients  *history.Workload
	unserved error
	dump     map[string]string
}

func newHistories(r *Run) workload { return &histories{owner: r} }

func (h *histories) setup() error {
	r := h.owner
	if err := r.protect(0); err != nil {
		return err
	}
	h.clients = &history.Workload{System: r.source, History: r.history, Clients: historyClients, Readers: r.nodeCount(), Seed: r.Seed,
		Timeout: clientTimeout, Pause: historyPause, Documents: true, Indexed: r.Features["search"]}
	h.clients.Redeliver = history.RedeliverFor(r.Seed)
	if r.Features["upgrade"] { // the other modes have their guarantees for forwarded pops only after the finalization
		h.clients.Redeliver = "no"
	}
	return h.clients.Setup(recoveryTimeout)
}

func (h *histories) run(stop <-chan struct{}) {
	served := make(chan struct{})
	go func() {
		defer close(served)
		<-stop
		before := h.clients.Acknowledged()
		h.unserved = h.owner.source.eventually("the recovered cluster does not serve clients", func() error {
			if count := h.clients.Acknowledged() - before; count < servedOperations {
				return fmt.Errorf("%d of %d operations have succeeded", count, servedOperations)
			}
			return nil
		})
		time.Sleep(calmDuration)
	}()
	h.clients.Run(served)
}

func (h *histories) verify() (err error) {
	if h.unserved != nil {
		return h.unserved
	}
	if err := h.owner.source.awaitConfirmedPops(); err != nil { // an element that returned later would be missing from the dump
		return err
	}
	if err := h.clients.ReadAll(recoveryTimeout); err != nil {
		return err
	}
	copies := h.owner.source.replicas()
	if h.owner.Features["read-replica"] { // it has indexes too
		copies++
	}
	if err := h.clients.AwaitIndexes(copies, recoveryTimeout); err != nil {
		return err
	}
	if h.owner.Features.hasAny("restore", "standby") {
		c := h.owner.source.newClient(0)
		defer c.close()
		h.dump, err = c.dump(historyKeys)
	}
	return err
}

func (h *histories) checkLiveness() error { return nil } // run has checked it

func (h *histories) verifyCopy(c *Cluster) error {
	return database{c, 0}.compareDump(historyKeys, h.dump)
}
