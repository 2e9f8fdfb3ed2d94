package invalidate

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// shape holds the properties of a table that decide which replica identities PostgreSQL allows. It refuses every UPDATE
// and DELETE of a published table unless the table has an identity, and each publication sends all columns of that.
type shape struct {
	columns []shapeColumn
	keys    []uniqueKey        // the primary key first
	others  []otherPublication // those that publish the table's updates or deletions
	// checksGenerated is set if the server also applies that rule to generated columns.
	checksGenerated bool
}

type shapeColumn struct {
	Table     uint32
	Name      string
	Quoted    string
	Generated string // pg_attribute.attgenerated: "s" for stored, "v" for virtual
	Indexable bool   // NOT NULL, and either short or already indexed, so that an index refuses no value
}

// uniqueKey is an index that can be a replica identity.
type uniqueKey struct {
	Table    uint32
	Name     string // quoted
	Columns  []string
	Primary  bool
	Identity bool // it is the current replica identity
}

type otherPublication struct {
	Table            uint32
	Name             string
	GeneratedColumns bool
	Columns          []string // its column list, or nil
}

const shapeColumnsQuery = `
	SELECT attrelid, attname::text, quote_ident(attname), attgenerated::text, attnotnull AND (
		attlen > 0 OR atttypmod BETWEEN 1 AND 260 OR EXISTS (
			SELECT FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_am m ON m.oid = x.relam
			WHERE i.indrelid = attrelid AND attnum = ANY (i.indkey) AND i.indpred IS NULL AND m.amname = 'btree'))
	FROM pg_attribute WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 AND NOT attisdropped ORDER BY attnum`

const uniqueKeysQuery = `
	SELECT c.oid, quote_ident(x.relname), key.columns, i.indisprimary, c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident
	FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid JOIN pg_class x ON x.oid = i.indexrelid,
	LATERAL (SELECT array_agg(attname::text ORDER BY attnum), bool_and(attnotnull) FROM pg_attribute
	         WHERE attrelid = c.oid AND attnum = ANY (i.indkey[0:i.indnkeyatts - 1])) AS key(columns, required)
	WHERE c.oid = ANY ($1::oid[]) AND i.indisunique AND i.indimmediate AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL AND key.required
	ORDER BY i.indisprimary DESC, i.indnkeyatts, x.oid`

// otherPublicationsQuery lists the publications other than $2 of the tables $1. Its parameter is schemaMembers.
const otherPublicationsQuery = `
	WITH RECURSIVE tree(oid) AS (SELECT unnest($1::oid[])),` + lineageQuery + `
	SELECT l.oid, quote_ident(p.pubname), (to_jsonb(p)->>'pubgencols' = 's') IS TRUE,
	       (SELECT array_agg(attname::text) FROM pg_attribute WHERE attrelid = l.ancestor AND to_jsonb(r)->'prattrs' @> to_jsonb(attnum))
	FROM lineage l JOIN pg_class c ON c.oid = l.ancestor JOIN pg_publication p ON p.oid <> $2 AND (p.pubupdate OR p.pubdelete)
	LEFT JOIN pg_publication_rel r ON r.prrelid = l.ancestor AND r.prpubid = p.oid
	WHERE p.puballtables OR r.oid IS NOT NULL OR EXISTS (SELECT FROM %s s WHERE s.pnpubid = p.oid AND s.pnnspid = c.relnamespace)
	ORDER BY p.oid`

// readShapes returns the shape of each table.
func (s *session) readShapes(ctx context.Context, oids []uint32) (map[uint32]*shape, error) {
	shapes := map[uint32]*shape{}
	for _, oid := range oids {
		shapes[oid] = &shape{checksGenerated: s.version >= generatedColumnsVersion}
	}
	columns, err := queryRows[shapeColumn](ctx, s.db, shapeColumnsQuery, oids)
	if err != nil {
		return nil, err
	}
	for _, c := range columns {
		shapes[c.Table].columns = append(shapes[c.Table].columns, c)
	}
	keys, err := queryRows[uniqueKey](ctx, s.db, uniqueKeysQuery, oids)
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		shapes[k.Table].keys = append(shapes[k.Table].keys, k)
	}
	others, err := queryRows[otherPublication](ctx, s.db, fmt.Sprintf(otherPublicationsQuery, schemaMembers(s.version)), oids, s.catalog.publication.OID)
	for _, p := range others {
		shapes[p.Table].others = append(shapes[p.Table].others, p)
	}
	return shapes, err
}

