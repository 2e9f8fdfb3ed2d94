package simulation

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

// expectIn is expect for a database.
func (r *region) expectIn(db int, want string, args ...string) {
	r.t.Helper()
	c := r.newClient(db)
	defer c.close()
	reply, err := c.retry(args...)
	if check(r.t, err); reply.Text != want {
		r.t.Fatalf("%q in database %d returned %q, want %q", args, db, reply.Text, want)
	}
}

// setBackup changes the setting BACKUP of database 0.
func (r *region) setBackup(value string) {
	r.t.Helper()
	r.reshards = true
	r.expectIn(0, "OK", "DB.CONFIG", "0", "BACKUP", value)
}

func (r *region) omittedDatabases() string {
	r.t.Helper()
	var d metadata.Cluster
	r.call(http.MethodGet, "/v1/document", nil, &d)
	return d.OmittedDatabases().String()
}

// expectOmittedCache checks a copy of the source of TestCopiesOmitADatabase.
func (r *region) expectOmittedCache(jobs string) {
	r.t.Helper()
	r.await("the setting", func() bool { return byName(r.mustDo("DB.CONFIG", "0"))["backup"].Text == "no" })
	r.expectIn(0, "0", "EXISTS", "before", "large", "after", "doc:1")
	r.expectIn(1, jobs, "LLEN", "jobs")
	r.expectIn(0, "1", "FCALL_RO", "one", "0")
	if got := flatten(r.mustDo("FT._LIST")) + flatten(r.mustDo("FEED.LIST")); !strings.Contains(got, "documents") || !strings.Contains(got, "changes") {
		r.t.Errorf("the indexes and feeds are %q", got)
	}
	if got := r.omittedDatabases(); got != "0" {
		r.t.Errorf("the metadata omits the databases %q, want 0", got)
	}
}

func restoreRegion(t *testing.T, location string, directives ...string) *region {
	t.Helper()
	r := newRegion(t, 1, 1, append([]string{"--restore-from", location}, directives...)...)
	r.reshards = true
	r.start()
	return r
}

func TestCopiesOmitADatabase(t *testing.T) {
	long.Costly(t, "moves a database twice, and restores it four times")
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1)
		standby := newRegion(t, 1, 1, "--follow-from", location)
		standby.reshards = true
		standby.start()
		source.expect("OK", "FEED.CREATE", "changes")
		source.expect("OK", "SET", "before", "1", "EX", "3600")
		source.mustDo("EVAL", "for i = 1, 2000 do redis.call('SADD', KEYS[1], 'member' .. i) end", "1", "large")
		source.expectIn(1, "1", "RPUSH", "jobs", "first")
		source.awaitRestorePoint(location)
		beforeChange := time.Now().UTC().Format(time.RFC3339Nano)
		time.Sleep(time.Second)

		source.setBackup("no")
		source.expect("1", "GET", "before")
		source.expect("OK", "FT.CREATE", "documents", "PREFIX", "1", "doc:", "SCHEMA", "title", "TAG")
		source.mustDo("FUNCTION", "LOAD", "#!lua name=numbers\nredis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}")
		source.expect("1", "INCR", "after")
		source.expect("1", "HSET", "doc:1", "title", "a")
		source.expectIn(1, "2", "RPUSH", "jobs", "second")
		if _, err := source.do("SWAPDB", "0", "1"); err == nil {
			t.Fatal("SWAPDB has taken a database out of the backups")
		}
		source.awaitRestorePoint(location)
		fromLog := restoreRegion(t, location)
		fromLog.expectOmittedCache("2")
		fromLog.kill()
		standby.catchUp()
		standby.expectOmittedCache("2")

		requested := time.Now()
		source.call(http.MethodPost, "/v1/backups", nil, nil)
		source.awaitBackup(requested)
		source.expect("2", "INCR", "after")
		source.expectIn(1, "3", "RPUSH", "jobs", "third")
		source.awaitRestorePoint(location)
		fromSnapshot := restoreRegion(t, location)
		fromSnapshot.expectOmittedCache("3")
		fromSnapshot.expect("1", "HSET", "doc:2", "title", "b")
		if records := flatten(fromSnapshot.mustDo("XRANGE", "changes", "-", "+")); !strings.Contains(records, "doc:2") {
			t.Errorf("the restored feed has %q", records)
		}
		fromSnapshot.setBackup("yes")
		fromSnapshot.expect("b", "HGET", "doc:2", "title")
		fromSnapshot.kill()

		changedBack := time.Now()
		source.setBackup("yes")
		source.awaitBackup(changedBack)
		source.await("there is one shard again", func() bool { return len(source.status().Groups) == 2 })
		source.expect("3", "INCR", "after")
		source.awaitRestorePoint(location)
		standby.catchUp()
		for _, r := range []*region{standby, restoreRegion(t, location)} {
			r.expectIn(0, "3", "GET", "after")
			r.expectIn(0, "2000", "SCARD", "large")
			r.expectIn(1, "3", "LLEN", "jobs")
			r.kill()
		}
		restoreRegion(t, location, "--restore-at", beforeChange).expect("1", "GET", "before")
	})
}

