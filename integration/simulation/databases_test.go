package simulation

import "testing"

// Limits and policies of databases reach a standby and a restore, whether they were set before or after the backup.
func TestDatabaseLimitsSurviveStandbyAndRestore(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	for _, direct := range []bool{false, true} {
		simulated(t, func(t *testing.T) {
			source, place := newSource(t, 1, 1)
			source.must("OK", "DB.CONFIG", "0", "POLICY", "allkeys-lfu")
			source.takeBackup()
			standby := newRegion(t, 1, 1, "--follow-from", place)
			if n := standby.Members[0]; direct {
				standby.Net, standby.clients, n.ip = source.Net, source.clients, "127.2.0.1"
				n.more[1] = "larder://" + source.Members[0].addr(adminPort)
			}
			standby.start()
			source.must("OK", "DB.CONFIG", "0", "MAXBYTES", "1mb")
			source.nextMark(place)
			standby.catchUp()
			standby.refuses("ERR", "DB.CONFIG", "0", "MAXBYTES", "0")
			source.kill()
			standby.promote(false)
			restored := newRegion(t, 1, 1, "--restore-from", place)
			restored.start()
			for _, r := range []*region{standby, restored} {
				wantText(t, "the settings", r.Members[0].session(t)("DB.CONFIG 0"), "maxbytes 1048576 policy allkeys-lfu")
				r.must("OK", "DB.CONFIG", "0", "MAXBYTES", "0")
			}
		})
	}
}
