package invalidate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/larder-db/larder/internal/keyshape"
)

// catalog is the follower's view of the tables that its rules name. It is immutable.
type catalog struct {
	snapshot    snapshot // the catalog reflects at least the transactions that this snapshot sees
	publication publication
	rules       []*ruleTables       // in the order of the rules
	targets     map[uint32][]target // for each table that holds rows
	// fingerprint covers the tables of all rules together. Release 0.6.0 stores and compares only that.
	fingerprint string
}

// target is a rule that covers a table.
type target struct {
	rule   *Rule
	opaque bool // the table's columns do not give the keys
}

// ruleTables holds the table that a rule names, and its partitions and child tables.
type ruleTables struct {
	rule   *Rule
	root   uint32 // 0 if the table does not exist
	tables []*table
	// origin holds the facts that concern all tables: the root, and the version of the publication.
	origin string
	digest digest

	problem     string // why the stream does not carry all keys of the rule, or ""
	unfixable   string // a problem for which the follower has no SQL, or ""
	unpublished bool   // rows may change without any message in the stream
}

// publication is a row of pg_publication.
type publication struct {
	OID              uint32 // 0 if it does not exist
	Name             string // quoted if necessary
	Version          string
	AllTables        bool
	AllOperations    bool
	ChecksWrites     bool // it publishes updates and deletions, so its tables already have a replica identity
	ViaRoot          bool
	GeneratedColumns bool // publish_generated_columns
}

// differsInGeneratedColumns reports whether a later version of the publication has changed only that option.
func (p *publication) differsInGeneratedColumns(later publication) bool {
	later.Version, later.GeneratedColumns = p.Version, !later.GeneratedColumns
	return *p == later
}

// Values of pg_class.relkind.
const (
	kindOrdinary    = "r"
	kindPartitioned = "p"
)

// table is a named table, or one of its descendants.
type table struct {
	OID         uint32
	Name        string // quoted, with its schema
	Kind        string
	Logged      bool
	Rewritten   bool // its file has been replaced, as by TRUNCATE or SET LOGGED
	FullRows    bool // REPLICA IDENTITY FULL
	Partition   bool
	HasChildren bool
	Parent      uint32 // 0 unless it has exactly one
	Attachments string // the versions of its rows in pg_inherits
	Memberships string // the catalog rows that put it into the publication; empty if there are none
	Filtered    bool   // the publication has a row filter for it
	ColumnList  bool   // the publication has a column list for it

	columns     []column // those that the rule's template uses
	problem     string
	unpublished bool // the stream lacks some of its changes
	vacant      bool // it is unpublished, but has never had a row
}

// column is a column of a table that a template uses.
type column struct {
	Table     uint32
	Name      string
	Number    int16
	Type      string
	Output    string // the output function of its type, or of a domain's base type
	Generated bool
	Identity  bool // part of the index that is the replica identity
	Published bool // not omitted by a column list
}

// exampleValues has a value for the output function of each type that a template may use. Applications format the
// values of these types as PostgreSQL does.
var exampleValues = map[string]string{
	"int2out": "42", "int4out": "42", "int8out": "42", "textout": "abc", "varcharout": "abc", "enum_out": "label",
	"uuid_out": "01234567-89ab-cdef-0123-456789abcdef",
}

const findTableQuery = `
	SELECT c.oid FROM parse_ident($1) AS name, pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE CASE cardinality(name)
	      WHEN 1 THEN c.relname = name[1]::name AND pg_table_is_visible(c.oid)
	      WHEN 2 THEN c.relname = name[2]::name AND n.nspname = name[1]::name END`

// publicationQuery returns one row, even if the publication $1 does not exist. to_jsonb reads the columns that older
// versions lack.
const publicationQuery = `
	SELECT coalesce(p.oid, 0), quote_ident(name), coalesce(p.xmin::text, ''), puballtables IS TRUE,
	       (pubinsert AND pubupdate AND pubdelete AND pubtruncate) IS TRUE, (pubupdate AND pubdelete) IS TRUE, pubviaroot IS TRUE,
	       (to_jsonb(p)->>'pubgencols' = 's') IS TRUE
	FROM (SELECT $1::text) AS wanted(name) LEFT JOIN pg_publication p ON p.pubname = name::name`

