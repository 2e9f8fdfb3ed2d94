package keyspace

import "github.com/larder-db/larder/internal/arch"

// NewestLevel is the highest feature level that this release supports.
//
// Every log entry has a feature level, which fixes the semantics of its commands, so that every release replays a log
// with exactly the original results. A change to the effect of a logged command needs a new level, which the handler
// checks with Tx.Level. Leaders write a level only after all nodes support it, and the upgrade is finalized.
//
//	1   the first releases
//	2   scripts: random numbers are seeded, library functions and commands are charged their cost, command names follow
//	    rename-command, SORT … BY nosort sorts sets, blocking commands may be called, and acl_check_cmd checks channels;
//	    commands: the behavior of Redis 7.2
//	3   the log may contain the commands and options of Redis 8 (command/levels.go), and RESTORE accepts dumps of Redis 8;
//	    the meta group's log may contain edits of the cluster metadata instead of complete copies
//	4   commands have limits on their memory and CPU time (docs/limits.md); see command/levels.go
//	5   the commands and behavior of 0.5.0; see command/levels.go
//	6   the commands and behavior of 0.6.0; see command/levels.go
//	7   feeds count an estimated size before their limits apply (feeds_streams.go)
//	8   the cluster metadata may have the fields of 0.8.0; slots are emptied by ranges (emptying_ranges.go); clocks may be reset (clock.go)
//	9   the formats of 0.9.0; results do not depend on the CPU architecture (internal/arch)
//	10  the formats of 0.10.0; partial writes split values (split.go)
//	11  the formats and behavior of 0.11.0; see command/levels.go
//	12  the formats and behavior of 0.12.0; see command/levels.go
//	13  the formats and behavior of 0.13.0; see command/levels.go
//	14  the formats and behavior of 0.14.0; see command/levels.go, and undo.go for stopped scripts
//	15  the formats and behavior of 0.15.0; see command/levels.go
const NewestLevel = 15

// SetLevel sets the feature level of the entry being applied, until the next Begin.
func (tx *Tx) SetLevel(level uint8) {
	tx.level = level
	if alone := level >= headsLevel; alone != tx.ks.SetsTTLsAlone() {
		tx.ks.setsTTLsAlone.Store(alone)
	}
	if stamps := &tx.ks.usage.stampsHeads; level >= stampsLevel && !stamps.Load() {
		stamps.Store(true)
	}
	if moving := &tx.ks.queues.areMoving; level >= movingQueuesLevel && !moving.Load() {
		moving.Store(true)
	}
}

// Level returns the feature level of the entry being applied, or NewestLevel outside Apply.
func (tx *Tx) Level() uint8 { return tx.level }

// Arithmetic returns the floating-point behavior of the entry being applied.
func (tx *Tx) Arithmetic() arch.Arithmetic { return arch.ArithmeticOf(tx.level, tx.ks.origin) }
