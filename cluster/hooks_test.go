package cluster

import (
	"context"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// idleControl returns the hooks of a node that has no cluster, replica or backup location yet.
func idleControl(self metadata.NodeID) control.Options {
	return control.Options{
		Self:          self,
		Meta:          func() *control.Meta { return nil },
		Replicas:      func() map[uint32]control.Replica { return nil },
		AdmitCaller:   func(context.Context, bool) bool { return true },
		CheckJoiner:   func(context.Context, metadata.Node) error { return nil },
		Directives:    func() []metadata.Directive { return nil },
		Drives:        func() map[uint64]status.Drive { return nil },
		Silent:        func() ([]metadata.NodeID, bool) { return nil, false },
		Hear:          func([]control.Setting) []control.Setting { return nil },
		Health:        func(uint32) plan.Health { return plan.Health{Fitness: plan.Fit} },
		UpgradeWindow: func() status.UpgradeWindow { return status.UpgradeWindow{} },
		Backups:       idleBackups{},
		Standby:       idleStandby{},
		Clocks:        idleClocks{},
		Scrubber:      idleScrubber{},
		Recoveries:    idleRecoveries{},
	}
}

// These types implement only what the status needs.
type (
	idleBackups    struct{ control.Backups }
	idleStandby    struct{ control.Standby }
	idleClocks     struct{ control.Clocks }
	idleScrubber   struct{ control.Scrubber }
	idleRecoveries struct{ control.Recoveries }
)

func (idleBackups) Status() *status.BackupStatus    { return nil }
func (idleBackups) Logs() []status.ArchivedLog      { return nil }
func (idleStandby) Shards() []metadata.StandbyShard { return nil }
func (idleClocks) Status() status.ClockStatus       { return status.ClockStatus{} }
func (idleScrubber) Status() status.ScrubStatus     { return status.ScrubStatus{} }
func (idleRecoveries) Troubles() map[uint32]string  { return nil }