// lineageQuery is a recursive query that pairs each table in tree with itself and, for a partition, with its ancestors,
// through which it is also published. pg_partition_tree and pg_publication_tables would wait for the lock of a long
// ALTER TABLE.
const lineageQuery = `
	lineage(oid, ancestor) AS (
		SELECT oid, oid FROM tree
		UNION SELECT l.oid, i.inhparent FROM lineage l JOIN pg_inherits i ON i.inhrelid = l.ancestor JOIN pg_class c ON c.oid = l.ancestor AND c.relispartition)`

// tablesQuery lists the table $1 and its descendants, for the publication $2. Its parameter is schemaMembers.
const tablesQuery = `
	WITH RECURSIVE tree(oid) AS (SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid),` + lineageQuery + `,
	members(oid, membership) AS (
		SELECT l.oid, r.oid FROM lineage l JOIN pg_publication_rel r ON r.prrelid = l.ancestor AND r.prpubid = $2
		UNION SELECT l.oid, s.oid FROM lineage l JOIN pg_class c ON c.oid = l.ancestor JOIN %s s ON s.pnnspid = c.relnamespace AND s.pnpubid = $2),
	memberships(oid, list) AS (SELECT oid, string_agg(membership::text, ',' ORDER BY membership) FROM members GROUP BY oid)
	SELECT c.oid, format('%%I.%%I', n.nspname, c.relname), c.relkind::text, c.relpersistence = 'p', c.relfilenode NOT IN (0, c.oid),
	       c.relreplident = 'f', c.relispartition, c.relhassubclass, CASE parents.count WHEN 1 THEN parents.first ELSE 0 END,
	       coalesce(parents.versions, ''), coalesce(m.list, ''), to_jsonb(r)->>'prqual' IS NOT NULL, to_jsonb(r)->>'prattrs' IS NOT NULL
	FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN memberships m ON m.oid = c.oid
	LEFT JOIN pg_publication_rel r ON r.prrelid = c.oid AND r.prpubid = $2,
	LATERAL (SELECT count(*), min(i.inhparent), string_agg(i.xmin::text, ',' ORDER BY i.inhparent)
	         FROM pg_inherits i WHERE i.inhrelid = c.oid) AS parents(count, first, versions)
	ORDER BY c.oid`

// schemaMembers returns pg_publication_namespace, or an empty stand-in for a version that lacks it.
func schemaMembers(version int) string {
	if version < schemaPublicationVersion {
		return "(SELECT 0::oid AS oid, 0::oid AS pnpubid, 0::oid AS pnnspid WHERE false)"
	}
	return "pg_publication_namespace"
}

// columnsQuery lists the columns named $3 of the tables $1, for the publication $2.
const columnsQuery = `
	SELECT a.attrelid, a.attname::text, a.attnum, format_type(a.atttypid, NULL), t.typoutput::text, a.attgenerated <> '',
	       EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
	               AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)),
	       coalesce((SELECT to_jsonb(r)->'prattrs' @> to_jsonb(a.attnum) OR to_jsonb(r)->>'prattrs' IS NULL
	                 FROM pg_publication_rel r WHERE r.prrelid = c.oid AND r.prpubid = $2), true)
	FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_type t ON t.oid = a.atttypid
	WHERE a.attrelid = ANY ($1::oid[]) AND a.attname = ANY ($3::name[]) AND a.attnum > 0 AND NOT a.attisdropped
	ORDER BY a.attnum`

// findTable returns the OID of the table with an SQL name, or 0 if there is none.
func (d *database) findTable(ctx context.Context, name string) (oid uint32, err error) {
	err = d.queryRow(ctx, findTableQuery, []any{name}, &oid)
	if errors.Is(err, pgx.ErrNoRows) || hasCode(err, classDataException) {
		return 0, nil
	}
	return oid, err
}

// readCatalog returns the tables of the rules, and their problems.
func (s *session) readCatalog(ctx context.Context) (c *catalog, err error) {
	c = &catalog{targets: map[uint32][]target{}}
	if c.snapshot, err = s.db.readSnapshot(ctx); err != nil {
		return nil, err
	}
	publications, err := queryRows[publication](ctx, s.db, publicationQuery, s.Publication)
	if err != nil {
		return nil, err
	}
	c.publication = publications[0]
	facts := []string{fmt.Sprint(c.publication.OID, " ", c.publication.Version)}
	for i := range s.Rules {
		r, err := s.readTables(ctx, &s.Rules[i], c.publication.OID)
		if err != nil {
			return nil, err
		}
		s.checkRule(c, r)
		if err := s.db.markVacant(ctx, r); err != nil {
			return nil, err
		}
		r.origin = fmt.Sprint(facts[0], " ", r.root)
		r.digest = r.digestOf(func(uint32) bool { return true })
		r.unpublished = r.root == 0 || slices.ContainsFunc(r.tables, func(t *table) bool { return t.unpublished && !t.vacant })
		r.learnPlaceholders()
		c.rules = append(c.rules, r)
		for _, t := range r.leaves() {
			facts = append(facts, t.facts()...)
		}
	}
	c.fingerprint = hashSet(facts)
	return c, nil
}

