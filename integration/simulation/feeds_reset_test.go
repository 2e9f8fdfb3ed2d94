package simulation

import (
	"strings"
	"testing"
)

// A standby mirrors a feed exactly until its promotion. Then it, like a restored cluster, has one reset record.
func TestPromotionAndRestoreResetFeeds(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		source, place := newSource(t, 1, 1)
		source.expect("OK", "FEED.CREATE", "changes")
		source.takeBackup()
		standby := newRegion(t, 1, 1, "--follow-from", place)
		standby.start()
		source.expect("OK", "SET", "kept", "1")
		source.awaitRestorePoint(place)
		standby.catchUp()
		source.kill()
		standby.promote(false)
		restored := newRegion(t, 1, 1, "--restore-from", place)
		restored.start()
		for cause, r := range map[string]*region{"promotion": standby, "restore": restored} {
			r.expect("OK", "SET", "later", "1")
			got := r.Members[0].session(t)("XRANGE changes - +")
			if !strings.Contains(got, "seq 2 event reset slots 0-16383 cause "+cause) || !strings.Contains(got, "seq 3 event set key later") {
				t.Errorf("after the %s, the feed has %q", cause, got)
			}
		}
	})
}
