package simulation

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
)

// setKilobytes writes count keys of 1 KB, whose names start with prefix.
func (r *region) setKilobytes(prefix string, count int) {
	r.t.Helper()
	c := r.client()
	defer c.close()
	for i := range count {
		_, err := c.do("SET", fmt.Sprint(prefix, i), strings.Repeat("v", 1000))
		check(r.t, err)
	}
}

// expectKeysToStay checks the number of keys after eviction has had time to act.
func (r *region) expectKeysToStay(want int) {
	r.t.Helper()
	time.Sleep(3 * time.Second)
	if got := len(r.keys()); got != want {
		r.t.Fatalf("%d keys are left, want %d", got, want)
	}
}

// A shard with one replica has a leader long before the meta group, whose checkpoint still has the old limit.
func TestRestartDoesNotEvictByRemovedLimit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replicas", "1")
		startAll := func() {
			for _, n := range r.Members {
				n.Start()
			}
			time.Sleep(5 * time.Second)
		}
		startAll()
		owner := r.leader()
		r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "64kb", "POLICY", "allkeys-lru")
		time.Sleep(time.Second)
		r.on(owner, "SAVE")
		r.on(owner, "COMPACT")
		time.Sleep(time.Second)
		r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "0", "POLICY", "default")
		r.setKilobytes("k", 100)
		r.kill()
		owner.Start()
		time.Sleep(5 * time.Second)
		startAll()
		r.expectKeysToStay(100)
	})
}

// The directive changes after the backup, and DB.CONFIG then raises the limit.
func TestOldDirectiveDoesNotReturnAfterRestartRestoreOrPromotion(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		directive := []string{"--db-config", "0 maxbytes 70kb policy allkeys-lru"}
		source, location := newSource(t, 1, 1, "--db-config", "0 maxbytes 64kb policy allkeys-lru")
		standby := newRegion(t, 1, 1, append([]string{"--follow-from", location}, directive...)...)
		standby.start()
		n := source.Members[0]
		n.Stop()
		n.extraArgs = append(n.extraArgs, directive...)
		source.start()
		wantText(t, "the changed directive", n.session(t)("DB.CONFIG 0"), "maxbytes 71680 policy allkeys-lru")
		source.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "1mb")
		source.setKilobytes("k", 100)
		source.awaitRestorePoint(location)
		standby.catchUp()
		source.kill()
		standby.promote(false)
		restored := newRegion(t, 1, 1, append([]string{"--restore-from", location}, directive...)...)
		restored.start()
		source.start()
		for _, r := range []*region{source, standby, restored} {
			r.expectKeysToStay(100)
			wantText(t, "the settings", r.Members[0].session(t)("DB.CONFIG 0"), "maxbytes 1048576 policy allkeys-lru")
		}
	})
}

// Slots move back and forth, and then to a new shard, which must enforce its part of the limit.
func TestMigrationDoesNotEvictBelowTheLimit(t *testing.T) {
	long.Test(t, "migrates slots several times")
	simulate(t, func(t *testing.T) {
		const keys = 600
		r := newRegion(t, 1, 2)
		r.start()
		r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "1mb", "POLICY", "allkeys-lru")
		r.setKilobytes("k", keys)
		for i := range uint32(4) {
			r.migrate(1+i%2, 2-i%2, metadata.Range{From: 0, To: 5999})
		}
		r.expectKeysToStay(keys)
		r.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
		r.await("the new shard has slots", func() bool {
			s := r.status()
			return len(s.Migrations) == 0 && len(s.Groups) == 4
		})
		r.expectKeysToStay(keys)
		r.setKilobytes("more", 3*keys)
		time.Sleep(3 * time.Second)
		if got := len(r.keys()); got < 900 || got > 1050 {
			t.Errorf("%d keys of 1 KB are left under a limit of 1 MB", got)
		}
	})
}
