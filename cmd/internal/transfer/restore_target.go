package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/plural"
)

// CheckRestorable returns an error unless the target has the databases that o.Databases names on it, and they have no keys
// and evict none.
func (o Import) CheckRestorable() error {
	t, err := Connect(&o.Dialer, o.To)
	if refused, ok := errors.AsType[ServerError](err); ok && refused.code() == "NOAUTH" {
		return fmt.Errorf("%s requires a password: put it in REDISCLI_AUTH", o.To)
	}
	if err != nil {
		return err
	}
	defer t.Close()
	for _, source := range slices.Sorted(maps.Keys(o.Databases)) {
		db := o.Databases[source]
		var keys int64
		for _, n := range t.masters() {
			r, err := t.callNode(n, db, []byte("DBSIZE"))
			if err != nil {
				return fmt.Errorf("database %d of %s: %w", db, n.address, err)
			}
			keys += r.n
		}
		if keys > 0 {
			return fmt.Errorf("database %d of %s has %s: choose an empty one with --db %d:NUMBER", db, o.To, plural.Of(keys, "key"), source)
		}
		if policy := t.evictionSettings(db).policy; policy != noEviction && policy != "" {
			return fmt.Errorf("database %d of %s has the policy %s, and could evict the restored keys: %s", db, o.To, policy, evictionRemedy(db))
		}
	}
	return nil
}

// queueMarkSlots is the number of slots in which MarkQueues pops, so that it reaches the shards of a spread database.
const queueMarkSlots = 32

// MarkQueues makes the target treat the counterparts of the given source databases as queues, whose jobs are evicted last. Only a
// pop does that, so it passes an element through two lists within a transaction. The databases must be empty, and stay so.
func (o Import) MarkQueues(sources keyspace.DatabaseSet) error {
	if sources.IsZero() {
		return nil
	}
	t, err := Connect(&o.Dialer, o.To)
	if err != nil {
		return err
	}
	defer t.Close()
	for source := range sources.All() {
		db := o.Databases[source]
		for tag := range queueMarkSlots {
			from, to := fmt.Appendf(nil, "larder:queue{%d}:from", tag), fmt.Appendf(nil, "larder:queue{%d}:to", tag)
			calls := [][][]byte{{[]byte("RPUSH"), from, from}, {[]byte("RPOPLPUSH"), from, to}, {[]byte("DEL"), to}}
			if err := t.AskAll(db, from, calls, func(ServerError) bool { return false }); err != nil {
				return fmt.Errorf("cannot mark database %d of %s as a queue: %w", db, o.To, err)
			}
		}
	}
	return nil
}