// primaryKey returns the primary key, or nil if there is none that can be a replica identity.
func (s *shape) primaryKey() *uniqueKey {
	if len(s.keys) == 0 || !s.keys[0].Primary {
		return nil
	}
	return &s.keys[0]
}

// identity is a possible replica identity.
type identity struct {
	columns    []string // nil for FULL
	statements []string // empty for the current one
}

// chooseIdentity returns the statements that give a table an identity with the needed columns, which all its
// publications allow. The follower's publication has publish_generated_columns if hasOption is set; needsOption reports
// that it must get that. If there is no such identity, obstacle says why.
func (s *shape) chooseIdentity(t *table, needed []string, hasOption bool) (statements []string, needsOption bool, obstacle string) {
	existing, created := s.candidates(t, needed)
	for _, candidates := range [][]identity{existing, created} {
		for _, option := range []bool{hasOption, true} {
			for _, candidate := range candidates {
				if s.conflict(candidate.columns, option) == "" {
					return candidate.statements, option != hasOption, ""
				}
			}
		}
	}
	return nil, false, fmt.Sprintf("REPLICA IDENTITY FULL would make every UPDATE of %s fail once it is published, because %s. "+
		"Change that, or use only columns of a primary key in the template", t.Name, s.conflict(nil, true))
}

// candidates returns the identities that have the needed columns, best first: those that need no new index, and one
// that does, if possible. Each includes the columns of the current identity index, on which the subscribers and row
// filters of other publications rely.
func (s *shape) candidates(t *table, needed []string) (existing, created []identity) {
	alter := func(setting string) string {
		return fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY %s;", t.Name, setting)
	}
	current := slices.IndexFunc(s.keys, func(k uniqueKey) bool { return k.Identity })
	if current >= 0 {
		needed = slices.Concat(needed, s.keys[current].Columns)
	}
	full := identity{statements: []string{alter("FULL")}}
	if t.FullRows {
		existing = append(existing, identity{})
	}
	var indexes []identity
	for _, k := range s.keys {
		switch {
		case !containsAll(k.Columns, needed):
		case k.Identity:
			existing = slices.Insert(existing, 0, identity{columns: k.Columns})
		case k.Primary:
			existing = append(existing, identity{k.Columns, []string{alter("DEFAULT")}})
		default: // after FULL, because writes fail once the index is dropped
			indexes = append(indexes, identity{k.Columns, []string{alter("USING INDEX " + k.Name)}})
		}
	}
	if existing = append(append(existing, full), indexes...); len(s.keys) == 0 {
		return existing, nil
	}

	needed = slices.Concat(needed, s.keys[max(current, 0)].Columns) // with a unique key, the new index refuses no row
	var names, quoted []string
	for _, c := range s.columns {
		if slices.Contains(needed, c.Name) {
			if !c.Indexable {
				return existing, nil
			}
			names, quoted = append(names, c.Name), append(quoted, c.Quoted)
		}
	}
	index := fmt.Sprintf("larder_identity_%d_%.6s", t.OID, hashSet(names))
	create := fmt.Sprintf("CREATE UNIQUE INDEX CONCURRENTLY %s ON %s (%s);", index, t.Name, strings.Join(quoted, ", "))
	return existing, []identity{{names, []string{create, alter("USING INDEX " + index)}}}
}

func containsAll(set, subset []string) bool {
	return !slices.ContainsFunc(subset, func(name string) bool { return !slices.Contains(set, name) })
}

// conflict returns why PostgreSQL would refuse updates with an identity of the given columns, where nil means FULL, or
// "". option is the publish_generated_columns of the follower's publication.
func (s *shape) conflict(columns []string, option bool) string {
	for _, p := range s.others {
		if p.Columns != nil && (columns == nil || !containsAll(p.Columns, columns)) {
			return fmt.Sprintf("the publication %s has a column list for it", p.Name)
		}
	}
	for _, c := range s.columns {
		if !s.checksGenerated || c.Generated == "" || columns != nil && !slices.Contains(columns, c.Name) {
			continue
		}
		if c.Generated != "s" || !option {
			return fmt.Sprintf("its generated column %s is not published", c.Quoted)
		}
		for _, p := range s.others {
			if p.Columns == nil && !p.GeneratedColumns {
				return fmt.Sprintf("the publication %s omits its generated column %s", p.Name, c.Quoted)
			}
		}
	}
	return ""
}
