package invalidate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// catalog is the follower's view of the tables that its rules name.
type catalog struct {
	// rules has the rules for each table that holds rows: a named table, or one of its partitions or child tables.
	rules map[uint32][]*Rule
	// fingerprint changes if rows may have come or gone without a change in the stream. It covers the versions of catalog
	// rows, so a change that was undone between two checks changes it too.
	fingerprint string
}

// publication is a row of pg_publication.
type publication struct {
	OID           uint32
	Version       string
	AllTables     bool
	AllOperations bool
	ViaRoot       bool
}

// table is a named table, or one of its descendants.
type table struct {
	OID         uint32
	Name        string // quoted, with its schema
	Kind        string // pg_class.relkind
	Logged      bool
	FullRows    bool   // REPLICA IDENTITY FULL
	Attachments string // the versions of its rows in pg_inherits
	Memberships string // the catalog rows that put it into the publication; empty if there are none
	Filtered    bool   // the publication has a row filter for it
}

// column is a column of a table that a template uses.
type column struct {
	Table     uint32
	Name      string
	Number    int16
	Type      string
	Supported bool // applications format its values as PostgreSQL does
	Generated bool
	Identity  bool // part of the index that is the replica identity
	Published bool // not omitted by a column list
}

const findTableQuery = `
	SELECT c.oid, format('%I.%I', n.nspname, c.relname)
	FROM parse_ident($1) AS name, pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE CASE cardinality(name)
	      WHEN 1 THEN c.relname = name[1]::name AND pg_table_is_visible(c.oid)
	      WHEN 2 THEN c.relname = name[2]::name AND n.nspname = name[1]::name END`

// tablesQuery lists the table $1 and its descendants, for the publication $2. A partition is also published through its
// ancestors. pg_partition_tree and pg_publication_tables would wait for the lock of a long ALTER TABLE.
const tablesQuery = `
	WITH RECURSIVE tree(oid) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid),
	lineage(oid, ancestor) AS (
		SELECT oid, oid FROM tree
		UNION SELECT l.oid, i.inhparent FROM lineage l JOIN pg_inherits i ON i.inhrelid = l.ancestor JOIN pg_class c ON c.oid = l.ancestor AND c.relispartition),
	members(oid, membership) AS (
		SELECT l.oid, r.oid FROM lineage l JOIN pg_publication_rel r ON r.prrelid = l.ancestor AND r.prpubid = $2 %s),
	memberships(oid, list) AS (SELECT oid, string_agg(membership::text, ',' ORDER BY membership) FROM members GROUP BY oid)
	SELECT c.oid, format('%%I.%%I', n.nspname, c.relname), c.relkind::text, c.relpersistence = 'p', c.relreplident = 'f',
	       coalesce((SELECT string_agg(i.xmin::text, ',' ORDER BY i.inhparent) FROM pg_inherits i WHERE i.inhrelid = c.oid), ''),
	       coalesce(m.list, ''), to_jsonb(r)->>'prqual' IS NOT NULL
	FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN memberships m ON m.oid = c.oid
	LEFT JOIN pg_publication_rel r ON r.prrelid = c.oid AND r.prpubid = $2
	ORDER BY c.oid`

// schemaMembersQuery completes tablesQuery from schemaPublicationVersion on.
const schemaMembersQuery = `
		UNION SELECT l.oid, s.oid FROM lineage l JOIN pg_class c ON c.oid = l.ancestor
		JOIN pg_publication_namespace s ON s.pnnspid = c.relnamespace AND s.pnpubid = $2`

// columnsQuery lists the columns named $3 of the tables $1, for the publication $2. A domain has the output function of
// its base type.
const columnsQuery = `
	SELECT a.attrelid, a.attname::text, a.attnum, format_type(a.atttypid, NULL),
	       t.typoutput::text IN ('int2out', 'int4out', 'int8out', 'textout', 'varcharout', 'uuid_out', 'enum_out'), a.attgenerated <> '',
	       EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
	               AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)),
	       coalesce((SELECT to_jsonb(r)->'prattrs' @> to_jsonb(a.attnum) OR to_jsonb(r)->>'prattrs' IS NULL
	                 FROM pg_publication_rel r WHERE r.prrelid = c.oid AND r.prpubid = $2), true)
	FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_type t ON t.oid = a.atttypid
	WHERE a.attrelid = ANY ($1::oid[]) AND a.attname = ANY ($3::name[]) AND a.attnum > 0 AND NOT a.attisdropped`

// catalogReader reads and checks the catalog once.
type catalogReader struct {
	db          database
	version     int
	name        string // of the publication
	publication publication
}

// readCatalog returns the tables of the rules. It returns a SetupError if the stream would not carry all their keys.
func (d database) readCatalog(ctx context.Context, version int, publicationName string, rules []Rule) (*catalog, error) {
	r := catalogReader{db: d, version: version, name: publicationName}
	roots, names := make([]uint32, len(rules)), make([]string, len(rules))
	for i := range rules {
		err := d.queryRow(ctx, findTableQuery, []any{rules[i].table}, &roots[i], &names[i])
		if errors.Is(err, pgx.ErrNoRows) || hasCode(err, codeInvalidParameter) {
			return nil, &SetupError{Problem: fmt.Sprintf("table %s does not exist in the database %s: write SCHEMA.TABLE if it is not in the user's search_path, and double quotes around a name with capitals",
				rules[i].table, d.conn.Config().Database)}
		}
		if err != nil {
			return nil, err
		}
	}
	if err := r.readPublication(ctx, slices.Compact(slices.Sorted(slices.Values(names)))); err != nil {
		return nil, err
	}
	c := &catalog{rules: map[uint32][]*Rule{}}
	facts := []string{fmt.Sprint(r.publication.OID, " ", r.publication.Version)}
	for i := range rules {
		tables, ruleFacts, err := r.readTables(ctx, &rules[i], roots[i])
		if err != nil {
			return nil, err
		}
		for _, oid := range tables {
			c.rules[oid] = append(c.rules[oid], &rules[i])
		}
		facts = append(facts, ruleFacts...)
	}
	c.fingerprint = hashSet(facts)
	return c, nil
}

