package invalidation

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/larder-db/larder/internal/test/long"
)

var (
	firstSeed = flag.Uint64("seed", 0, "the first seed of TestRandomSchemasAndFaults; 0 draws one")
	seedCount = flag.Uint64("seeds", 3, "the number of its runs")
)

const (
	randomSteps     = 12
	randomIDs       = 40 // the values of each key column
	idsPerPartition = 10
)

// randomTable is a table with a rule, whose cached value for a key sums up the rows with that key.
type randomTable struct {
	name, column string
	layout       string // plain, partitioned or inherited
	hasKey       bool

	mu       sync.Mutex // held by writes, and by schema changes in whose middle the application could not write
	children []string   // partitions by range of IDs, with "" for none; or child tables
}

func (r *randomTable) rule() string {
	return fmt.Sprintf("%s=%s:{%s:text}", r.name, r.name, r.column) // for an integer, :text has no effect
}

// randomRun is one run of TestRandomSchemasAndFaults.
type randomRun struct {
	*setup
	random   *rand.Rand
	follower *follower
	tables   []*randomTable
	text     string // a word outside ASCII
	note     string // an expression for a column that no rule uses
	steps    int    // done so far
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// TestRandomSchemasAndFaults draws a schema, follows the advice for it, and then draws schema changes and faults, under
// writers and readers. Writes must not fail, the follower must keep running, no stale key may remain after any step, and
// the rule of the table users must never be purged.
func TestRandomSchemasAndFaults(t *testing.T) {
	long.Test(t, "kills servers at random")
	t.Parallel()
	first := *firstSeed
	if first == 0 {
		first = rand.Uint64N(1 << 32)
	}
	for seed := first; seed < first+*seedCount; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			r := newRandomRun(t, seed)
			r.startFollower()
			r.set("user:9")
			var readers sync.WaitGroup
			ctx, stop := context.WithCancel(t.Context())
			defer readers.Wait()
			defer stop()
			readers.Go(func() {
				for random := rand.New(rand.NewPCG(seed, 1)); ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
					_ = r.read(ctx, pick(random, r.tables...), random.IntN(randomIDs)) // servers may be down
				}
			})
			for r.checkCache(); r.steps < randomSteps && !t.Failed(); r.checkCache() {
				r.step()
			}
			r.expect(true, "user:9")
		})
	}
}

func newRandomRun(t *testing.T, seed uint64) *randomRun {
	r := &randomRun{random: rand.New(rand.NewPCG(seed, 0)), text: "é", note: "'note'"}
	encoding := pick(r.random, "UTF8", "WIN1252", "LATIN1", "EUC_JP", "SQL_ASCII")
	switch encoding {
	case "WIN1252":
		r.note = "chr(129)" // has no UTF-8 form
	case "SQL_ASCII":
		r.note = `E'\xff'`
	case "EUC_JP":
		r.text = "日"
	}
	t.Log("encoding:", encoding)
	r.setup = newSetupWithEncoding(t, ownPostgres(t), encoding).startLarder(1)
	if r.random.IntN(2) == 0 {
		r.run("DROP PUBLICATION larder")
	}
	for _, layout := range []string{"plain", "partitioned", "inherited"} {
		table := &randomTable{name: layout, layout: layout, column: pick(r.random, "id", "owner", "slug"), hasKey: r.random.IntN(4) > 0}
		r.tables = append(r.tables, table)
		r.create(table)
	}
	return r
}

// run logs and executes a statement.
func (r *randomRun) run(format string, args ...any) {
	r.t.Helper()
	r.t.Logf(format, args...)
	r.exec(fmt.Sprintf(format, args...))
}

func (r *randomRun) create(table *randomTable) {
	columns := "id int NOT NULL, owner int NOT NULL, slug varchar(20) NOT NULL, version bigint NOT NULL, note text"
	if generated := pick(r.random, "", "STORED", "VIRTUAL"); generated == "STORED" || generated != "" && r.version() >= 18 {
		columns += ", size int GENERATED ALWAYS AS (length(slug)) " + generated
	}
	if table.hasKey {
		columns += ", PRIMARY KEY (id)"
	}
	if table.layout == "partitioned" {
		r.run("CREATE TABLE %s (%s) PARTITION BY RANGE (id)", table.name, columns)
		r.run("CREATE TABLE first PARTITION OF %s FOR VALUES FROM (0) TO (%d)", table.name, idsPerPartition)
		table.children = make([]string, randomIDs/idsPerPartition)
		table.children[0] = "first"
	} else {
		r.run("CREATE TABLE %s (%s)", table.name, columns)
	}
	r.exec(r.insertion(table.name, 0, idsPerPartition-1))
	if other := pick(r.random, "none", "", "(id, owner, slug)", "(id)", "WHERE (id > 3)"); other != "none" && table.hasKey && r.version() >= 15 {
		r.run("CREATE PUBLICATION of_%s FOR TABLE %[1]s %s WITH (publish_via_partition_root)", table.name, other)
	}
}

