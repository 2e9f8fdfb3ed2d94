package server

import (
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestDebugDisk checks that while DEBUG LARDER-DISK stalls the disk, a write is neither acknowledged nor visible, and that
// it completes afterwards.
func TestDebugDisk(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes")
	writer, other := ts.dial(), ts.dial()
	const bad = "-ERR value is not an integer or out of range\r\n"
	for _, ms := range []string{"x", "-1", "60001"} {
		other.Must("DEBUG LARDER-DISK "+ms, bad)
	}
	other.Must("DEBUG LARDER-DISK 60000", "+OK\r\n")
	writer.Send(servertest.Line("SET k v"))
	sh := ts.host.Node.Sole()
	servertest.Eventually(t, "the write is in flight", func() bool { return sh.Group.Stats().InFlight > 0 })
	other.Must("EXISTS k", ":0\r\n")
	other.Must("DEBUG LARDER-DISK 0", "+OK\r\n")
	writer.Want("+OK\r\n")
	other.Must("GET k", servertest.Bulk("v"))
}
