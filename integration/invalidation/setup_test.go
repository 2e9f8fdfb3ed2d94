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
	"github.com/larder-db/larder/internal/test/testcert"
)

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
		"missing=user:{id}":                     "table missing does not exist",
		"users; --=user:{id}":                   "does not exist",
		"people=user:{id}":                      "public.people is not an ordinary table",
		"users=user:{name}":                     `has no column "name"`,
		"users=user:{born}":                     "has the type date",
		"users=user:{double}":                   "is generated",
		"users=user:{id},marks=mark:{id}":       "give each rule its own --delete",
		"users=user:{id}\npublic.marks = m{id}": "give each rule its own --delete",
		"users={id}":                            "must start with a literal prefix",
		"users=user:{id}:name":                  "belongs to another database or plugin",
	} {
		s.rules = []string{rule}
		if log := s.launch().awaitExit(2); !strings.Contains(log, want) {
			t.Errorf("%s: got %q, want %q", rule, log, want)
		}
	}
}

func TestNewRuleMustSayWhetherItsTextHasColons(t *testing.T) {
	long.Test(t, "restarts the follower")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	s.exec("ALTER TABLE users REPLICA IDENTITY FULL")
	s.set("name:alice", "name:alice:cart")
	wantRefusal := func() {
		t.Helper()
		s.rules = []string{"users=name:{email}"}
		f := s.launch()
		if f.starts() {
			t.Fatal("the follower has accepted the rule")
		}
		if log := f.awaitExit(2); !strings.Contains(log, "{name:word}") {
			t.Errorf("got %q, want the remedy", log)
		}
	}
	wantRefusal()
	s.rules = []string{"users=name:{email:word}"}
	s.follow().kill()
	wantRefusal()
	s.expect(false, "name:alice")
	s.expect(true, "name:alice:cart")

	// An existing follower starts even if Larder has lost its position, and then has the rule in its position.
	s.do("FLUSHDB")
	s.follow().kill()
	s.follow().awaitLog("a purge also deletes longer keys")
}

func TestConnectionOptionsOfPsql(t *testing.T) {
	long.Test(t, "starts many followers")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	start := func(source string) *follower {
		return launch(t, nil, source, "--slot", s.name, "--delete", s.rules[0], "--to", s.larder.Nodes[0].Addr())
	}
	url := s.server.URL(s.name, s.name)
	for _, source := range []string{
		url + "&keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=9000&gssencmode=disable&sslcompression=0" +
			"&fallback_application_name=x&ssl_min_protocol_version=TLSv1.2&load_balance_hosts=disable&client_encoding=auto&options=-c%20search_path%3Dpublic\n",
		fmt.Sprintf("hostaddr=127.0.0.1 port=%d user=%s", s.server.Port, s.name),
		fmt.Sprintf("host=localhost hostaddr=127.0.0.1 port=%d user=%s", s.server.Port, s.name),
	} {
		f := start(source)
		f.awaitReady()
		f.kill()
	}
	for _, option := range []string{"gssencmode", "sslcrl", "pgbouncer"} {
		if log := start(url + "&" + option + "=require").awaitExit(2); !strings.Contains(log, option) {
			t.Errorf("got %q, want a message that names %s", log, option)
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
		if !strings.Contains(log, "ALTER SYSTEM SET synchronous_standby_names") || suggestedSQL(log) != nil {
			t.Errorf("got %q, want advice on synchronous_standby_names, but no SQL with made-up names", log)
		}
	}
}

// TestTLSAndPasswords renews all credential files. It also uses the ACL rule of the manual, and a database other than 0.
func TestTLSAndPasswords(t *testing.T) {
	long.Test(t, "starts PostgreSQL")
	t.Parallel()
	const postgresPassword, larderPassword = "p@ss/word#1", "larder-secret"
	id := testcert.NewIdentity(t, "localhost")
	s := newSetup(t, ownPostgres(t))
	passwordFile := filepath.Join(t.TempDir(), "pgpass")
	install := func(from testcert.Identity, password string) {
		for target, source := range map[string]string{
			filepath.Join(s.server.Dir, "server.crt"): from.CertFile, filepath.Join(s.server.Dir, "server.key"): from.KeyFile, id.CertFile: from.CertFile, id.KeyFile: from.KeyFile,
		} {
			pem, err := os.ReadFile(source)
			must(t, err)
			must(t, os.WriteFile(target, pem, 0o600))
			must(t, postgres.Own(target))
		}
		must(t, os.WriteFile(passwordFile, []byte("*:*:*:*:"+password), 0o600))
		s.exec("SET password_encryption = 'scram-sha-256'; ALTER ROLE " + s.name + " PASSWORD '" + password + "'")
	}
	install(id, postgresPassword)
	must(t, os.WriteFile(filepath.Join(s.server.Dir, "pg_hba.conf"), []byte("host all postgres all trust\nhostssl all all all scram-sha-256\n"), 0o600))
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
	for word := range strings.FieldsSeq(rule) {
		command = append(command, word)
	}
	s.do(command...)

	start := func(password string) *follower {
		return launch(t, []string{"PGPASSWORD=" + password, "PGPASSFILE=" + passwordFile, "PGSSLMODE=verify-full", "PGSSLROOTCERT=" + id.CertFile, "REDISCLI_AUTH=" + larderPassword},
			strings.TrimSuffix(s.server.URL(s.name, s.name), "?sslmode=disable"), "--slot", s.name, "--delete", "users=user:{id}",
			"--to", address, "--db", "3", "--tls", "--cacert", id.CertFile, "--user", "invalidator")
	}
	wrong, f := start("wrong"+postgresPassword), start("")
	wrong.awaitLog("password authentication failed")
	f.awaitReady()
	s.flush()
	s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 1", "user:1", "user:2"}, change{"TRUNCATE users", "user:2", "other:1"})

	renewed := testcert.NewIdentity(t, "renewed")
	install(renewed, postgresPassword+"2")
	s.exec("SELECT pg_reload_conf()")
	eventually(t, func() error {
		conn, err := tls.Dial("tcp", address, renewed.Trust(t))
		if err == nil {
			conn.Close()
		}
		return err
	})
	s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + s.name + "'")
	s.checkChanges(change{"INSERT INTO users VALUES (1)", "user:1", "user:2"})
	if log := wrong.log() + f.log(); strings.Contains(log, postgresPassword) || strings.Contains(log, larderPassword) {
		t.Error("a log has a password")
	}
}
