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
	// editedRetention is the value that the files of all nodes get before the faults.
	editedRetention = "999999"
)

// sharedSettings changes a shared directive through each node in turn. After the faults, all nodes must have the cluster's value.
// The first node that restarts applies editedRetention. No later restart may bring that back.
type sharedSettings struct {
	owner      *Run
	sent       int
	replacedAt uint64 // a version of the metadata that records the edit, and has another value; 0 until one is seen
}

func newSharedSettings(r *Run) workload { return &sharedSettings{owner: r} }

func (w *sharedSettings) setup() error {
	for _, n := range w.owner.source.Members {
		n.extraArgs = append(n.extraArgs, "--backup-retention", editedRetention)
	}
	return nil
}

// checkEdit records an anomaly if a node's metadata shows that the edit was applied again.
func (w *sharedSettings) checkEdit(n *Node) {
	var d metadata.Cluster
	if n.call(http.MethodGet, "/v1/document", nil, &d) != nil {
		return
	}
	switch isEdited := d.Settings["backup-retention"] == editedRetention; {
	case w.replacedAt == 0 && !isEdited && len(d.FileHistory["backup-retention"]) > 0:
		w.replacedAt = d.Version
	case w.replacedAt != 0 && isEdited && d.Version > w.replacedAt:
		w.owner.history.AddAnomaly("version %d of the metadata has the files' value again, which version %d had replaced", d.Version, w.replacedAt)
	}
}

func (w *sharedSettings) run(stop <-chan struct{}) {
	every(settingsInterval, stop, func() { _ = w.change() }) // faults explain failed commands
}

func (w *sharedSettings) change() error {
	w.sent++
	n := w.owner.source.Members[w.sent%len(w.owner.source.Members)]
	w.checkEdit(n)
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