// insertion returns a statement that inserts a range of IDs.
func (r *randomRun) insertion(table string, from, to int) string {
	return fmt.Sprintf("INSERT INTO %s (id, owner, slug, version, note) SELECT n, n, '%s' || n, random() * 1e12, %s FROM generate_series(%d, %d) AS n ON CONFLICT DO NOTHING",
		table, r.text, r.note, from, to)
}

// startFollower follows the advice until the follower starts. Without SQL, it tries the primary key, and then gives a table up.
func (r *randomRun) startFollower() {
	for range 10 {
		r.rules = r.rules[:1]
		for _, table := range r.tables {
			r.rules = append(r.rules, table.rule())
		}
		if r.follower = r.launch(); r.follower.starts() {
			r.t.Log("rules:", r.rules)
			r.flush()
			return
		}
		log := r.follower.awaitExit(2)
		if r.followAdvice(suggestedSQL(log)); suggestedSQL(log) != nil {
			continue
		}
		r.t.Log(log)
		i := slices.IndexFunc(r.tables, func(table *randomTable) bool {
			return strings.Contains(log, "UPDATE of public."+table.name) || table.layout == "partitioned" && strings.Contains(log, "UPDATE of public.first")
		})
		switch {
		case i < 0:
			r.t.Fatal("the message has neither SQL nor a reason")
		case r.tables[i].column != "id":
			r.tables[i].column = "id"
		case r.tables[i].hasKey:
			r.t.Fatal("the follower refuses a rule on a primary key")
		default:
			r.run("ALTER TABLE %s ADD PRIMARY KEY (id)", r.tables[i].name)
			r.tables[i].hasKey = true
		}
	}
	r.t.Fatal("the advice does not end")
}

// step makes one schema change or fault. Only a few writes follow it, since later ones would hide a stale key.
func (r *randomRun) step() {
	r.steps++
	var done atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer done.Store(true)
	random := rand.New(rand.NewPCG(r.random.Uint64(), 0))
	writer.Go(func() {
		for after := 0; after < 10; time.Sleep(20 * time.Millisecond) {
			if r.write(random, pick(random, r.tables...)); done.Load() {
				after++
			}
		}
	})
	switch n := r.random.IntN(10); {
	case n < 6:
		r.changeSchema(pick(r.random, r.tables...))
	case n < 9:
		r.fault()
	default:
		r.flush()
		for _, remedy := range r.follower.remedies() {
			if strings.HasSuffix(remedy, ";") {
				r.followAdvice(statements(remedy))
			}
		}
		r.flush()
	}
}

func (r *randomRun) write(random *rand.Rand, table *randomTable) {
	table.mu.Lock()
	defer table.mu.Unlock()
	id, other, target := random.IntN(randomIDs), random.IntN(randomIDs), table.name
	if table.layout == "inherited" {
		target = pick(random, slices.Concat(table.children, []string{target})...)
	}
	sql := pick(random,
		r.insertion(target, id, id),
		fmt.Sprintf("UPDATE %s SET version = version + 1 WHERE id IN (%d, %d)", table.name, id, other),
		fmt.Sprintf("UPDATE %s SET owner = %d, slug = '%s%[2]d' WHERE id = %[4]d", table.name, other, r.text, id),
		fmt.Sprintf("DELETE FROM %s WHERE id = %d", table.name, id),
	)
	_, err := r.db.Exec(r.t.Context(), sql)
	// The tolerated errors are a missing partition, a deadlock with a schema change, and a crash.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code != "23514" && e.Code != "40P01" && !strings.HasPrefix(e.Code, "57P") {
		r.t.Errorf("%s: %v", sql, err)
	}
}