// readTables reads the tables of a rule, with their columns.
func (s *session) readTables(ctx context.Context, rule *Rule, publication uint32) (r *ruleTables, err error) {
	r = &ruleTables{rule: rule}
	if r.root, err = s.db.findTable(ctx, rule.table); err != nil {
		return nil, err
	}
	tables, err := queryRows[table](ctx, s.db, fmt.Sprintf(tablesQuery, schemaMembers(s.version)), r.root, publication)
	if err != nil {
		return nil, err
	}
	for i := range tables {
		r.tables = append(r.tables, &tables[i])
	}
	if r.find(r.root) == nil { // dropped since findTable
		r.root, r.tables = 0, nil
	}
	columns, err := queryRows[column](ctx, s.db, columnsQuery, oidsOf(r.leaves()), publication, rule.columns)
	for _, c := range columns {
		t := r.find(c.Table)
		t.columns = append(t.columns, c)
	}
	return r, err
}

// find returns the table with an OID, or nil.
func (r *ruleTables) find(oid uint32) *table {
	if i, found := slices.BinarySearchFunc(r.tables, oid, func(t *table, oid uint32) int { return cmp.Compare(t.OID, oid) }); found {
		return r.tables[i]
	}
	return nil
}

// leaves returns the tables that can hold rows.
func (r *ruleTables) leaves() []*table {
	return slices.DeleteFunc(slices.Clone(r.tables), func(t *table) bool { return t.Kind == kindPartitioned })
}

func oidsOf(tables []*table) []uint32 {
	oids := make([]uint32, 0, len(tables)) // not nil, which would be NULL
	for _, t := range tables {
		oids = append(oids, t.OID)
	}
	return oids
}

// column returns the named column, or nil.
func (t *table) column(name string) *column {
	if i := slices.IndexFunc(t.columns, func(c column) bool { return c.Name == name }); i >= 0 {
		return &t.columns[i]
	}
	return nil
}

// checkRule records the problems of a rule's tables, and adds the tables to the catalog's targets.
func (s *session) checkRule(c *catalog, r *ruleTables) {
	if r.root == 0 {
		r.unfixable = fmt.Sprintf("table %s does not exist in the database %s: write SCHEMA.TABLE if it is not in the user's search_path, and double quotes around a name with capitals",
			r.rule.table, s.db.conn.Config().Database)
	}
	r.problem = s.checkPublication(&c.publication)
	for _, t := range r.leaves() {
		unpublished, opaque := s.checkPublished(&c.publication, t), checkColumns(r.rule, t)
		t.problem, t.unpublished = cmp.Or(unpublished, opaque, s.checkIdentity(t)), unpublished != ""
		c.targets[t.OID] = append(c.targets[t.OID], target{r.rule, opaque != ""})
		if t.Kind != kindOrdinary {
			r.unfixable = cmp.Or(r.unfixable, unpublished)
		}
		r.problem, r.unfixable = cmp.Or(r.problem, t.problem), cmp.Or(r.unfixable, opaque)
	}
	r.problem = cmp.Or(r.unfixable, r.problem)
}

// checkPublication returns why the publication serves no rule, or "".
func (s *session) checkPublication(p *publication) string {
	switch {
	case p.OID == 0:
		return fmt.Sprintf("publication %s does not exist", quoteName(s.Publication))
	case !p.AllOperations:
		return fmt.Sprintf("publication %s omits some operations", quoteName(s.Publication))
	}
	return ""
}

func (s *session) viaRootProblem() string {
	return fmt.Sprintf("publication %s has publish_via_partition_root, which hides the TRUNCATE of a partition", quoteName(s.Publication))
}

