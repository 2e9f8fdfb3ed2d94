package invalidation

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/postgres"
	"github.com/larder-db/larder/server/certs/selfsigned"
)

// suggestedSQL returns the statements at the end of a follower's error message.
func suggestedSQL(log string) []string {
	_, fix, found := strings.Cut(log, "run in PostgreSQL:")
	if !found {
		return nil
	}
	return strings.Split(strings.TrimSpace(fix), "\n")
}

// TestWrongSetupGetsTheSQLThatFixesIt runs the suggested statements, after which the follower must start.
func TestWrongSetupGetsTheSQLThatFixesIt(t *testing.T) {
	long.Test(t, "starts many followers")
	t.Parallel()
	const partitions = `DROP TABLE users; CREATE TABLE users (id int, email text) PARTITION BY HASH (id);
		CREATE TABLE a PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE b PARTITION OF users FOR VALUES WITH (MODULUS 2, REMAINDER 1);
		ALTER TABLE users REPLICA IDENTITY FULL; ALTER PUBLICATION larder ADD TABLE users`
	for _, c := range []struct {
		sql, want string
		version   int
	}{
		{sql: "DROP PUBLICATION larder", want: `publication "larder" does not exist`},
		{sql: "ALTER PUBLICATION larder DROP TABLE users", want: "public.users is not in the publication"},
		{sql: "ALTER PUBLICATION larder SET (publish = 'insert, update, delete')", want: "omits some operations"},
		{sql: "ALTER PUBLICATION larder SET (publish_via_partition_root = true)", want: "publish_via_partition_root"},
		{sql: "ALTER PUBLICATION larder SET TABLE marks, users WHERE (id > 5)", want: "row filter", version: 15},
		{sql: "ALTER PUBLICATION larder SET TABLE marks, users (email)", want: `omits the column "id"`, version: 15},
		{sql: "ALTER TABLE users REPLICA IDENTITY NOTHING", want: "not part of the replica identity"},
		{sql: "ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (version, id) DEFERRABLE", want: "not part of the replica identity"},
		{sql: "DELETE FROM users; ALTER TABLE users DROP CONSTRAINT users_pkey, ADD PRIMARY KEY (version) INCLUDE (id)", want: "not part of the replica identity"},
		{sql: partitions, want: "of public.a is not part of the replica identity"},
		{sql: "CREATE TABLE admins (PRIMARY KEY (id)) INHERITS (users)", want: "public.admins is not in the publication"},
		{sql: "DROP PUBLICATION larder; CREATE PUBLICATION larder FOR ALL TABLES; ALTER TABLE users SET UNLOGGED", want: "is unlogged"},
		{sql: "ALTER ROLE $USER NOREPLICATION", want: "may not use replication"},
	} {
		t.Run(c.want, func(t *testing.T) {
			t.Parallel()
			s := newSetup(t, nil)
			s.requireVersion(c.version)
			s.startLarder(1)
			s.exec(strings.ReplaceAll(c.sql, "$USER", s.name))
			log := s.launch().awaitExit(2)
			if !strings.Contains(log, c.want) || suggestedSQL(log) == nil {
				t.Fatalf("want a message with %q and SQL", c.want)
			}
			for _, sql := range suggestedSQL(log) {
				s.exec(sql)
			}
			s.launch().awaitReady()
		})
	}
}

func TestSchemaPublicationAndIdentityIndexAreAccepted(t *testing.T) {
	long.Test(t, "starts servers")
	t.Parallel()
	s := newSetup(t, nil)
	s.requireVersion(15)
	s.exec(`DROP PUBLICATION larder; CREATE PUBLICATION "it's" FOR TABLES IN SCHEMA public;
		CREATE UNIQUE INDEX identity ON users (version, id); ALTER TABLE users REPLICA IDENTITY USING INDEX identity`)
	s.rules = []string{"users=user:{id}:{version}"}
	s.startLarder(1).follow("--publication", "it's")
	s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 1", "user:1:0 user:1:1", "user:2:0"})
}

func TestWrongOptionsExitWithStatus2(t *testing.T) {
	t.Parallel()
	s := newSetup(t, nil)
	s.exec("ALTER TABLE users ADD born date, ADD double int GENERATED ALWAYS AS (2 * id) STORED; CREATE VIEW people AS TABLE users")
	s.exec("SELECT pg_create_physical_replication_slot('" + s.name + "')")
	s.startLarder(1)
	for rule, want := range map[string]string{
		"missing=user:{id}":    "table missing does not exist",
		"users; --=user:{id}":  "does not exist",
		"people=user:{id}":     "public.people is not an ordinary table",
		"users=user:{name}":    `has no column "name"`,
		"users=user:{born}":    "has the type date",
		"users=user:{double}":  "is generated",
		"users={id}":           "must start with a literal prefix",
		"users=user:{id}:name": "belongs to another database or plugin",
	} {
		s.rules = []string{rule}
		if log := s.launch().awaitExit(2); !strings.Contains(log, want) {
			t.Errorf("%s: got %q, want %q", rule, log, want)
		}
	}
}

