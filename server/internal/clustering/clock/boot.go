package clock

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// While the machine keeps running, its uptime tells a restarted process how much time has really passed. The node therefore
// saves when the machine has booted, by the node's clock:
//
//	<boot ID> <Unix milliseconds>
//	<Unix milliseconds>                 one line for each earlier value, before a step of the clock that has not been undone
//
// After a reboot, the earlier values tell by how much the clock may have been repaired. The file only refines the node's guess at
// its downtime, so it is not synced. Without it the node starts at the wall clock.
type bootRecord struct {
	path     string // "" if the node keeps no file
	id       string // "" until there is a record of the current boot
	bootedAt time.Time
	earlier  []time.Time     // oldest first
	setbacks []time.Duration // for corrections.Setbacks; set only by Resume
}

// maxEarlierBootTimes limits bootRecord.earlier.
const maxEarlierBootTimes = 16

// Resume starts the node's clock, where the previous process has left it if that is known. dir is the directory of the files for
// that purpose, or "". It must precede all other calls, and fails only if ctx ends.
func (m *Monitor) Resume(ctx context.Context, dir string) error {
	var path string
	if dir != "" {
		path, m.sync.path = filepath.Join(dir, datadir.BootTimeFile), filepath.Join(dir, datadir.BootTimeFile+"-synchronized")
	}
	text, _ := os.ReadFile(path) // an unreadable file counts as missing
	id, uptime := process.Boot()
	m.boot = resumeBootRecord(string(text), id)
	m.boot.path = path
	if m.boot.id == "" {
		if err := m.verifyDowntime(ctx); err != nil {
			return err
		}
	}
	if d := m.boot.bootedAt.Add(uptime).Sub(m.slewed(time.Now())); m.boot.id != "" && d.Abs() > control.ClockTolerance {
		m.clock.Set(d)
		m.log.Warn("the machine's clock has jumped since the server last ran; continuing with the earlier time base",
			"event", "clock", "offset", status.ShardClock{Offset: -d.Milliseconds()}.Describe())
	}
	m.saveBoot()
	m.saveSync()
	return nil
}

// resumeBootRecord returns the record of a process that finds the given file, and whose machine has the given boot ID.
func resumeBootRecord(text, id string) (b bootRecord) {
	savedID, numbers, _ := strings.Cut(text, " ")
	var times []time.Time
	for field := range strings.FieldsSeq(numbers) {
		ms, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return b
		}
		times = append(times, time.UnixMilli(ms))
	}
	switch {
	case len(times) == 0:
	case savedID == id:
		b = bootRecord{id: id, bootedAt: times[0], earlier: times[1:]}
	default:
		for _, earlier := range times[1:] {
			b.setbacks = append(b.setbacks, earlier.Sub(times[0]))
		}
	}
	return b
}

// saveBoot writes the file if it is outdated.
func (m *Monitor) saveBoot() {
	b := &m.boot
	if b.path == "" {
		return
	}
	id, uptime := process.Boot()
	bootedAt := m.slewed(time.Now()).Add(-uptime)
	if id == "" || id == b.id && bootedAt.Sub(b.bootedAt).Abs() < control.ClockTolerance/4 {
		return
	}
	earlier := b.earlierThan(bootedAt)
	if os.WriteFile(b.path, encodeBootRecord(id, bootedAt, earlier), 0o600) == nil { // otherwise the next call tries again
		b.id, b.bootedAt, b.earlier = id, bootedAt, earlier
	}
}

// earlierThan returns the value of b.earlier once the boot time has changed to the given one.
func (b *bootRecord) earlierThan(bootedAt time.Time) []time.Time {
	if b.id == "" {
		return nil
	}
	all := append(slices.Clone(b.earlier), b.bootedAt)
	if i := slices.IndexFunc(all, func(t time.Time) bool { return t.Sub(bootedAt).Abs() <= control.ClockTolerance }); i >= 0 {
		return all[:i]
	}
	return all[max(len(all)-maxEarlierBootTimes, 0):]
}

func encodeBootRecord(id string, bootedAt time.Time, earlier []time.Time) []byte {
	text := fmt.Appendf(nil, "%s %d\n", id, bootedAt.UnixMilli())
	for _, t := range earlier {
		text = fmt.Appendf(text, "%d\n", t.UnixMilli())
	}
	return text
}
