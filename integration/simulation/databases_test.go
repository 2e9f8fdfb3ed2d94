package simulation

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
)

// Limits and policies of databases reach a standby and a restore, whether they were set before or after the backup.
func TestDatabaseLimitsSurviveStandbyAndRestore(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	for _, direct := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			source, place := newSource(t, 1, 1)
			source.expect("OK", "DB.CONFIG", "0", "POLICY", "allkeys-lfu")
			source.takeBackup()
			standby := newRegion(t, 1, 1, "--follow-from", place)
			if n := standby.Members[0]; direct {
				standby.Net, standby.clients, n.ip = source.Net, source.clients, "127.2.0.1"
				n.extraArgs[1] = "larder://" + source.Members[0].addr(adminPort)
			}
			standby.start()
			source.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "1mb")
			source.awaitRestorePoint(place)
			standby.catchUp()
			standby.expectError("ERR", "DB.CONFIG", "0", "MAXBYTES", "0")
			source.kill()
			standby.promote(false)
			restored := newRegion(t, 1, 1, "--restore-from", place)
			restored.start()
			for _, r := range []*region{standby, restored} {
				wantText(t, "the settings", r.Members[0].session(t)("DB.CONFIG 0"), "maxbytes 1048576 policy allkeys-lfu")
				r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "0")
			}
		})
	}
}

// A shard's part of a limit follows its slots, so the limit of the whole database survives a migration.
func TestDatabaseLimitSurvivesMigration(t *testing.T) {
	const limit = 200 << 10
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 2)
		r.start()
		r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", fmt.Sprint(limit), "POLICY", "allkeys-lru")
		do := r.Members[0].session(t)
		overfill := func(prefix string) {
			t.Helper()
			for i := range 3 * limit / 1000 {
				r.expect("OK", "SET", fmt.Sprint(prefix, i), strings.Repeat("v", 1000))
			}
			time.Sleep(5 * time.Second)
			info := do("INFO dbstats")
			found := regexp.MustCompile(`dbstat_0:(?:\S*,)?bytes=(\d+)`).FindStringSubmatch(info)
			if found == nil {
				t.Fatalf("no size in %q", info)
			}
			if size, _ := strconv.Atoi(found[1]); size < limit*85/100 || size > limit*105/100 {
				t.Errorf("%s: the database has %d bytes, want about %d", prefix, size, limit)
			}
		}
		overfill("before")
		r.migrate(1, 2, cluster.Range{From: 0, To: 4095})
		overfill("after")
	})
}
