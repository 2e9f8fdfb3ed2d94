package clock

import (
	"fmt"
	"os"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/process"
)

// While the machine keeps running, its uptime tells a restarted process how much time has really passed. The node therefore
// saves when the machine has booted, by the node's clock:
//
//	<boot ID> <Unix milliseconds>
//
// The file is meaningless after a reboot, so it is not synced. Without it the node starts at the wall clock.
type bootRecord struct {
	path     string // "" if the node keeps no file
	id       string
	bootedAt time.Time
}

// Resume starts the node's clock, where the previous process has left it if that is known. path is the file for that purpose, or
// "". It must precede all other calls.
func (m *Monitor) Resume(path string) {
	m.boot.path = path
	text, _ := os.ReadFile(path) // an unreadable file counts as missing
	var savedID string
	var bootedAt int64
	id, uptime := process.Boot()
	if _, err := fmt.Sscanf(string(text), "%s %d\n", &savedID, &bootedAt); err == nil && savedID == id {
		if d := time.UnixMilli(bootedAt).Add(uptime).Sub(m.slewed(time.Now())); d.Abs() > cluster.ClockTolerance {
			m.clock.Set(d)
			m.log.Warn("the machine's clock has jumped since the server last ran; continuing with the earlier time base",
				"event", "clock", "offset", cluster.ShardClock{Offset: -d.Milliseconds()}.Describe())
		}
	}
	m.saveBoot()
}

// saveBoot writes the file if it is outdated.
func (m *Monitor) saveBoot() {
	b := &m.boot
	if b.path == "" {
		return
	}
	id, uptime := process.Boot()
	bootedAt := m.slewed(time.Now()).Add(-uptime)
	if id == "" || id == b.id && bootedAt.Sub(b.bootedAt).Abs() < cluster.ClockTolerance/4 {
		return
	}
	if os.WriteFile(b.path, fmt.Appendf(nil, "%s %d\n", id, bootedAt.UnixMilli()), 0o600) == nil { // otherwise the next call tries again
		b.id, b.bootedAt = id, bootedAt
	}
}