func (r *randomRun) changeSchema(table *randomTable) {
	table.mu.Lock()
	defer table.mu.Unlock()
	child := fmt.Sprint("child", r.steps)
	switch n := r.random.IntN(9); {
	case n < 5 && table.layout == "partitioned":
		i := r.random.IntN(len(table.children))
		from, to := i*idsPerPartition, (i+1)*idsPerPartition
		switch {
		case table.children[i] != "":
			r.run(pick(r.random, "DROP TABLE %[2]s", "ALTER TABLE %s DETACH PARTITION %s"), table.name, table.children[i])
			child = ""
		case r.random.IntN(2) == 0:
			r.run("CREATE TABLE %s PARTITION OF %s FOR VALUES FROM (%d) TO (%d); %s", child, table.name, from, to, r.insertion(child, from, from+r.random.IntN(3)-1))
		default:
			r.run("CREATE TABLE %s (LIKE %s INCLUDING ALL); %s", child, table.name, r.insertion(child, from, from+r.random.IntN(3)-1))
			r.run("ALTER TABLE %s ATTACH PARTITION %s FOR VALUES FROM (%d) TO (%d)", table.name, child, from, to)
		}
		table.children[i] = child
	case n < 4 && table.layout == "inherited":
		r.run("CREATE TABLE %s () INHERITS (%s); %s", child, table.name, r.insertion(child, 1, r.random.IntN(3)))
		table.children = append(table.children, child)
	case n < 5 && len(table.children) > 0:
		r.run("ALTER TABLE %s NO INHERIT %s", table.children[0], table.name)
		table.children = table.children[1:]
	case n < 3:
		r.run("ALTER TABLE %s %s", table.name, pick(r.random, "ADD extra"+child+" int", "ALTER version TYPE bigint", "ALTER note SET STORAGE EXTERNAL"))
	case n < 6 && table.hasKey:
		r.run("ALTER TABLE %s DROP CONSTRAINT %[1]s_pkey", table.name)
		time.Sleep(time.Duration(r.random.IntN(1500)) * time.Millisecond)
		r.run("ALTER TABLE %s ADD PRIMARY KEY (id)", table.name)
	case n < 7:
		r.run("ALTER TABLE %s RENAME %s TO renamed", table.name, table.column)
		time.Sleep(time.Duration(r.random.IntN(1500)) * time.Millisecond)
		r.run("ALTER TABLE %s RENAME renamed TO %s", table.name, table.column)
	case n < 8:
		r.run("DO $$ BEGIN ALTER PUBLICATION larder DROP TABLE ONLY %s; EXCEPTION WHEN undefined_object THEN END $$", table.name)
	default:
		r.run("TRUNCATE %s", table.name)
	}
}

func (r *randomRun) fault() {
	node := r.larder.Nodes[0]
	fault := pick(r.random, "kill Larder", "freeze Larder", "crash PostgreSQL", "stop PostgreSQL", "disconnect", "kill the follower")
	switch r.t.Log(fault); fault {
	case "kill Larder":
		node.Kill()
		must(r.t, node.Start())
	case "freeze Larder":
		node.Pause()
		r.changeSchema(pick(r.random, r.tables...))
		time.Sleep(time.Second)
		node.Resume()
	case "crash PostgreSQL", "stop PostgreSQL":
		if fault == "stop PostgreSQL" {
			r.server.Stop()
		}
		r.server.Crash()
		must(r.t, r.server.Launch())
		r.db.Reset()
	case "disconnect":
		r.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + r.name + "'")
	default:
		r.follower.kill()
		r.changeSchema(pick(r.random, r.tables...))
		r.follower = r.launch()
		r.follower.awaitReady()
	}
}

// read reads a table's nth key, and fills the cache on a miss. It returns an error if the cached value is outdated.
func (r *randomRun) read(ctx context.Context, table *randomTable, n int) error {
	value := fmt.Sprint(n)
	if table.column == "slug" {
		value = r.text + value
	}
	key := table.name + ":" + value
	reply, err := r.cache.Do(ctx, "CACHE.FETCH", key, "LEASE", 1000).Slice()
	if err != nil {
		return err
	}
	var want string
	sql := fmt.Sprintf("SELECT coalesce(sum(version + 1), 0)::text FROM %s WHERE %s::text = $1", table.name, table.column)
	if err := r.db.QueryRow(ctx, sql, value).Scan(&want); err != nil {
		return err
	}
	switch got, cached := reply[1].(string); {
	case cached && got != want:
		return fmt.Errorf("%s has the stale value %s, want %s", key, got, want)
	case !cached && reply[2] != int64(0):
		return r.cache.Do(ctx, "CACHE.FILL", key, reply[2], -1, want).Err()
	}
	return nil
}

// checkCache waits until no key is stale, and caches all keys without a TTL.
func (r *randomRun) checkCache() {
	r.t.Helper()
	r.follower.awaitReady()
	for _, table := range r.tables {
		for n := range randomIDs {
			eventually(r.t, func() error { return r.read(r.t.Context(), table, n) })
		}
	}
}
