package simulation

import (
	"testing"
)

// Limits and policies of databases reach a standby and a restore, whether they were set before or after the backup.
func TestDatabaseLimitsSurviveStandbyAndRestore(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	for _, direct := range []bool{false, true} {
		simulate(t, func(t *testing.T) {
			source, location := newSource(t, 1, 1)
			source.expect("OK", "DB.CONFIG", "0", "POLICY", "allkeys-lfu")
			source.takeBackup()
			standby := newRegion(t, 1, 1, "--follow-from", location)
			if n := standby.Members[0]; direct {
				standby.Net, standby.clients, n.ip = source.Net, source.clients, "127.2.0.1"
				n.extraArgs[1] = "larder://" + source.Members[0].addr(adminPort)
			}
			standby.start()
			source.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "1mb")
			source.awaitRestorePoint(location)
			standby.catchUp()
			standby.expectError("ERR", "DB.CONFIG", "0", "MAXBYTES", "0")
			source.kill()
			standby.promote(false)
			restored := newRegion(t, 1, 1, "--restore-from", location)
			restored.start()
			for _, r := range []*region{standby, restored} {
				wantText(t, "the settings", r.Members[0].session(t)("DB.CONFIG 0"), "maxbytes 1048576 policy allkeys-lfu")
				r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "0")
			}
		})
	}
}
