package server

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestLongReadOfExpiredKeys checks that LCS, on the loop and on a worker, treats an expired key as missing, and that each expiry and each
// call is counted once.
func TestLongReadOfExpiredKeys(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	c := ts.dial()
	c.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	c.Must("SET short same", "+OK\r\n")
	for i := range 20 {
		c.Must("SET a same PX 1", "+OK\r\n")
		c.Must("SET b same"+strings.Repeat("x", i%2*20_000), "+OK\r\n")
		begun := time.Now()
		servertest.Eventually(t, "two milliseconds pass", func() bool { return time.Since(begun) > 2*time.Millisecond })
		c.Send(servertest.Line("LCS a b") + servertest.Line("INCR n") + servertest.Line("LCS short b"))
		c.Want(servertest.Bulk(""))
		c.Reply()
		c.Want(servertest.Bulk("same"))
	}
	f := infoFields(c.Do("INFO", "everything"))
	if calls, _ := splitStat(f["cmdstat_lcs"]); f["expired_keys"] != "20" || calls != "calls=40,rejected_calls=0,failed_calls=0" {
		t.Errorf("%s keys are expired, LCS has %s", f["expired_keys"], f["cmdstat_lcs"])
	}
}
