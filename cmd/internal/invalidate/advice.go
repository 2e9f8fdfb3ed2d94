package invalidate

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// unsafePublicationQuery reports whether changing the options of the publication $1 could make writes fail, other than
// those of the tables $2. With $3, the change starts to publish updates or deletions. Its parameter is schemaMembers.
const unsafePublicationQuery = `
	SELECT $3 AND (p.puballtables OR EXISTS (SELECT FROM %s s WHERE s.pnpubid = p.oid)) OR EXISTS (
		SELECT FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid WHERE r.prpubid = p.oid AND (
			to_jsonb(r)->>'prqual' IS NOT NULL OR to_jsonb(r)->>'prattrs' IS NOT NULL
			OR $3 AND c.oid <> ALL ($2::oid[]) AND NOT (
				c.relkind = 'r' AND c.relreplident = 'd'
				AND EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary AND i.indimmediate)
				AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated <> ''))))
	FROM pg_publication p WHERE p.oid = $1`

// script collects the statements of a fix. They run in the order of the fields, so that the application can write after
// each of them.
type script struct {
	unpublish        []string // tables whose row filter or column list must go
	generatedColumns bool     // publish_generated_columns must be set
	alter            []string // statements
	publish          []string // tables
}

// advise returns a problem with the SQL that fixes the problems of all given rules. It gives no SQL after which
// PostgreSQL would refuse writes.
func (s *session) advise(ctx context.Context, problem string, rules []*ruleTables) (*SetupError, error) {
	for _, r := range rules {
		if r.unfixable != "" {
			return &SetupError{Problem: r.unfixable}, nil
		}
	}
	p := &s.catalog.publication
	changesOptions := !p.AllOperations || p.ViaRoot
	if changesOptions { // the options apply to the tables of all rules
		rules = s.catalog.rules
	}
	var involved []*table
	for _, r := range rules {
		involved = append(involved, r.tables...)
	}
	shapes, err := s.readShapes(ctx, oidsOf(involved))
	if err != nil {
		return nil, err
	}
	// New partitions inherit a primary key, but no other replica identity. Without one, they must not be published.
	publishable := slices.DeleteFunc(slices.Clone(involved), func(t *table) bool {
		return t.Kind != kindOrdinary && (t.Kind != kindPartitioned || shapes[t.OID].primaryKey() == nil)
	})
	if changesOptions && p.OID != 0 {
		var unsafe bool
		sql := fmt.Sprintf(unsafePublicationQuery, schemaMembers(s.version))
		if err := s.db.queryRow(ctx, sql, []any{p.OID, oidsOf(publishable), !p.ChecksWrites}, &unsafe); err != nil {
			return nil, err
		}
		if unsafe {
			return &SetupError{Problem: problem + ", and changing that could make writes to its tables fail; pass a new name with --publication"}, nil
		}
	}

	var fix script
	published, planned := map[uint32]bool{}, map[uint32]bool{}
	for _, r := range rules {
		if root := r.find(r.root); root != nil && root.Kind == kindPartitioned && slices.Contains(publishable, root) && !p.includes(root) && !published[root.OID] {
			fix.publish = append(fix.publish, root.Name)
			for _, t := range r.tables {
				published[t.OID] = true
			}
		}
	}
	for _, t := range publishable {
		if t.Kind != kindOrdinary || planned[t.OID] || t.problem == "" && !changesOptions {
			continue
		}
		planned[t.OID] = true
		if obstacle := s.planTable(&fix, t, shapes[t.OID], published[t.OID]); obstacle != "" {
			return &SetupError{Problem: problem + ". " + obstacle}, nil
		}
	}
	return &SetupError{problem, strings.Join(fix.statements(p), "\n")}, nil
}

// planTable adds the statements for one table, or returns why there are no safe ones. viaAncestor is set if the script
// publishes one of the table's ancestors.
func (s *session) planTable(fix *script, t *table, shape *shape, viaAncestor bool) (obstacle string) {
	var needed []string
	for _, target := range s.catalog.targets[t.OID] {
		if !target.opaque {
			needed = append(needed, target.rule.columns...)
		}
	}
	p := &s.catalog.publication
	statements, generatedColumns, obstacle := shape.chooseIdentity(t, needed, p.GeneratedColumns)
	fix.alter, fix.generatedColumns = append(fix.alter, statements...), fix.generatedColumns || generatedColumns
	if !t.Logged {
		fix.alter = append(fix.alter, fmt.Sprintf("ALTER TABLE %s SET LOGGED;", t.Name))
	}
	name := t.Name
	if t.HasChildren {
		name = "ONLY " + name
	}
	restricted := t.Filtered || t.ColumnList
	if restricted {
		fix.unpublish = append(fix.unpublish, name)
	}
	if (restricted || !p.includes(t)) && !viaAncestor {
		fix.publish = append(fix.publish, name)
	}
	return obstacle
}

// statements returns the script for a publication, which it creates or corrects if necessary.
func (s *script) statements(p *publication) (list []string) {
	if p.OID == 0 {
		create := "CREATE PUBLICATION " + p.Name
		if len(s.publish) > 0 {
			create += " FOR TABLE " + strings.Join(s.publish, ", ")
		}
		if s.generatedColumns {
			create += " WITH (publish_generated_columns = stored)"
		}
		return append(s.alter, create+";")
	}
	alterIf := func(condition bool, action string) {
		if condition {
			list = append(list, fmt.Sprintf("ALTER PUBLICATION %s %s;", p.Name, action))
		}
	}
	alterIf(len(s.unpublish) > 0, "DROP TABLE "+strings.Join(s.unpublish, ", "))
	alterIf(s.generatedColumns && !p.GeneratedColumns, "SET (publish_generated_columns = stored)")
	list = append(list, s.alter...)
	alterIf(len(s.publish) > 0, "ADD TABLE "+strings.Join(s.publish, ", "))
	alterIf(!p.AllOperations, "SET (publish = 'insert, update, delete, truncate')")
	alterIf(p.ViaRoot, "SET (publish_via_partition_root = false)")
	return list
}
