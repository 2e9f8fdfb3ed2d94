package transfer

import (
	"errors"
	"fmt"
	"maps"
	"slices"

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
