package server

import (
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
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

// TestCheckpointedShardDoesNotPinTheLog is TestMetaGroupDoesNotPinTheLog for an idle shard, such as the source of a migration.
func TestCheckpointedShardDoesNotPinTheLog(t *testing.T) {
	t.Parallel()
	const logBytes, valueSize = 14 << 20, 32 << 10 // less than a shard with changes may pin
	c := start(t, "cluster-enabled yes", "shards 2", "log-segment-size 1mb", "checkpoint-log-bytes 4mb", "appendfsync no").dial()
	servertest.Eventually(t, "both shards accept writes", func() bool { return c.Do("SET", "a", "1") == "+OK\r\n" && c.Do("SET", "b", "1") == "+OK\r\n" })
	c.Must("SAVE", "+OK\r\n")
	value, random := make([]byte, valueSize), rand.NewChaCha8([32]byte{})
	for range logBytes / valueSize {
		_, _ = random.Read(value) // it never fails
		if got := c.Do("SET", "b", string(value)); got != "+OK\r\n" {
			t.Fatalf("SET returned %q", got)
		}
	}
	servertest.Eventually(t, "old segments are retired", func() bool { return infoOf(c, "log_bytes_on_disk") < 13<<20 })
}
