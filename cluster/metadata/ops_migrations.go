package metadata

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// The safety of a migration depends on the order of its steps. The source freezes the slots and sends the remaining
// changes. OwnMigration then commits the migration irreversibly. The target takes the slots, and FlipMigration updates
// the slot map. Once the source has dropped its copy, EndMigration deletes the record. The deciding steps name the
// attempt, so that a deposed leader of the source cannot take them.

// MigrateSlots starts a migration of slots from one shard to another. It is refused on a standby, and unless both
// shards are bootstrapped, From owns the slots, and none of them is already migrating. It is also refused while there
// are too many migrations, a very old one, or a reshard. It moves the slots of all databases if they have one slot map, and
// otherwise those of database 0. It pins the slots.
type MigrateSlots struct {
	From  uint32  `json:"from"`
	To    uint32  `json:"to"`
	Slots []Range `json:"slots"`
	Now   int64   `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o MigrateSlots) Apply(d Cluster) (Cluster, error) {
	if err := d.checkNoReshard(); err != nil {
		return d, err
	}
	var databases DatabaseSet
	if len(d.Placements) > 0 {
		databases = keyspace.DatabasesOf(0)
	}
	if to := d.Shard(o.To); to != nil && !d.Suits(to, databases) {
		return d, refuseUnsuited(to)
	}
	next, err := o.Start(d, databases)
	if err == nil {
		next.PinnedSlots = UnionRanges(d.PinnedSlots, o.Slots)
	}
	return next, err
}

// Start is Apply for the pieces of a reshard too. See Migration.Databases.
func (o MigrateSlots) Start(d Cluster, databases DatabaseSet) (Cluster, error) {
	from, to := d.Shard(o.From), d.Shard(o.To)
	switch {
	case d.Source != "":
		return d, errStandbyShards
	case from == nil:
		return d, Refuse("there is no shard %d", o.From)
	case to == nil:
		return d, Refuse("there is no shard %d", o.To)
	case from == to:
		return d, Refuse("shard %d already owns the slots", o.To)
	case !from.Born:
		return d, Refuse("shard %d has not been bootstrapped yet", o.From)
	case !to.Born:
		return d, Refuse("shard %d has not been bootstrapped yet", o.To)
	case d.Forbids(o.To, databases):
		return d, refuseUnsuited(to)
	case len(o.Slots) == 0:
		return d, Refuse("no slots were specified")
	case len(o.Slots) > Slots:
		return d, Refuse("%d ranges of slots, more than there are slots", len(o.Slots))
	case len(d.Migrations) == MaxMigrations:
		return d, Refuse("%d migrations are already in progress", MaxMigrations)
	}
	for _, r := range o.Slots {
		if r.From > r.To || r.To >= Slots {
			return d, Refuse("invalid slot range %d to %d", r.From, r.To)
		}
	}
	slots := UnionRanges(o.Slots, nil)
	for _, m := range d.Migrations {
		if m.ID+keyspace.RememberedMigrations/2 <= d.NextID {
			return d, Refuse("migration %d is too old: resume or cancel it before starting others", m.ID)
		}
		if RangesOverlap(m.Slots, slots) && m.Databases.OrAll().Overlaps(databases.OrAll()) {
			return d, Refuse("migration %d is already moving some of these slots", m.ID)
		}
	}
	if foreign := d.unownedSlots(databases.OrAll(), o.From, slots); len(foreign) > 0 {
		return d, Refuse("shard %d does not own the slots %d to %d", o.From, foreign[0].From, foreign[0].To)
	}
	d = d.Clone()
	d.Migrations = append(d.Migrations, Migration{ID: d.NextID, From: o.From, To: o.To, Slots: slots, State: MigrationCopying, Begun: o.Now, Databases: databases})
	d.NextID++
	return d, nil
}

// PauseMigration pauses a migration that is still copying.
type PauseMigration struct {
	Migration uint64 `json:"migration"`
}

// Apply implements Op.
func (o PauseMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		if m.State != MigrationCopying {
			return Refuse("migration %d is %s: it cannot be paused any more", m.ID, m.State)
		}
		m.Paused = true
		return nil
	})
}

// ResumeMigration resumes a paused migration. It has no effect on one that is not paused.
type ResumeMigration struct {
	Migration uint64 `json:"migration"`
}

// Apply implements Op.
func (o ResumeMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		m.Paused = false
		return nil
	})
}

// CancelMigration cancels a migration that is still copying, even if it is paused. The source keeps the slots, and the
// record stays until EndMigration. It is idempotent.
type CancelMigration struct {
	Migration uint64 `json:"migration"`
}

// Apply implements Op.
func (o CancelMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		if m.State != MigrationCopying && m.State != MigrationCanceled {
			return Refuse("migration %d is %s: it cannot be canceled any more", m.ID, m.State)
		}
		m.State, m.Paused = MigrationCanceled, false
		return nil
	})
}

// AttemptMigration starts the attempt that follows Attempt. A leader of the source applies it before its first step.
type AttemptMigration struct {
	Migration uint64 `json:"migration"`
	Attempt   uint64 `json:"attempt"` // the current attempt
}

// Apply implements Op.
func (o AttemptMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		if err := m.checkAttempt(o.Attempt); err != nil {
			return err
		}
		if d.isRecovering(m.From) {
			return Refuse("shard %d is being recovered", m.From)
		}
		m.Attempt++
		return nil
	})
}

// OwnMigration commits a migration: the target has all data, and the source has stopped serving the slots. It is
// idempotent, and is refused if the migration is paused, canceled or already flipped.
type OwnMigration struct {
	Migration uint64 `json:"migration"`
	Attempt   uint64 `json:"attempt"`
}

// Apply implements Op.
func (o OwnMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		if err := m.checkAttempt(o.Attempt); err != nil {
			return err
		}
		switch {
		case m.State == MigrationOwned:
		case m.State != MigrationCopying:
			return Refuse("migration %d is %s", m.ID, m.State)
		case m.Paused:
			return Refuse("migration %d is paused", m.ID)
		}
		m.State = MigrationOwned
		return nil
	})
}

// FlipMigration assigns a committed migration's slots to the target in the slot map. It is idempotent.
type FlipMigration struct {
	Migration uint64 `json:"migration"`
	Attempt   uint64 `json:"attempt"`
}

// Apply implements Op.
func (o FlipMigration) Apply(d Cluster) (Cluster, error) {
	return d.changeMigration(o.Migration, func(m *Migration) error {
		if err := m.checkAttempt(o.Attempt); err != nil {
			return err
		}
		switch m.State {
		case MigrationFlipped:
			return nil
		case MigrationOwned:
		default:
			return Refuse("migration %d is %s", m.ID, m.State)
		}
		m.State = MigrationFlipped
		return nil
	})
}

// EndMigration deletes the record of a flipped or canceled migration after the obsolete copy of its slots has been
// dropped. It has no effect if there is no such record.
type EndMigration struct {
	Migration uint64 `json:"migration"`
}

// Apply implements Op.
func (o EndMigration) Apply(d Cluster) (Cluster, error) {
	m := d.Migration(o.Migration)
	switch {
	case m == nil:
		return d, nil
	case m.State != MigrationFlipped && m.State != MigrationCanceled:
		return d, Refuse("migration %d is %s: it has not ended", m.ID, m.State)
	}
	d = d.Clone()
	d.Migrations = slices.DeleteFunc(d.Migrations, func(m Migration) bool { return m.ID == o.Migration })
	if len(d.Migrations) == 0 {
		d.Migrations = nil
	}
	return d, nil
}

// changeMigration returns a copy of d in which change has modified one migration. If the migration becomes flipped, it
// also updates the slot map. It refuses an unknown ID.
func (d Cluster) changeMigration(id uint64, change func(*Migration) error) (Cluster, error) {
	if d.Migration(id) == nil {
		return d, Refuse("there is no migration %d in progress", id)
	}
	next := d.Clone()
	m := next.Migration(id)
	if err := change(m); err != nil {
		return d, err
	}
	if m.State == MigrationFlipped && d.Migration(id).State != MigrationFlipped {
		next.FlipSlots(m)
	}
	return next, nil
}

// checkAttempt returns a refusal unless attempt is the migration's current attempt.
func (m *Migration) checkAttempt(attempt uint64) error {
	if m.Attempt != attempt {
		return Refuse("migration %d: attempt %d is not the current one, which is %d", m.ID, attempt, m.Attempt)
	}
	return nil
}
