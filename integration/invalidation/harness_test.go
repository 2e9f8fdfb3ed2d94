// Package invalidation tests larder invalidate as a process, between real PostgreSQL and Larder servers.
package invalidation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/postgres"
	"github.com/larder-db/larder/internal/test/spawn"
)

// timeout ends every wait. No test concludes anything from how long a step took.
const timeout = 90 * time.Second

var (
	larderBinary string
	// sharedPostgres serves the tests that do not change or stop their server. Each has its own database and slot.
	sharedPostgres = sync.OnceValues(func() (s *postgres.Server, err error) {
		s, err = postgres.Start(fastSettings...)
		startedShared.Store(s)
		return s, err
	})
	startedShared atomic.Pointer[postgres.Server]
	nextDatabase  atomic.Int32
	fastSettings  = []string{"fsync = off", "shared_buffers = 16MB", "autovacuum = off"}
)

type discardLogger struct{}

func (discardLogger) Printf(context.Context, string, ...any) {}

func TestMain(m *testing.M) {
	redis.SetLogger(discardLogger{})
	dir, err := os.MkdirTemp("", "larder-invalidation-")
	if err == nil {
		larderBinary, err = nodes.Build(dir)
	}
	code := 1
	if err == nil {
		code = m.Run()
	} else {
		fmt.Fprintln(os.Stderr, err)
	}
	if s := startedShared.Load(); s != nil {
		s.Close()
	}
	os.RemoveAll(dir)
	os.Exit(code)
}

