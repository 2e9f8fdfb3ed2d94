package invalidation

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// suggestedSQL returns the statements at the end of a follower's error message.
func suggestedSQL(log string) []string {
	_, fix, found := strings.Cut(log, "run in PostgreSQL:")
	if !found {
		return nil
	}
	return strings.Split(strings.TrimSpace(fix), "\n")
}

// followAdvice runs the statements, and checks after each that PostgreSQL still allows updates of all tables.
func (s *setup) followAdvice(statements []string) {
	s.t.Helper()
	for _, sql := range statements {
		s.t.Log(sql)
		s.exec(sql)
		s.checkWritable()
	}
}

// checkWritable relies on PostgreSQL checking the replica identity even if no row matches.
func (s *setup) checkWritable() {
	s.t.Helper()
	s.exec(`DO $$ DECLARE t regclass; BEGIN
		FOR t IN SELECT oid FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace LOOP
			EXECUTE format('UPDATE ONLY %s SET id = id WHERE false', t);
			EXECUTE format('DELETE FROM ONLY %s WHERE false', t);
		END LOOP; END $$`)
}

// TestAdviceIsSafe runs the suggested statements, after which the follower must start and the application must be able to write.
func TestAdviceIsSafe(t *testing.T) {
	long.Test(t, "starts many followers")
	t.Parallel()
	const (
		partitions = `DROP TABLE users; CREATE TABLE users (id int, email text) PARTITION BY RANGE (id);
			CREATE TABLE a PARTITION OF users FOR VALUES FROM (0) TO (10); CREATE TABLE b PARTITION OF users FOR VALUES FROM (10) TO (20);`
		newPartition = "CREATE TABLE c PARTITION OF users FOR VALUES FROM (20) TO (30)"
		stored       = "ALTER TABLE users ADD size int GENERATED ALWAYS AS (length(email)) STORED;"
		virtual      = "ALTER TABLE users ADD size int GENERATED ALWAYS AS (length(email)) VIRTUAL;"
		noKey        = "DROP PUBLICATION larder; ALTER TABLE users DROP CONSTRAINT users_pkey;"
		insertsOnly  = "ALTER PUBLICATION larder SET (publish = 'insert');"
	)
	for _, c := range []struct {
		name, sql, want string
		column          string // of a second rule
		version         int
		noSQL           bool   // there is no safe fix
		later           string // a change after which writes must still work
	}{
		{name: "no publication", sql: "DROP PUBLICATION larder", want: `publication "larder" does not exist`},
		{name: "not published", sql: "ALTER PUBLICATION larder DROP TABLE users", want: "public.users is not in the publication"},
		{name: "no truncate", sql: "ALTER PUBLICATION larder SET (publish = 'insert, update, delete')", want: "omits some operations"},
		{name: "via root", sql: "ALTER PUBLICATION larder SET (publish_via_partition_root = true)", want: "publish_via_partition_root"},
		{name: "row filter", sql: "ALTER PUBLICATION larder SET TABLE marks, users WHERE (id > 5)", want: "row filter", version: 15},
		{name: "own column list", sql: "ALTER PUBLICATION larder SET TABLE marks, users (id)", column: "email", want: `omits the column "email"`, version: 15},
		{name: "no identity", sql: "ALTER TABLE users REPLICA IDENTITY NOTHING", want: "REPLICA IDENTITY DEFAULT"},
		{name: "deferrable key", sql: "ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (version, id) DEFERRABLE", want: "not part of the replica identity"},
		{name: "included column", sql: "DELETE FROM users; ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (version) INCLUDE (id)", want: "not part of the replica identity"},
		{name: "partitions", sql: partitions + "ALTER TABLE users ADD PRIMARY KEY (id), REPLICA IDENTITY FULL; ALTER PUBLICATION larder ADD TABLE users",
			column: "email", want: "of public.a is not part of the replica identity"},
		{name: "partitions without key", sql: partitions + "DROP PUBLICATION larder", want: "FOR TABLE public.a, public.b;", later: newPartition},
		{name: "partitions with key", sql: partitions + "ALTER TABLE users ADD PRIMARY KEY (id)", column: "email", want: "ADD TABLE public.users;", later: newPartition},
		{name: "child", sql: "CREATE TABLE admins () INHERITS (users)", want: "public.admins is not in the publication"},
		{name: "parent", sql: "CREATE TABLE admins (PRIMARY KEY (id)) INHERITS (users); ALTER PUBLICATION larder SET TABLE admins", want: "ADD TABLE ONLY public.users"},
		{name: "unlogged", sql: noKey + "CREATE PUBLICATION larder FOR ALL TABLES; ALTER TABLE users SET UNLOGGED", want: "is unlogged"},
		{name: "role", sql: "ALTER ROLE $USER NOREPLICATION", want: "may not use replication"},
		{name: "no key", sql: noKey, want: "REPLICA IDENTITY FULL"},
		{name: "inserts only", sql: insertsOnly + "ALTER TABLE users DROP CONSTRAINT users_pkey", want: "REPLICA IDENTITY FULL"},
		{name: "inserts only, other table", sql: insertsOnly + "ALTER TABLE marks DROP CONSTRAINT marks_pkey", want: "pass a new name with --publication", noSQL: true},
		{name: "stored column", sql: stored, column: "email", want: "REPLICA IDENTITY FULL"},
		{name: "stored column, no key", sql: noKey + stored, want: "REPLICA IDENTITY FULL"},
		{name: "stored column, other publication", sql: stored + "CREATE PUBLICATION other FOR ALL TABLES", column: "version", want: "CREATE UNIQUE INDEX", version: 18},
		{name: "virtual column", sql: virtual + "CREATE UNIQUE INDEX both_columns ON users (version, id)", column: "version", want: "USING INDEX both_columns", version: 18},
		{name: "virtual column, nullable", sql: virtual, column: "email", want: "generated column size", version: 18, noSQL: true},
		{name: "virtual column, no key", sql: noKey + virtual, want: "generated column size", version: 18, noSQL: true},
		{name: "other column list", sql: "CREATE PUBLICATION other FOR TABLE users (id, version)", column: "version", want: "(id, version)", version: 15},
		{name: "other column list lacks column", sql: "CREATE PUBLICATION other FOR TABLE users (id)", column: "version", want: "other has a column list", version: 15, noSQL: true},
		{name: "other column list, long text", column: "email", want: "other has a column list", version: 15, noSQL: true,
			sql: "UPDATE users SET email = ''; ALTER TABLE users ALTER email SET NOT NULL; CREATE PUBLICATION other FOR TABLE users (id, email)"},
		{name: "other column list on root", column: "email", want: "other has a column list", version: 15, noSQL: true,
			sql: partitions + "ALTER TABLE users ADD PRIMARY KEY (id); CREATE PUBLICATION other FOR TABLE users (id) WITH (publish_via_partition_root)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSetup(t, nil)
			s.requireVersion(c.version)
			s.startLarder(1)
			s.exec(strings.ReplaceAll(c.sql, "$USER", s.name))
			if c.column != "" {
				s.rules = append(s.rules, "users=by:{"+c.column+":text}")
			}
			log := s.launch().awaitExit(2)
			if !strings.Contains(log, c.want) || c.noSQL != (suggestedSQL(log) == nil) {
				t.Fatalf("want a message with %q, and SQL: %v", c.want, !c.noSQL)
			}
			if c.noSQL {
				return
			}
			s.followAdvice(suggestedSQL(log))
			s.launch().awaitReady()
			s.exec(c.later)
			s.checkWritable()
		})
	}
}
