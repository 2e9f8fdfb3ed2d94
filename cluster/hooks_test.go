package cluster

import "context"

// idleControl returns the hooks of a node that has no cluster, replica or backup location yet.
func idleControl(self NodeID) ControlOptions {
	return ControlOptions{
		Self:          self,
		Meta:          func() *Meta { return nil },
		Replicas:      func() map[uint32]Replica { return nil },
		AdmitCaller:   func(context.Context, bool) bool { return true },
		Directives:    func() []Directive { return nil },
		Drives:        func() map[uint64]Drive { return nil },
		Silent:        func() ([]NodeID, bool) { return nil, false },
		Hear:          func([]Setting) []Setting { return nil },
		Health:        func(uint32) Health { return Health{Fitness: Fit} },
		UpgradeWindow: func() UpgradeWindow { return UpgradeWindow{} },
		Backups:       idleBackups{},
		Standby:       idleStandby{},
		Clocks:        idleClocks{},
		Scrubber:      idleScrubber{},
		Recoveries:    idleRecoveries{},
	}
}

// These types implement only what the status needs.
type (
	idleBackups    struct{ Backups }
	idleStandby    struct{ Standby }
	idleClocks     struct{ Clocks }
	idleScrubber   struct{ Scrubber }
	idleRecoveries struct{ Recoveries }
)

func (idleBackups) Status() *BackupStatus          { return nil }
func (idleBackups) Logs() []ArchivedLog            { return nil }
func (idleStandby) Shards() []StandbyShard         { return nil }
func (idleClocks) Status() ClockStatus             { return ClockStatus{} }
func (idleScrubber) Status() ScrubStatus           { return ScrubStatus{} }
func (idleRecoveries) Troubles() map[uint32]string { return nil }
