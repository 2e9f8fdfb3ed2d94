package server

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestObservationDoesNotWaitForAShard holds the lock of a shard while it applies an entry, as a long command does.
func TestObservationDoesNotWaitForAShard(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprint("metrics-port ", port), "io-threads 1")
	operator, writer, reader := ts.dial(), ts.dial(), ts.dial()
	writer.Must("SET first 1", "+OK\r\n")
	checkInfo := func(want string) {
		t.Helper()
		if text := operator.Do("INFO", "everything"); !strings.Contains(text, "db0:"+want) || !strings.Contains(text, "dbstat_0:"+want) {
			t.Errorf("INFO lacks %s:\n%s", want, text)
		}
	}
	checkInfo("keys=1,")

	sh := ts.host.Node.Sole()
	func() {
		sh.Engine.Keys().Lock()
		defer sh.Engine.Keys().Unlock()
		writer.Send(servertest.Line("SET second 2"))
		servertest.Eventually(t, "the shard is busy", ts.host.Node.HasBusyShard)
		checkInfo("keys=1,")
		reader.Send(servertest.Line("GET first")) // blocks the event loop
		for path, want := range map[string]string{"/metrics": `redis_db_keys{db="db0"} 1`, "/livez": "", "/readyz": ""} {
			if status, body := get(t, port, path); status != http.StatusOK || !strings.Contains(body, want) {
				t.Errorf("%s: got status %d and %q, want 200 and %q", path, status, body, want)
			}
		}
	}()
	writer.Want("+OK\r\n")
	reader.Want(servertest.Bulk("1"))
	servertest.Eventually(t, "the entry has ended", func() bool { return !ts.host.Node.HasBusyShard() })
	checkInfo("keys=2,")
}
