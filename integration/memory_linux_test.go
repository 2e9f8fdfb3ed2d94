package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// residentMB is the memory that the server takes up.
func residentMB(t testing.TB, s *server) (mb int) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "VmRSS:")
	if _, err := fmt.Sscan(rest, &mb); err != nil {
		t.Fatal(err)
	}
	return mb / 1024
}

// TestMemoryGoesBack: what large values took up is the system's again soon after they are deleted.
func TestMemoryGoesBack(t *testing.T) {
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
	loaded, bound := residentMB(t, s), before+100 // one value may still be the last entry's
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if mb := residentMB(t, s); mb < bound {
			t.Logf("%d MB, %d MB with data, %d MB after %v", before, loaded, mb, time.Since(begun).Round(time.Second))
			return
		}
		if time.Since(begun) > patience {
			t.Fatalf("%d MB at the start, %d MB with no key left", before, residentMB(t, s))
		}
	}
}
