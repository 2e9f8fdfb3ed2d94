package invalidation

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

const ordersRule = "orders=orders-of:{owner}"

// addOrders adds a partitioned table whose rule needs REPLICA IDENTITY FULL, and returns s.
func (s *setup) addOrders() *setup {
	s.exec(`CREATE TABLE orders (id int PRIMARY KEY, owner int NOT NULL DEFAULT 1) PARTITION BY RANGE (id);
		CREATE TABLE first PARTITION OF orders FOR VALUES FROM (0) TO (100);
		ALTER TABLE first REPLICA IDENTITY FULL; INSERT INTO orders VALUES (1);
		ALTER PUBLICATION larder ADD TABLE orders`)
	s.rules = append(s.rules, ordersRule)
	return s
}

// statements splits a remedy.
func statements(remedy string) []string { return strings.SplitAfter(remedy, "; ") }

func TestNewPartitionDegradesOnlyItsRule(t *testing.T) {
	t.Parallel()
	s := newSetup(t, nil).addOrders().startLarder(1)
	f := s.follow()
	s.checkChanges(change{"CREATE TABLE second PARTITION OF orders FOR VALUES FROM (100) TO (200); INSERT INTO orders VALUES (101, 7)", "orders-of:7", "orders-of:1 user:1"})
	remedy := f.awaitDegraded(ordersRule)[ordersRule]
	f.awaitLog(remedy)
	s.checkChanges(
		change{"UPDATE users SET version = 1 WHERE id = 2", "user:2", "orders-of:1"},
		change{"UPDATE orders SET owner = 8 WHERE id = 101", "orders-of:7 orders-of:8", "user:1"},
	)
	f.awaitPurge("unknown_key")
	s.followAdvice(statements(remedy))
	f.awaitDegraded()
	s.checkChanges(change{"UPDATE orders SET owner = 9 WHERE id = 101", "orders-of:8 orders-of:9", "orders-of:1 user:1"})
	if purges := f.metric(`purges_total{cause="new_tables"`); purges != 0 {
		t.Errorf("got %v purges for the new partition, want none", purges)
	}
}

// TestOnlyUnseenRowsCausePurges makes each change once while the follower runs, and once while it is stopped.
func TestOnlyUnseenRowsCausePurges(t *testing.T) {
	long.Test(t, "restarts followers")
	t.Parallel()
	const (
		create = "CREATE TABLE p PARTITION OF orders FOR VALUES FROM (100) TO (200)"
		like   = "CREATE TABLE p (LIKE orders INCLUDING ALL);"
		attach = "ALTER TABLE orders ATTACH PARTITION p FOR VALUES FROM (100) TO (200)"
		full   = ";ALTER TABLE p REPLICA IDENTITY FULL"
		insert = "INSERT INTO p VALUES (101, 7);"
		nested = "CREATE TABLE q PARTITION OF p DEFAULT; ALTER TABLE q REPLICA IDENTITY FULL;"
	)
	for _, c := range []struct {
		name   string
		steps  []string
		purges bool
	}{
		{"created", []string{create}, false},
		{"created and filled", []string{create + full, insert}, false},
		{"nested and filled", []string{create + " PARTITION BY RANGE (id);" + nested + insert}, false},
		{"attached empty", []string{like, attach}, false},
		{"column added", []string{"ALTER TABLE orders ADD note text"}, false},
		{"key replaced", []string{"ALTER TABLE orders DROP CONSTRAINT orders_pkey", "ALTER TABLE orders ADD PRIMARY KEY (id, owner)"}, false},
		{"attached with rows", []string{like + insert + attach + full}, true},
		{"nested attached with rows", []string{"CREATE TABLE p (LIKE orders) PARTITION BY RANGE (id);" + nested + insert + attach}, true},
		{"detached and attached", []string{create + full + ";ALTER TABLE orders DETACH PARTITION p;" + insert + attach}, true},
		{"dropped", []string{"DROP TABLE first"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for _, running := range []bool{true, false} {
				s := newSetup(t, nil).addOrders().startLarder(1)
				f := s.follow()
				if s.set("orders-of:1", "orders-of:7", "user:1"); !running {
					f.kill()
				}
				for _, sql := range c.steps {
					s.exec(sql)
				}
				if !running {
					s.launch()
				}
				s.flush()
				s.expect(!c.purges, "orders-of:1")
				s.expect(!c.purges && !strings.Contains(c.name, "filled"), "orders-of:7")
				s.expect(true, "user:1")
			}
		})
	}
}

