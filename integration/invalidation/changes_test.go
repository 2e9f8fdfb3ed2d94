package invalidation

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// change is a statement, and the cached keys that it deletes and keeps.
type change struct{ sql, deleted, kept string }

// checkChanges runs the statements one after the other, each with all its keys cached.
func (s *setup) checkChanges(changes ...change) {
	s.t.Helper()
	for _, c := range changes {
		s.set(strings.Fields(c.deleted + " " + c.kept)...)
		s.exec(c.sql)
		s.awaitDeleted(strings.Fields(c.deleted)...)
		s.expect(true, strings.Fields(c.kept)...)
	}
}

func TestChangesDeleteTheirKeys(t *testing.T) {
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	s.exec(`CREATE TYPE color AS ENUM ('red', 'blue'); CREATE DOMAIN code AS varchar(20);
		CREATE SCHEMA "My Shop";
		CREATE TABLE "My Shop"."It=ems" (id uuid, shop bigint, color color, "Code" code, PRIMARY KEY (id, shop, color, "Code"));
		ALTER TABLE users REPLICA IDENTITY FULL;
		ALTER PUBLICATION larder ADD TABLE "My Shop"."It=ems"`)
	s.rules = append(s.rules, " users = email:{email:word}\r\n", "public.USERS=all-users", `"My Shop"."It=ems"=item:{{{shop}}}:{id},{color},{Code:word}`)
	f := s.follow()
	const uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	s.checkChanges(
		change{"UPDATE users SET version = 1 WHERE id = 1", "user:1 all-users", "user:2 user:10 email: other:1"},
		change{"UPDATE users SET id = 20 WHERE id = 2", "user:2 user:20", "user:3"},
		change{"UPDATE users SET email = 'a@example.com' WHERE id = 3", "email:a@example.com", "email:"},
		change{"UPDATE users SET email = 'é*' WHERE id = 3", "email:a@example.com email:é*", "email:éa"},
		change{"DELETE FROM users WHERE id = 3", "user:3 email:é*", "user:4"},
		change{"BEGIN; UPDATE users SET version = 1 WHERE id = 4; SAVEPOINT a; DELETE FROM users WHERE id = 5; ROLLBACK TO a; DELETE FROM users WHERE id = 6; COMMIT", "user:4 user:6", "user:5"},
		change{`INSERT INTO "My Shop"."It=ems" VALUES ('` + uuid + `', -7, 'red', 'x')`, "item:{-7}:" + uuid + ",red,x", "item:{-7}:" + uuid + ",blue,x"},
	)

	f.awaitLog("example=item:{42}:01234567-89ab-cdef-0123-456789abcdef,label,abc")
	eventually(t, func() error {
		if n := f.metric(`deleted_keys_total{rule="users=email:{email:word}"`); n != 4 {
			return fmt.Errorf("the rule for emails has deleted %v keys, want 4", n)
		}
		return nil
	})

	s.do("CACHE.FILL", "user:30", 0, 3600_000)
	s.set("user:7")
	s.exec("INSERT INTO users VALUES (30); DELETE FROM users WHERE id = 7")
	s.awaitDeleted("user:7")
	if got := fmt.Sprint(s.do("CACHE.FETCH", "user:30", "LEASE", 0)); !strings.HasPrefix(got, "[missing") {
		t.Errorf("after an insertion, the negative entry gives %s, want a miss", got)
	}

	s.checkChanges(change{"TRUNCATE users", "user:99 email:x all-users", "item:1 other:1"})
	f.awaitPurge("truncate")
	if n := f.metric(`purges_total{cause="unknown_key"`); n != 0 {
		t.Errorf("got %v purges for unknown keys, want none", n)
	}
}

// TestUnchangedToastValueIsTakenFromOldRow uses key columns that are too long to be stored in their rows.
func TestUnchangedToastValueIsTakenFromOldRow(t *testing.T) {
	long.Test(t, "starts servers")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	text := strings.Repeat("x", 2400)
	s.exec(`CREATE TABLE pages (url text PRIMARY KEY, hits int);
		ALTER TABLE pages ALTER url SET STORAGE EXTERNAL;
		ALTER TABLE users ALTER email SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;
		ALTER PUBLICATION larder ADD TABLE pages;
		INSERT INTO pages VALUES ('` + text + `', 0); UPDATE users SET email = '` + text + `' WHERE id = 1`)
	s.rules = []string{"pages=page:{url:text}", "users=user:{id}:{email:text}"}
	f := s.follow()
	s.checkChanges(
		change{"UPDATE pages SET hits = 1", "page:" + text, "page:other"},
		change{"UPDATE users SET id = 20 WHERE id = 1", "user:1:" + text + " user:20:" + text, "user:other"},
	)
	s.flush()
	s.expect(true, "page:other", "user:other")
	s.checkChanges(change{"UPDATE users SET email = repeat('x', 100000) WHERE id = 2", "user:3:other", "page:other user:other"})
	f.awaitPurge("unknown_key")
}

