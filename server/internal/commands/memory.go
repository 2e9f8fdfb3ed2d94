package commands

import (
	"fmt"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// humanSize formats a byte count like the _human fields of INFO, such as "1.50M".
func humanSize(n int64) string { return string(appendHumanSize(nil, n)) }

func appendHumanSize(b []byte, n int64) []byte {
	const unit, suffixes = 1024, "KMGT"
	if n < unit {
		return append(strconv.AppendInt(b, n, 10), 'B')
	}
	f, i := float64(n)/unit, 0
	for ; f >= unit && i < len(suffixes)-1; i++ {
		f /= unit
	}
	return append(strconv.AppendFloat(b, f, 'f', 2, 64), suffixes[i])
}

// ratio returns a/b, or 0 if b is 0.
func ratio(a, b int64) float64 {
	if b == 0 {
		return 0
	}
	return float64(a) / float64(b)
}

func (p *Process) memoryStats(c session.Client, args [][]byte, _ *resp.Writer) {
	f := p.newSnapshot(c.Host(), infoViewer{})
	f.reply(c, args, f.tryLoops(c), func(w *resp.Writer) { writeMemoryStats(f.memory(), f.clientMemory(), w) })
}

// writeMemoryStats writes the reply of MEMORY STATS.
func writeMemoryStats(m *node.MemoryFigures, clients int64, w *resp.Writer) {
	overhead, fromSystem := m.Used-m.Dataset, m.Front+m.Cache+m.Runtime
	whole := []struct {
		name string
		n    int64
	}{
		{"peak.allocated", m.Peak}, {"total.allocated", m.Used}, {"startup.allocated", m.Startup},
		{"replication.backlog", 0}, {"clients.slaves", 0}, {"clients.normal", clients}, {"cluster.links", 0},
		{"aof.buffer", 0}, {"lua.caches", 0}, {"functions.caches", 0},
		{"overhead.total", overhead}, {"keys.count", m.Total}, {"keys.bytes-per-key", int64(ratio(m.Dataset, m.Total))},
		{"dataset.bytes", m.Dataset}, {"allocator.allocated", m.Used}, {"allocator.active", fromSystem},
		{"allocator.resident", m.RSS}, {"allocator-fragmentation.bytes", fromSystem - m.Used}, {"allocator-rss.bytes", m.RSS - fromSystem},
		{"rss-overhead.bytes", 0}, {"fragmentation.bytes", m.RSS - m.Used},
		{"larder.front", m.Front}, {"larder.front.live", m.Keys.Live}, {"larder.front.dirty", m.Keys.DirtyBytes},
		{"larder.cache", m.Cache}, {"larder.heap", m.Heap}, {"larder.runtime", m.Runtime},
	}
	parts := []struct {
		name string
		f    float64
	}{
		{"dataset.percentage", 100 * ratio(m.Dataset, m.Used)}, {"peak.percentage", 100 * ratio(m.Used, m.Peak)},
		{"allocator-fragmentation.ratio", ratio(fromSystem, m.Used)}, {"allocator-rss.ratio", ratio(m.RSS, fromSystem)},
		{"rss-overhead.ratio", 1}, {"fragmentation", ratio(m.RSS, m.Used)},
	}
	w.Map(len(whole) + len(parts))
	for _, f := range whole {
		w.BulkString(f.name)
		w.Int(f.n)
	}
	for _, f := range parts {
		w.BulkString(f.name)
		w.Double(f.f)
	}
}

// frontFragmentationThreshold is the ratio of the front's resident size to its live bytes above which MEMORY DOCTOR
// reports it.
const frontFragmentationThreshold = 1.5

func memoryDoctor(c session.Client, args [][]byte, _ *resp.Writer) {
	srv := c.Host()
	c.ObserveBriefly(args, func(_ [][]byte, w *resp.Writer) {
		m, limit := srv.Node.Memory(), srv.Config.Load().MaxMemory.Bytes
		var found []string
		if limit > 0 && m.RSS > limit+limit/4+100<<20 {
			found = append(found, fmt.Sprintf("* The process uses %s, but maxmemory is %s: see INFO memory for a breakdown.", humanSize(m.RSS), humanSize(limit)))
		}
		if m.Front > 64<<20 && ratio(m.Front, m.Keys.Live) > frontFragmentationThreshold {
			found = append(found, fmt.Sprintf("* The front holds %s for %s of live data: it is being compacted.", humanSize(m.Front), humanSize(m.Keys.Live)))
		}
		if m.Keys.Budget > 0 && m.Keys.DirtyBytes > m.Keys.Budget/2 {
			found = append(found, "* Most of the front is dirty and cannot be evicted: writes are outpacing checkpoints, or checkpoints are failing. See INFO persistence and the server's log.")
		}
		if len(found) == 0 {
			found = []string{"No memory problems were found."}
		}
		w.Verbatim("txt", strings.Join(found, "\n")+"\n")
	})
}

func memoryMallocStats(c session.Client, args [][]byte, _ *resp.Writer) {
	srv := c.Host()
	c.ObserveBriefly(args, func(_ [][]byte, w *resp.Writer) {
		m := srv.Node.Memory()
		w.Verbatim("txt", fmt.Sprintf("front: resident %d, live %d, dirty %d, segments %d, entries %d\nblock cache: %d\nGo: heap objects %d, from the system %d\n",
			m.Front, m.Keys.Live, m.Keys.DirtyBytes, m.Keys.Segments, m.Keys.Entries, m.Cache, m.Heap, m.Runtime))
	})
}

func memoryPurge(c session.Client, args [][]byte, _ *resp.Writer) {
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		debug.FreeOSMemory()
		w.Simple(reply.OK)
	})
}

func memoryHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "MEMORY",
		"DOCTOR",
		"    Returns a readable report of memory problems.",
		"MALLOC-STATS",
		"    Returns statistics of the memory allocators.",
		"PURGE",
		"    Returns unused memory to the operating system.",
		"STATS",
		"    Returns a breakdown of the server's memory usage.",
		"USAGE <key> [SAMPLES <count>]",
		"    Returns the number of bytes that a key and its value use.")
}
