package simulation

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

const (
	settingsInterval = 2 * time.Second
	// minRetention is far longer than a run, so that the changes of backup-retention delete nothing.
	minRetention = 1_000_000
)

// sharedSettings changes a shared directive through each node in turn. After the faults, all nodes must have the cluster's value.
type sharedSettings struct {
	owner *Run
	sent  int
}

func newSharedSettings(r *Run) workload { return &sharedSettings{owner: r} }

func (w *sharedSettings) setup() error { return nil }

func (w *sharedSettings) run(stop <-chan struct{}) {
	every(settingsInterval, stop, func() { _ = w.change() }) // faults explain failed commands
}

func (w *sharedSettings) change() error {
	w.sent++
	n := w.owner.source.Members[w.sent%len(w.owner.source.Members)]
	_, err := n.Command("CONFIG", "SET", "backup-retention", strconv.Itoa(minRetention+w.sent))
	return err
}

func (w *sharedSettings) verify() error {
	return eventually("the nodes differ in a shared directive", func() error {
		var d metadata.Cluster
		if err := w.owner.source.Members[0].call(http.MethodGet, "/v1/document", nil, &d); err != nil {
			return err
		}
		want := d.Settings["backup-retention"]
		if want == "" { // no change has been stored, as before the finalization
			return nil
		}
		for _, n := range w.owner.source.Members {
			reply, err := n.Command("CONFIG", "GET", "backup-retention")
			if err != nil {
				return err
			}
			if got := reply.Elements[1].Text; got != want {
				return fmt.Errorf("%s has %s, and the metadata %s", n.name(), got, want)
			}
		}
		return nil
	})
}

func (w *sharedSettings) checkLiveness() error {
	if err := eventually("a shared directive cannot be set", w.change); err != nil {
		return err
	}
	return w.verify()
}

// verifyCopy checks nothing: a copy has the directives of its backup, at whose time the value is unknown.
func (w *sharedSettings) verifyCopy(*Cluster) error { return nil }