// A promoted standby learns from its shards' logs which of them omit their keys, and so can take a database back into its backups.
func TestPromotedStandbyKeepsOmittingADatabase(t *testing.T) {
	long.Costly(t, "moves a database in two clusters")
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1)
		own := t.TempDir()
		standby := newRegion(t, 1, 1, "--follow-from", location, "--backup-to", own, "--backup-log-interval", "1")
		standby.reshards = true
		standby.start()
		source.setBackup("no")
		source.expect("OK", "SET", "lost", "1")
		standby.catchUp()
		promoted := time.Now()
		standby.promote(false)
		standby.awaitBackup(promoted)
		source.kill()
		standby.expectIn(0, "1", "INCR", "counter")
		standby.awaitRestorePoint(own)
		restored := restoreRegion(t, own)
		restored.expect("0", "DBSIZE")
		restored.kill()

		standby.setBackup("yes")
		standby.awaitRestorePoint(own)
		restoreRegion(t, own).expect("1", "GET", "counter")
	})
}

func TestRecoveredShardKeepsOmittingItsKeys(t *testing.T) {
	long.Test(t, "moves a database, and recovers its shard")
	for name, request := range map[string]status.RecoverRequest{"backup": {All: true, FromBackup: true}, "empty": {Shards: []uint32{2}, Empty: true}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				location := t.TempDir()
				o := newOutageTest(t, 3, 1, false, "--backup-to", location, "--backup-log-interval", "1")
				o.awaitBackup(time.Time{})
				o.setBackup("no")
				o.expect("1", "INCR", "counter")
				o.expectIn(1, "1", "RPUSH", "jobs", "first")
				o.call(http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: 1}, nil)
				o.call(http.MethodPost, "/v1/rebalance", nil, nil)
				o.await("one replica per shard", func() bool {
					o.before = o.status()
					return o.before.Settled && !slices.ContainsFunc(o.before.Groups[1:], func(g status.GroupReport) bool { return len(g.Replicas) > 1 })
				})
				o.awaitRestorePoint(location)
				o.lose(o.voters(2)[0])
				o.recover(request)

				reply, err := o.clientOf(o.running()[0]).retry("INCR", "counter")
				if check(t, err); reply.Text != "1" {
					t.Errorf("the counter is %s, want 1", reply.Text)
				}
				time.Sleep(5 * time.Second) // for the archive; awaitRestorePoint may ask the lost node
				restored := restoreRegion(t, location)
				restored.expect("0", "DBSIZE")
				restored.expectIn(1, "1", "LLEN", "jobs")
			})
		})
	}
}

func TestSwarmChangesTheSettingBackup(t *testing.T) {
	long.Test(t, "simulates a seed with a standby and a restore")
	requireSimulatedLocks(t)
	runSeed(t, &Run{Seed: 1, MinDuration: 6 * time.Second, CopyObservation: time.Second}, "only no-backup restore standby kill")
}
