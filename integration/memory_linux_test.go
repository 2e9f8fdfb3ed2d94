package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// residentMB returns the server's resident memory.
func residentMB(t testing.TB, s *nodes.Server) (mb int) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "VmRSS:")
	if _, err := fmt.Sscan(rest, &mb); err != nil {
		t.Fatal(err)
	}
	return mb / 1024
}

// The memory of large values is returned to the operating system soon after they are deleted.
func TestMemoryIsReturnedAfterDeletion(t *testing.T) {
	long.Test(t, "waits until the runtime has returned memory")
	t.Parallel()
	s := startLarder(t)
	before := residentMB(t, s)
	conn := connect(t, s)
	value := strings.Repeat("0123456789abcdef", 4<<20)
	for i := range 6 {
		conn.want(t, "+OK\r\n", "SET", fmt.Sprint("large:", i), value)
	}
	conn.want(t, "+OK\r\n", "FLUSHALL")
	loaded, bound := residentMB(t, s), before+100 // the last log entry may still hold one value
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if mb := residentMB(t, s); mb < bound {
			t.Logf("%d MB, %d MB with data, %d MB after %v", before, loaded, mb, time.Since(start).Round(time.Second))
			return
		}
		if time.Since(start) > waitTimeout {
			t.Fatalf("%d MB were resident at the start, and %d MB without keys; want at most 100 MB more", before, residentMB(t, s))
		}
	}
}
