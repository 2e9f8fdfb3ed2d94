package server

import (
	"testing"

	"github.com/larder-db/larder/server/servertest"
)

// TestMetaGroupDoesNotPinTheLog checks that the idle meta group does not prevent old log segments from being retired after
// a shard's checkpoint.
func TestMetaGroupDoesNotPinTheLog(t *testing.T) {
	t.Parallel()
	const logBytes = 14 << 20 // less than a quiet shard may pin
	c := start(t, "log-segment-size 1mb", "checkpoint-log-bytes 4mb", "appendfsync no").dial()
	setRandom(c, 0, logBytes/diskValue)
	c.Must("SAVE", "+OK\r\n")
	servertest.Eventually(t, "old segments are retired", func() bool { return infoOf(c, "log_bytes_on_disk") < 10<<20 })
}