// hashSet returns a short hash of a set of strings.
func hashSet(set []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", slices.Compact(slices.Sorted(slices.Values(set)))))
	return fmt.Sprintf("%x", sum[:12])
}

// readPublication reads and checks the publication. tables are the names for the statement that would create it.
func (r *catalogReader) readPublication(ctx context.Context, tables []string) error {
	list, err := queryRows[publication](ctx, r.db, `
		SELECT oid, xmin::text, puballtables, pubinsert AND pubupdate AND pubdelete AND pubtruncate, pubviaroot
		FROM pg_publication WHERE pubname = $1`, r.name)
	switch name := quoteName(r.name); {
	case err != nil:
		return err
	case len(list) == 0:
		return &SetupError{fmt.Sprintf("publication %s does not exist", name), fmt.Sprintf("CREATE PUBLICATION %s FOR TABLE %s;", name, strings.Join(tables, ", "))}
	case !list[0].AllOperations:
		return &SetupError{fmt.Sprintf("publication %s omits some operations", name), fmt.Sprintf("ALTER PUBLICATION %s SET (publish = 'insert, update, delete, truncate');", name)}
	case list[0].ViaRoot:
		return &SetupError{fmt.Sprintf("publication %s has publish_via_partition_root, which hides the TRUNCATE of a partition", name),
			fmt.Sprintf("ALTER PUBLICATION %s SET (publish_via_partition_root = false);", name)}
	}
	r.publication = list[0]
	return nil
}

// readTables checks the tables of a rule. It returns those that hold rows, and the facts for the fingerprint.
func (r *catalogReader) readTables(ctx context.Context, rule *Rule, root uint32) (oids []uint32, facts []string, err error) {
	schemaMembers := ""
	if r.version >= schemaPublicationVersion {
		schemaMembers = schemaMembersQuery
	}
	tables, err := queryRows[table](ctx, r.db, fmt.Sprintf(tablesQuery, schemaMembers), root, r.publication.OID)
	if err != nil {
		return nil, nil, err
	}
	tables = slices.DeleteFunc(tables, func(t table) bool { return t.Kind == "p" })
	for _, t := range tables {
		oids = append(oids, t.OID)
	}
	list, err := queryRows[column](ctx, r.db, columnsQuery, oids, r.publication.OID, rule.columns)
	if err != nil {
		return nil, nil, err
	}
	columns := map[uint32][]column{}
	for _, c := range list {
		columns[c.Table] = append(columns[c.Table], c)
		facts = append(facts, fmt.Sprint(c.Table, " ", c.Number, " ", c.Name, " ", c.Type))
	}
	var problems []*SetupError
	for _, t := range tables {
		facts = append(facts, fmt.Sprint(t.OID, " ", t.Attachments, " ", t.Memberships))
		if problem := r.checkTable(rule, t, columns[t.OID]); problem != nil {
			problems = append(problems, problem)
		}
	}
	if len(problems) == 0 {
		return oids, facts, nil
	}
	for _, other := range problems[1:] { // usually the same for every partition
		if problems[0].Fix != "" && other.Fix != "" {
			problems[0].Fix += "\n" + other.Fix
		}
	}
	return nil, nil, problems[0]
}

// checkTable returns why the stream would not carry the keys of a rule for one table, or nil.
func (r *catalogReader) checkTable(rule *Rule, t table, columns []column) *SetupError {
	name := quoteName(r.name)
	add := fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s;", name, t.Name)
	addAgain := fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s;\n%s", name, t.Name, add)
	switch {
	case t.Kind != "r":
		return &SetupError{Problem: t.Name + " is not an ordinary table, so PostgreSQL does not publish its changes; name the underlying tables"}
	case !t.Logged:
		return &SetupError{t.Name + " is unlogged, so PostgreSQL does not publish its changes", fmt.Sprintf("ALTER TABLE %s SET LOGGED;", t.Name)}
	case !r.publication.AllTables && t.Memberships == "":
		return &SetupError{fmt.Sprintf("%s is not in the publication %s", t.Name, name), add}
	case t.Filtered:
		return &SetupError{fmt.Sprintf("publication %s has a row filter for %s", name, t.Name), addAgain}
	}
	for _, columnName := range rule.columns {
		i := slices.IndexFunc(columns, func(c column) bool { return c.Name == columnName })
		if i < 0 {
			return &SetupError{Problem: fmt.Sprintf("%s has no column %q, which the template %s uses", t.Name, columnName, rule.template)}
		}
		switch c, subject := columns[i], fmt.Sprintf("column %q of %s", columnName, t.Name); {
		case !c.Supported:
			return &SetupError{Problem: fmt.Sprintf("%s has the type %s, but a template can use only integers, text, varchar, UUIDs and enums", subject, c.Type)}
		case c.Generated:
			return &SetupError{Problem: subject + " is generated, so a template cannot use it"}
		case !c.Published:
			return &SetupError{fmt.Sprintf("publication %s omits the %s", name, subject), addAgain}
		case !c.Identity && !t.FullRows:
			return &SetupError{subject + " is not part of the replica identity, so its old values are not published", fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY FULL;", t.Name)}
		}
	}
	return nil
}