// TestChangeWithoutOldValuePurges replays a change from a time when the replica identity lacked the template's column.
func TestChangeWithoutOldValuePurges(t *testing.T) {
	long.Test(t, "restarts the follower")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	s.exec("ALTER TABLE users REPLICA IDENTITY FULL; UPDATE users SET email = 'old' WHERE id = 1")
	s.rules = append(s.rules, "users=email:{email:word}")
	s.follow().kill()
	s.set("email:old", "user:2")
	s.exec("ALTER TABLE users REPLICA IDENTITY DEFAULT; UPDATE users SET email = 'new' WHERE id = 1; ALTER TABLE users REPLICA IDENTITY FULL")
	s.follow().awaitPurge("unknown_key")
	s.expect(false, "email:old")
	s.expect(true, "user:2")
}

func TestPartitions(t *testing.T) {
	long.Test(t, "waits for checks of the catalog")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	s.exec(`CREATE TABLE orders (id int PRIMARY KEY, note text) PARTITION BY RANGE (id);
		CREATE TABLE low PARTITION OF orders FOR VALUES FROM (0) TO (100);
		CREATE TABLE high (note text, id int PRIMARY KEY);
		ALTER TABLE orders ATTACH PARTITION high FOR VALUES FROM (100) TO (200);
		ALTER PUBLICATION larder ADD TABLE orders`)
	s.rules = []string{"orders=order:{id}"}
	f := s.follow()
	s.checkChanges(
		change{"INSERT INTO orders VALUES (1), (101)", "order:1 order:101", "order:2"},
		change{"UPDATE orders SET id = 102 WHERE id = 1", "order:1 order:102", "order:2"},
		change{"TRUNCATE low", "order:2", "other:1"},
	)
	s.flush()
	s.checkChanges(change{"ALTER TABLE orders DETACH PARTITION high", "order:101", "other:1"})
	f.awaitPurge("new_tables")

	s.exec("ALTER TABLE orders ATTACH PARTITION high FOR VALUES FROM (100) TO (200)")
	f.kill()
	s.follow().kill()
	s.set("order:101")
	s.exec("ALTER TABLE orders DETACH PARTITION high")
	s.exec("DELETE FROM high")
	s.exec("ALTER TABLE orders ATTACH PARTITION high FOR VALUES FROM (100) TO (200)")
	s.follow()
	s.expect(false, "order:101")
}

func TestLockedTableDoesNotStopDeletions(t *testing.T) {
	long.Test(t, "waits for checks of the catalog")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	f := s.follow()
	tx, err := s.db.Begin(t.Context())
	must(t, err)
	defer tx.Rollback(t.Context())
	_, err = tx.Exec(t.Context(), "LOCK users")
	must(t, err)
	s.flush()
	s.flush()
	if n := f.metric("reconnects_total"); n != 0 {
		t.Errorf("got %v reconnections, want none", n)
	}
}

// TestIdleSlotRetainsNoWAL writes only to a table outside the publication.
func TestIdleSlotRetainsNoWAL(t *testing.T) {
	long.Test(t, "waits for keepalive messages")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	s.follow()
	s.exec("CREATE TABLE other AS SELECT generate_series(1, 50000); CREATE TABLE done AS SELECT pg_current_wal_lsn() AS lsn")
	s.awaitSQL("SELECT confirmed_flush_lsn >= lsn FROM pg_replication_slots, done WHERE slot_name = '" + s.name + "'")
}

func TestLargeTransaction(t *testing.T) {
	long.Test(t, "changes many rows")
	t.Parallel()
	s := newSetup(t, nil).startLarder(1)
	f := s.follow()
	s.checkChanges(change{"INSERT INTO users SELECT generate_series(11, 100010)", "user:11 user:50000 user:100010", "user:1"})
	s.flush()
	if n := f.metric("deletions_total"); n != 100_000 {
		t.Errorf("got %v deletions, want 100000", n)
	}
}

// TestEncodings has a value without a UTF-8 form, first in an unused column and then in a key.
func TestEncodings(t *testing.T) {
	long.Test(t, "starts servers")
	t.Parallel()
	for encoding, c := range map[string]struct{ text, unconvertible string }{
		"WIN1252": {"é€", `\x81`}, "EUC_JP": {"日本", `\xa9a1`},
	} {
		t.Run(encoding, func(t *testing.T) {
			t.Parallel()
			s := newSetupWithEncoding(t, nil, encoding).startLarder(1)
			s.exec(fmt.Sprintf(`CREATE TABLE tags (%[1]s text, kind text DEFAULT '', PRIMARY KEY (%[1]s, kind));
				ALTER PUBLICATION larder RENAME TO %[1]s; ALTER PUBLICATION %[1]s ADD TABLE tags`, `"`+c.text+`"`))
			s.rules = append(s.rules, "tags=☃:{"+c.text+"}{kind:text}")
			f := s.follow("--publication", c.text)
			bad := fmt.Sprintf("convert_from('%s', '%s')", c.unconvertible, encoding)
			s.checkChanges(
				change{"UPDATE users SET email = " + bad + " WHERE id = 1", "user:1", "user:2 ☃:x"},
				change{"INSERT INTO tags VALUES ('" + c.text + "'), ('a')", "☃:a ☃:" + c.text, "☃:x"},
				change{"INSERT INTO tags VALUES (" + bad + "), ('b" + c.text + "')", "☃:x ☃:b" + c.text, "user:2"},
			)
			if n := f.metric("reconnects_total"); n != 0 {
				t.Errorf("got %v reconnections, want none", n)
			}
		})
	}
}