func TestWrongWALLevel(t *testing.T) {
	long.Test(t, "restarts PostgreSQL")
	t.Parallel()
	s := newSetup(t, ownPostgres(t, "wal_level = replica")).startLarder(1)
	s.exec(suggestedSQL(s.launch().awaitExit(2))[0])
	s.server.Crash()
	must(t, s.server.Launch())
	s.launch().awaitReady()
}

func TestFollowerRefusesToBeSynchronousStandby(t *testing.T) {
	long.Test(t, "starts PostgreSQL")
	t.Parallel()
	s := newSetup(t, ownPostgres(t)).startLarder(1)
	f := s.follow()
	release := s.updateInvisibly()
	defer release()
	f.awaitLog("a commit is still not visible")
	s.setStandbyNames("*")
	logs := []string{f.awaitExit(2)}
	s.setStandbyNames("FIRST 1 (absent, LARDER_invalidate)")
	for _, log := range append(logs, s.launch().awaitExit(2)) {
		if !strings.Contains(log, "ALTER SYSTEM SET synchronous_standby_names") {
			t.Errorf("got %q, want the SQL for synchronous_standby_names", log)
		}
	}
}

// TestTLSAndPasswords also uses the ACL rule of the manual, and a database other than 0.
func TestTLSAndPasswords(t *testing.T) {
	long.Test(t, "starts PostgreSQL")
	t.Parallel()
	const postgresPassword, larderPassword = "p@ss/word#1", "larder-secret"
	id := selfsigned.New(t, "localhost")
	s := newSetup(t, ownPostgres(t))
	for name, source := range map[string]string{"server.crt": id.CertFile, "server.key": id.KeyFile} {
		pem, err := os.ReadFile(source)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(s.server.Dir, name), pem, 0o600))
		must(t, postgres.Own(filepath.Join(s.server.Dir, name)))
	}
	must(t, os.WriteFile(filepath.Join(s.server.Dir, "pg_hba.conf"), []byte("host all postgres all trust\nhostssl all all all scram-sha-256\n"), 0o600))
	s.exec("SET password_encryption = 'scram-sha-256'; ALTER ROLE " + s.name + " PASSWORD '" + postgresPassword + "'")
	s.exec("ALTER SYSTEM SET ssl = on")
	s.exec("SELECT pg_reload_conf()")

	port, err := nodes.FreePort("127.0.0.1")
	must(t, err)
	address := fmt.Sprint("127.0.0.1:", port)
	startServer(t, "--port", "0", "--tls-port", fmt.Sprint(port), "--tls-cert-file", id.CertFile, "--tls-key-file", id.KeyFile, "--tls-auth-clients", "no")
	s.cache = redis.NewClient(&redis.Options{Addr: address, DB: 3, TLSConfig: &tls.Config{RootCAs: id.Trust(t).RootCAs}})
	defer s.cache.Close()
	_, rule, _ := strings.Cut(readPage(t), "ACL SETUSER ")
	rule, _, _ = strings.Cut(strings.Replace(rule, "PASSWORD", larderPassword, 1), "\n")
	command := []any{"ACL", "SETUSER"}
	for _, word := range strings.Fields(rule) {
		command = append(command, word)
	}
	s.do(command...)

	start := func(password string) *follower {
		return launch(t, []string{"PGPASSWORD=" + password, "PGSSLMODE=verify-full", "PGSSLROOTCERT=" + id.CertFile, "REDISCLI_AUTH=" + larderPassword},
			strings.TrimSuffix(s.server.URL(s.name, s.name), "?sslmode=disable"), "--slot", s.name, "--delete", "users=user:{id}",
			"--to", address, "--db", "3", "--tls", "--cacert", id.CertFile, "--user", "invalidator")
	}
	wrong, f := start("wrong"+postgresPassword), start(postgresPassword)
	wrong.awaitLog("password authentication failed")
	f.awaitReady()
	s.flush()
	s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 1", "user:1", "user:2"}, change{"TRUNCATE users", "user:2", "other:1"})
	if log := wrong.log() + f.log(); strings.Contains(log, postgresPassword) || strings.Contains(log, larderPassword) {
		t.Error("a log has a password")
	}
}