// TestProblemCostsOnlyItsRule breaks a table under a running follower, which is then restarted.
func TestProblemCostsOnlyItsRule(t *testing.T) {
	long.Test(t, "waits for throttled purges")
	t.Parallel()
	const rule, insert = "items=item:{id}", "INSERT INTO items VALUES (1)"
	for _, c := range []struct{ name, sql, write, repair string }{
		{"child", "CREATE TABLE child () INHERITS (items)", "INSERT INTO child VALUES (1)", ""},
		{"unpublished", "ALTER PUBLICATION larder DROP TABLE items", insert, ""},
		{"key dropped", "ALTER TABLE items DROP CONSTRAINT items_pkey", insert, ""},
		{"column renamed", "ALTER TABLE items RENAME id TO number", insert, "ALTER TABLE items RENAME number TO id"},
		{"type changed", "ALTER TABLE items ALTER id TYPE numeric(5, 1)", insert, "ALTER TABLE items ALTER id TYPE int"},
		{"table renamed", "ALTER TABLE items RENAME TO things", "INSERT INTO things VALUES (1)", "ALTER TABLE things RENAME TO items"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newSetup(t, nil).startLarder(1)
			s.exec("CREATE TABLE items (id int PRIMARY KEY); ALTER PUBLICATION larder ADD TABLE items")
			s.rules = append(s.rules, rule)
			f := s.follow()
			s.set("user:9", "item:1:cart")
			s.exec(c.sql)
			f.awaitDegraded(rule)
			s.flush()
			s.checkChanges(change{c.write, "item:1", ""}, change{"UPDATE users SET version = 1 WHERE id = 1", "user:1", ""})
			s.expect(c.name != "type changed", "item:1:cart") // a type that templates do not support may be any text

			f.kill()
			s.launch("--delete", "items=new:{missing}").awaitExit(2)
			f = s.follow()
			if remedy := f.awaitDegraded(rule)[rule]; c.repair == "" {
				s.followAdvice(statements(remedy))
			}
			s.exec(c.repair)
			f.awaitDegraded()
			s.flush()
			s.checkChanges(change{"DELETE FROM items", "item:1", "item:2 user:9"})
		})
	}
}

func TestPublishingGeneratedColumnsPurgesNothing(t *testing.T) {
	long.Test(t, "waits for checks of the catalog")
	t.Parallel()
	s := newSetup(t, nil).addOrders()
	s.requireVersion(18)
	f := s.startLarder(1).follow()
	s.set("user:1", "orders-of:1")
	s.exec("ALTER TABLE first REPLICA IDENTITY DEFAULT; ALTER TABLE orders ADD double int GENERATED ALWAYS AS (2 * id) STORED")
	s.followAdvice(statements(f.awaitDegraded(ordersRule)[ordersRule]))
	f.awaitDegraded()
	s.flush()
	s.expect(true, "user:1", "orders-of:1")
}

func TestDroppedPublicationDegradesAllRules(t *testing.T) {
	long.Test(t, "waits for throttled purges")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	f := s.follow()
	s.exec("DROP PUBLICATION larder")
	var remedy string
	eventually(t, func() error { // a check of the catalog that overlaps the DROP misses only the table, until the next one
		remedy = f.remedies()[s.rules[0]]
		if !strings.Contains(remedy, "CREATE PUBLICATION") {
			return fmt.Errorf("got the remedy %q, want a new publication", remedy)
		}
		return nil
	})
	for range 2 {
		s.checkChanges(change{"UPDATE users SET version = version + 1", "user:1", "other:1"})
	}
	s.launch().awaitExit(2)
	s.followAdvice(statements(remedy))
	f.awaitDegraded()
	s.flush()
	s.checkChanges(change{"UPDATE users SET version = 0 WHERE id = 1", "user:1", "user:2"})
}

// TestFullFeedDelaysOnlyItsKeys has feeds that refuse the position and the deletions of one rule.
func TestFullFeedDelaysOnlyItsKeys(t *testing.T) {
	long.Test(t, "waits for retries")
	t.Parallel()
	for _, rows := range []int{1, 10_000} { // the second overflows the backlog
		s := newSetup(t, nil).addOrders().startLarder(1)
		s.exec("CREATE TABLE rest PARTITION OF orders DEFAULT; ALTER TABLE rest REPLICA IDENTITY FULL")
		f := s.follow()
		s.set("orders-of:0", "orders-of:1")
		s.do("FEED.CREATE", "changes", "PREFIX", "orders-of:", "PREFIX", "larder:", "MAXLEN", 1, "ONFULL", "REJECT")
		f.awaitLog("FEEDFULL")
		s.exec(fmt.Sprintf("INSERT INTO orders SELECT 100 + n, n FROM generate_series(1, %d) AS n", rows))
		if remedy := f.awaitDegraded(ordersRule)[ordersRule]; !strings.Contains(remedy, "FEEDFULL") {
			t.Errorf("got the remedy %q, want one that names the feed", remedy)
		}
		s.checkChanges(change{"UPDATE users SET version = 1 WHERE id = 1", "user:1", "user:2"})
		s.do("FEED.DROP", "changes")
		s.flush()
		s.expect(false, "orders-of:1")
		s.expect(rows == 1, "orders-of:0")
		s.expect(true, "user:2")
		f.awaitDegraded()
	}
}

func TestChangedRulesAndOldPositionsKeepOtherKeys(t *testing.T) {
	long.Test(t, "restarts the follower")
	t.Parallel()
	s := newSetup(t, nil).addOrders().startLarder(1)
	s.follow().kill()
	s.awaitSQL("SELECT NOT active FROM pg_replication_slots WHERE slot_name = '" + s.name + "'")
	key := "larder:invalidate:" + s.name
	var position map[string]any
	must(t, json.Unmarshal([]byte(s.do("GET", key).(string)), &position))
	delete(position, "by_rule") // as 0.6.0 stores it
	delete(position, "publication")
	text, err := json.Marshal(position)
	must(t, err)
	s.do("SET", key, text)
	s.set("user:1", "orders-of:1", "profile:1")
	s.follow().kill()
	s.expect(true, "user:1", "orders-of:1")

	s.rules = []string{s.rules[0], "users=profile:{id}"}
	s.follow().awaitPurge("new_rules")
	s.expect(false, "profile:1")
	s.expect(true, "user:1", "orders-of:1")
}