func must(t *testing.T, err error) {
	t.Helper()
	if errors.Is(err, postgres.ErrNotInstalled) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls until check returns nil.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	for end := time.Now().Add(timeout); ; time.Sleep(10 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// ownPostgres starts a server for one test.
func ownPostgres(t *testing.T, settings ...string) *postgres.Server {
	t.Helper()
	s, err := postgres.Start(append(settings, fastSettings...)...)
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// startReplica starts a replica that a follower can use.
func startReplica(t *testing.T, primary *postgres.Server) *postgres.Server {
	t.Helper()
	s, err := primary.StartReplica("hot_standby_feedback = on")
	must(t, err)
	t.Cleanup(s.Close)
	return s
}

// setup is a database with the table users, and a Larder cluster that caches it.
type setup struct {
	t      *testing.T
	server *postgres.Server // the one that followers connect to
	name   string           // of the database, of the followers' user, and of the slot
	db     *pgxpool.Pool
	larder *nodes.Cluster
	cache  redis.UniversalClient
	rules  []string
}

// newSetup creates the database on a server, or on the shared one if that is nil. The table marks is for flush.
func newSetup(t *testing.T, server *postgres.Server) *setup {
	t.Helper()
	return newSetupWithEncoding(t, server, "UTF8")
}

func newSetupWithEncoding(t *testing.T, server *postgres.Server, encoding string) *setup {
	t.Helper()
	if server == nil {
		var err error
		server, err = sharedPostgres()
		must(t, err)
	}
	s := &setup{t: t, server: server, name: fmt.Sprint("test", nextDatabase.Add(1)), rules: []string{"users=user:{id}"}}
	s.db = s.connect(server, "postgres")
	s.exec("CREATE DATABASE " + s.name + " TEMPLATE template0 ENCODING '" + encoding + "'")
	s.exec("CREATE ROLE " + s.name + " LOGIN REPLICATION")
	admin := s.db
	t.Cleanup(func() { // the shared server has a limited number of slots
		_, _ = admin.Exec(context.Background(), "SELECT pg_drop_replication_slot($1)", s.name) // there may be none
	})
	s.db = s.connect(server, s.name)
	s.exec(`CREATE TABLE users (id int PRIMARY KEY, version int NOT NULL DEFAULT 0, email text);
		CREATE TABLE marks (id serial PRIMARY KEY);
		INSERT INTO users SELECT generate_series(1, 10);
		CREATE PUBLICATION larder FOR TABLE users, marks`)
	return s
}

func (s *setup) connect(server *postgres.Server, database string) *pgxpool.Pool {
	s.t.Helper()
	pool, err := pgxpool.New(context.Background(), server.URL("postgres", database)+"&pool_max_conns=16&client_encoding=UTF8")
	must(s.t, err)
	s.t.Cleanup(pool.Close)
	return pool
}

// exec runs SQL statements.
func (s *setup) exec(sql string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if _, err := s.db.Exec(ctx, sql); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

// awaitSQL waits until a query returns true.
func (s *setup) awaitSQL(sql string) {
	s.t.Helper()
	eventually(s.t, func() error {
		var ok bool
		if err := s.db.QueryRow(s.t.Context(), sql).Scan(&ok); err != nil || !ok {
			return fmt.Errorf("%s: got %v, %v; want true", sql, ok, err)
		}
		return nil
	})
}

// version returns PostgreSQL's major version.
func (s *setup) version() (major int) {
	s.t.Helper()
	must(s.t, s.db.QueryRow(s.t.Context(), "SELECT current_setting('server_version_num')::int / 10000").Scan(&major))
	return major
}

// requireVersion skips the test on an older PostgreSQL.
func (s *setup) requireVersion(major int) {
	s.t.Helper()
	if version := s.version(); version < major {
		s.t.Skipf("needs PostgreSQL %d, but this is %d: set LARDER_POSTGRES_BIN", major, version)
	}
}

// startLarder starts the cluster, and returns s.
func (s *setup) startLarder(count int, directives ...string) *setup {
	s.t.Helper()
	s.larder = nodes.Start(s.t, nodes.Options{Binary: larderBinary, Count: count, Directives: directives, Failover: count > 1})
	s.connectCache(s.larder.Nodes[0])
	return s
}

// connectCache makes the test's own commands go to a node, or to its cluster in cluster mode.
func (s *setup) connectCache(n *nodes.Node) {
	client := redis.UniversalClient(redis.NewClient(&redis.Options{Addr: n.Addr(), ReadTimeout: timeout}))
	if client.ClusterSlots(s.t.Context()).Err() == nil {
		client.Close()
		client = redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{n.Addr()}, ReadTimeout: timeout})
	}
	s.cache = client
	s.t.Cleanup(func() { client.Close() })
}

// do runs a command in Larder, retrying after errors.
func (s *setup) do(args ...any) (reply any) {
	s.t.Helper()
	eventually(s.t, func() (err error) {
		if reply, err = s.cache.Do(s.t.Context(), args...).Result(); errors.Is(err, redis.Nil) {
			return nil
		}
		return err
	})
	return reply
}

// set caches a value under each key.
func (s *setup) set(keys ...string) {
	s.t.Helper()
	for _, key := range keys {
		s.do("SET", key, "cached")
	}
}

// expect checks that keys are cached, or that they are not.
func (s *setup) expect(cached bool, keys ...string) {
	s.t.Helper()
	for _, key := range keys {
		if got := s.do("EXISTS", key) == int64(1); got != cached {
			s.t.Errorf("%.80s: cached is %v, want %v", key, got, cached)
		}
	}
}

// awaitDeleted waits until the keys are not cached.
func (s *setup) awaitDeleted(keys ...string) {
	s.t.Helper()
	for _, key := range keys {
		eventually(s.t, func() error {
			if s.do("EXISTS", key) == int64(1) {
				return fmt.Errorf("%s is still cached", key)
			}
			return nil
		})
	}
}

// flush waits until a follower has stored and confirmed a position after all earlier commits, and is done with them.
func (s *setup) flush() {
	s.t.Helper()
	var lsn string
	s.exec("INSERT INTO marks DEFAULT VALUES")
	must(s.t, s.db.QueryRow(s.t.Context(), "SELECT pg_current_wal_flush_lsn()::text").Scan(&lsn))
	s.awaitSQL(fmt.Sprintf("SELECT confirmed_flush_lsn >= '%s' FROM pg_replication_slots WHERE slot_name = '%s'", lsn, s.name))
}

// follower is a process of larder invalidate.
type follower struct {
	t       *testing.T
	cmd     *exec.Cmd
	logPath string
	metrics string // its address
	exited  chan struct{}
}

// launch starts a follower with the setup's rules. Later flags override earlier ones.
func (s *setup) launch(flags ...string) *follower {
	s.t.Helper()
	args := []string{s.server.URL(s.name, s.name), "--slot", s.name}
	for _, rule := range s.rules {
		args = append(args, "--delete", rule)
	}
	for _, n := range s.larder.Nodes {
		args = append(args, "--to", n.Addr())
	}
	return launch(s.t, nil, append(args, flags...)...)
}

func launch(t *testing.T, env []string, args ...string) *follower {
	t.Helper()
	port, err := nodes.FreePort("127.0.0.1")
	must(t, err)
	f := &follower{t: t, logPath: filepath.Join(t.TempDir(), "log"), metrics: fmt.Sprint("127.0.0.1:", port), exited: make(chan struct{})}
	log, err := os.Create(f.logPath)
	must(t, err)
	defer log.Close()
	f.cmd = exec.Command(larderBinary, append([]string{"invalidate", "--metrics", f.metrics}, args...)...)
	f.cmd.Stdout, f.cmd.Stderr, f.cmd.Env = log, log, append([]string{"GORACE=halt_on_error=1"}, env...)
	must(t, spawn.Start(f.cmd))
	go func() {
		_ = f.cmd.Wait() // awaitExit reads the exit code
		close(f.exited)
	}()
	t.Cleanup(func() {
		if f.kill(); t.Failed() {
			t.Logf("the follower's log:\n%s", f.log())
		}
	})
	return f
}

// follow starts a follower, and waits until it has finished any purge.
func (s *setup) follow(flags ...string) *follower {
	s.t.Helper()
	f := s.launch(flags...)
	f.awaitReady()
	s.flush()
	return f
}

func (f *follower) kill() {
	_ = f.cmd.Process.Kill() // it may have exited
	<-f.exited
}

func (f *follower) log() string {
	text, _ := os.ReadFile(f.logPath) // launch has created it
	return string(text)
}

func (f *follower) awaitLog(text string) {
	f.t.Helper()
	eventually(f.t, func() error {
		if !strings.Contains(f.log(), text) {
			return fmt.Errorf("the follower has not logged %q", text)
		}
		return nil
	})
}

// awaitExit waits for the process to exit with the given code, and returns its log.
func (f *follower) awaitExit(code int) string {
	f.t.Helper()
	select {
	case <-f.exited:
	case <-time.After(timeout):
		f.t.Fatal("the follower has not exited")
	}
	if got := f.cmd.ProcessState.ExitCode(); got != code {
		f.t.Fatalf("got exit code %d, want %d", got, code)
	}
	return f.log()
}

// get returns the body of an HTTP route, and an error unless the status is 200.
func (f *follower) get(path string) (string, error) {
	response, err := (&http.Client{Timeout: timeout}).Get("http://" + f.metrics + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", path, response.Status, body)
	}
	return string(body), err
}

func (f *follower) awaitReady() {
	f.t.Helper()
	if !f.starts() {
		f.t.Fatal("the follower has exited")
	}
}

// starts waits until the follower is ready or has exited, and reports whether it is ready.
func (f *follower) starts() (ready bool) {
	f.t.Helper()
	eventually(f.t, func() error {
		select {
		case <-f.exited:
			return nil
		default:
		}
		_, err := f.get("/readyz")
		ready = err == nil
		return err
	})
	return ready
}

// remedies returns the remedy of each degraded rule, from the metrics.
func (f *follower) remedies() map[string]string {
	f.t.Helper()
	text, err := f.get("/metrics")
	must(f.t, err)
	remedies := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^larder_invalidate_degraded\{remedy=(".*"),rule="(.*)",slot=.* 1$`).FindAllStringSubmatch(text, -1) {
		remedies[m[2]], err = strconv.Unquote(m[1])
		must(f.t, err)
	}
	return remedies
}

// awaitDegraded waits until exactly the given rules are degraded, and returns their remedies.
func (f *follower) awaitDegraded(rules ...string) (remedies map[string]string) {
	f.t.Helper()
	eventually(f.t, func() error {
		if remedies = f.remedies(); !slices.Equal(slices.Sorted(maps.Keys(remedies)), rules) {
			return fmt.Errorf("got the degraded rules %q, want %q", remedies, rules)
		}
		return nil
	})
	return remedies
}

// metric returns the sum of the samples whose lines start with larder_invalidate_ and the given text.
func (f *follower) metric(prefix string) (sum float64) {
	f.t.Helper()
	text, err := f.get("/metrics")
	must(f.t, err)
	samples := regexp.MustCompile(`(?m)^larder_invalidate_`+regexp.QuoteMeta(prefix)+`.* (\S+)$`).FindAllStringSubmatch(text, -1)
	if len(samples) == 0 {
		f.t.Fatalf("there is no metric %s", prefix)
	}
	for _, sample := range samples {
		value, err := strconv.ParseFloat(sample[1], 64)
		must(f.t, err)
		sum += value
	}
	return sum
}

// awaitPurge waits until the follower has purged for the given cause.
func (f *follower) awaitPurge(cause string) {
	f.t.Helper()
	f.awaitLog("cause=" + cause + " ")
	if f.metric(`purges_total{cause="`+cause+`"`) == 0 {
		f.t.Errorf("the metrics do not count the purge for %s", cause)
	}
}
