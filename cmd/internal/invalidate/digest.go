package invalidate

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
)

// digest summarizes the tables of a rule. It changes if rows may have come or gone without a change in the stream. It
// covers the versions of catalog rows, so most changes that were undone between two checks change it too.
type digest struct {
	Hash string `json:"hash"`
	// Newest is the highest OID of the tables. It separates them from those that are created later.
	Newest uint32 `json:"newest"`
}

// hashSet returns a short hash of a set of strings.
func hashSet(set []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", slices.Compact(slices.Sorted(slices.Values(set)))))
	return fmt.Sprintf("%x", sum[:12])
}

// facts returns the properties of a table that a hash covers. Stored positions depend on their format.
func (t *table) facts() []string {
	facts := []string{fmt.Sprint(t.OID, " ", t.Attachments, " ", t.Memberships)}
	for _, c := range t.columns {
		facts = append(facts, fmt.Sprint(c.Table, " ", c.Number, " ", c.Name, " ", c.Type))
	}
	if t.unpublished {
		facts = append(facts, fmt.Sprint(t.OID, " unpublished"))
	}
	return facts
}

// digestOf returns the digest of the selected tables. A vacant table counts as not yet added.
func (r *ruleTables) digestOf(selected func(oid uint32) bool) (d digest) {
	facts := []string{r.origin}
	for _, t := range r.tables {
		if !t.vacant && selected(t.OID) {
			facts, d.Newest = append(facts, t.facts()...), t.OID
		}
	}
	d.Hash = hashSet(facts)
	return d
}

// covers reports whether the rule's digest covers a table.
func (r *ruleTables) covers(oid uint32) bool {
	t := r.find(oid)
	return t != nil && !t.vacant
}

// emptyQuery selects the tables among $1 whose files are empty. It needs no privilege, but a lock.
const emptyQuery = `
	SELECT oid FROM unnest($1::oid[]) AS oid
	WHERE CASE WHEN set_config('lock_timeout', '200ms', true) <> '' THEN pg_relation_size(oid) = 0 END`

// bornAttachedQuery selects the tables among $1 that have had a parent since their creation. Attaching and detaching
// rewrite the catalog rows of all inherited columns, so one of those must date from the same command as the row of the
// system column ctid.
const bornAttachedQuery = `
	SELECT system.attrelid FROM pg_attribute system
	WHERE system.attrelid = ANY ($1::oid[]) AND system.attname = 'ctid' AND EXISTS (
		SELECT FROM pg_attribute a WHERE a.attrelid = system.attrelid AND a.attinhcount > 0 AND a.xmin = system.xmin AND a.cmin = system.cmin)`

// selectTables runs a query that filters a list of tables. It selects none if one of them stays locked.
func (d *database) selectTables(ctx context.Context, sql string, tables []*table) (map[uint32]bool, error) {
	if len(tables) == 0 {
		return nil, nil
	}
	rows, err := queryRows[struct{ OID uint32 }](ctx, d, sql, oidsOf(tables))
	if hasCode(err, codeLockNotAvailable) {
		return nil, nil
	}
	selected := map[uint32]bool{}
	for _, row := range rows {
		selected[row.OID] = true
	}
	return selected, err
}

// markVacant marks the unpublished tables that have never had a row, such as a new child table.
func (d *database) markVacant(ctx context.Context, r *ruleTables) error {
	candidates := slices.DeleteFunc(r.leaves(), func(t *table) bool { return !t.unpublished || t.Kind != kindOrdinary || t.Rewritten })
	empty, err := d.selectTables(ctx, emptyQuery, candidates)
	for _, t := range candidates {
		t.vacant = empty[t.OID]
	}
	return err
}

// continues reports whether the stream has all changes of a rule's rows since its tables had the given hash. known
// selects the tables of that time. They must be unchanged, and each added table must be empty, or have been published
// since its creation.
func (d *database) continues(ctx context.Context, p *publication, r *ruleTables, hash string, known func(oid uint32) bool) (bool, error) {
	if r.digest.Hash == hash {
		return true, nil
	}
	if r.digestOf(known).Hash != hash {
		return false, nil
	}
	added := slices.DeleteFunc(slices.Clone(r.tables), func(t *table) bool { return t.vacant || known(t.OID) })
	if slices.ContainsFunc(added, func(t *table) bool { return t.unpublished }) {
		return false, nil
	}
	bornAttached, err := d.selectTables(ctx, bornAttachedQuery, added)
	if err != nil {
		return false, err
	}
	alwaysPublished := func(t *table) bool {
		for t != nil && !known(t.OID) {
			if !bornAttached[t.OID] || t.Rewritten || !t.Partition && !p.AllTables {
				return false
			}
			t = r.find(t.Parent)
		}
		return t != nil && p.includes(t)
	}
	doubtful := slices.DeleteFunc(added, func(t *table) bool { return t.Kind == kindPartitioned || alwaysPublished(t) })
	empty, err := d.selectTables(ctx, emptyQuery, doubtful)
	return len(empty) == len(doubtful), err
}