// checkPublished returns why the stream lacks changes of a table, or "".
func (s *session) checkPublished(p *publication, t *table) string {
	switch {
	case t.Kind != kindOrdinary:
		return t.Name + " is not an ordinary table, so PostgreSQL does not publish its changes; name the underlying tables"
	case !p.AllOperations:
		return s.checkPublication(p)
	case p.ViaRoot && t.Partition:
		return s.viaRootProblem()
	case !t.Logged:
		return t.Name + " is unlogged, so PostgreSQL does not publish its changes"
	case !p.includes(t):
		return fmt.Sprintf("%s is not in the publication %s", t.Name, quoteName(s.Publication))
	case t.Filtered:
		return fmt.Sprintf("publication %s has a row filter for %s", quoteName(s.Publication), t.Name)
	}
	return ""
}

func (p *publication) includes(t *table) bool { return p.AllTables || t.Memberships != "" }

// checkColumns returns why the rows of a table do not give the keys of a rule, or "".
func checkColumns(rule *Rule, t *table) string {
	for _, name := range rule.columns {
		switch c := t.column(name); {
		case c == nil:
			return fmt.Sprintf("%s has no column %q, which the template %s uses", t.Name, name, rule.template)
		case exampleValues[c.Output] == "":
			return fmt.Sprintf("column %q of %s has the type %s, but a template can use only integers, text, varchar, UUIDs and enums", name, t.Name, c.Type)
		case c.Generated:
			return fmt.Sprintf("column %q of %s is generated, so a template cannot use it", name, t.Name)
		}
	}
	return ""
}

// checkIdentity returns why the changes of a table lack values of the template's columns, or "".
func (s *session) checkIdentity(t *table) string {
	for _, c := range t.columns {
		switch {
		case !c.Published:
			return fmt.Sprintf("publication %s omits the column %q of %s", quoteName(s.Publication), c.Name, t.Name)
		case !c.Identity && !t.FullRows:
			return fmt.Sprintf("column %q of %s is not part of the replica identity, so its old values are not published", c.Name, t.Name)
		}
	}
	return ""
}

// exampleKey returns a key that the rule could delete.
func (r *ruleTables) exampleKey() string {
	var values []string
	leaves := r.leaves()
	for _, name := range r.rule.columns {
		value := "42"
		if len(leaves) > 0 && leaves[0].column(name) != nil {
			value = cmp.Or(exampleValues[leaves[0].column(name).Output], value)
		}
		values = append(values, value)
	}
	return r.rule.key(values)
}

// placeholders has the shape of the values of each output function that gives more than arbitrary text.
var placeholders = map[string]string{"int2out": keyshape.Int, "int4out": keyshape.Int, "int8out": keyshape.Int, "uuid_out": keyshape.UUID}

// learnPlaceholders updates the placeholders of the rule. A column that no table has, as during a migration, keeps its last one.
func (r *ruleTables) learnPlaceholders() {
	if r.rule.placeholders == nil {
		r.rule.placeholders = map[string]string{}
	}
	for _, name := range r.rule.columns {
		var found []string
		for _, t := range r.leaves() {
			if c := t.column(name); c != nil {
				found = append(found, placeholders[c.Output])
			}
		}
		if found = slices.Compact(found); len(found) == 1 {
			r.rule.placeholders[name] = found[0]
		} else if len(found) > 1 {
			r.rule.placeholders[name] = keyshape.Text
		}
	}
}

// shape describes the keys that the rule can give. A column whose type is unknown may be any text.
func (r *Rule) shape() string {
	shape := keyshape.Literal(r.prefix())
	for i := range r.columns {
		shape += cmp.Or(r.placeholder(i), keyshape.Text) + keyshape.Literal(r.literals[i+1])
	}
	return shape
}

// placeholder returns the shape of a column's values, or "" if neither its type nor the template gives one.
func (r *Rule) placeholder(column int) string {
	if known := r.placeholders[r.columns[column]]; known != "" && known != keyshape.Text {
		return known
	}
	return r.textShapes[column]
}

// mayPurgeLongerKeys reports whether the template has colons and ends in arbitrary text, without saying so.
func (r *Rule) mayPurgeLongerKeys() bool {
	last := len(r.columns) - 1
	return last >= 0 && r.literals[last+1] == "" && r.placeholder(last) == "" && strings.Contains(strings.Join(r.literals, ""), ":")
}

// shapesOf returns the shapes of the rules that have made requests.
func shapesOf(requests []purgeRequest) (shapes []string) {
	for _, r := range requests {
		shapes = append(shapes, r.rule.shape())
	}
	slices.Sort(shapes)
	return slices.Compact(shapes)
}
