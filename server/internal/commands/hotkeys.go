package commands

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/internal/observe/hotkeys"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// HOTKEYS combines two commands of the same name. Redis 8.6 measures the cost of commands per key between START and
// STOP. Valkey 9.2 counts key accesses continuously, controlled by hotkeys-top-k. Between START and RESET, GET replies
// as Redis does, and otherwise as Valkey does. As in both, the reply is not filtered by key permissions.

const hotRunning = "ERR hotkey tracking session in progress, stop tracking first"

func hotkeysStart(c session.Client, args [][]byte, w *resp.Writer) {
	hot := &c.Host().HotKeys
	if s := hot.Session(); s != nil {
		if _, runs := s.Took(); runs {
			w.Error("ERR hotkey tracking session already in progress")
			return
		}
	}
	s, errText := parseHotSession(c.Host(), args[2:])
	if errText != "" {
		w.Error("ERR " + errText)
		return
	}
	s.System, s.User = processCPUTime()
	s.Begun = time.Now()
	if !hot.Start(s) {
		w.Error("ERR hotkey tracking session already in progress")
		return
	}
	w.Simple(reply.OK)
}

// parseHotSession parses the arguments after HOTKEYS START. On failure it returns an error text without the error code.
func parseHotSession(h *session.Host, args [][]byte) (s *hotkeys.Session, errText string) {
	if len(args) < 2 || !resp.IsWord(args[0], "METRICS") {
		return nil, "METRICS parameter is required"
	}
	metrics, ok := parseIntInRange(args[1], 1, 2)
	if !ok {
		return nil, "METRICS count must be > 0 and <= 2"
	}
	s = &hotkeys.Session{Most: 10, Ratio: 1}
	args = args[2:]
	for _, a := range args[:min(metrics, len(args))] { // unknown metrics are ignored, since later releases may add some
		for name, on := range map[string]*bool{"CPU": &s.CPU, "NET": &s.Net} {
			if !resp.IsWord(a, name) {
				continue
			}
			if *on {
				return nil, "METRICS " + name + " defined more than once!"
			}
			*on = true
		}
	}
	switch {
	case len(args) < metrics:
		return nil, "METRICS count does not match number of metric types provided"
	case !s.CPU && !s.Net:
		return nil, "METRICS no valid metrics passed. Supported: CPU|NET"
	}
	for args = args[metrics:]; len(args) > 0; args = args[2:] {
		if len(args) == 1 {
			return nil, "syntax error"
		}
		seconds := 0
		switch {
		case resp.IsWord(args[0], "COUNT"):
			s.Most, ok = parseIntInRange(args[1], 1, 64)
			errText = "COUNT must be between 1 and 64"
		case resp.IsWord(args[0], "DURATION"):
			seconds, ok = parseIntInRange(args[1], 0, 1_000_000)
			s.Duration = time.Duration(seconds) * time.Second
			errText = "DURATION must be between 0 and 1000000"
		case resp.IsWord(args[0], "SAMPLE"):
			s.Ratio, ok = parseIntInRange(args[1], 1, math.MaxInt32)
			errText = "SAMPLE ratio must be positive"
		case resp.IsWord(args[0], "SLOTS"):
			if errText = parseHotSlots(h, s, args[1:]); errText != "" {
				return nil, errText
			}
			args = args[len(s.Slots):]
		default:
			return nil, "syntax error"
		}
		if !ok {
			return nil, errText
		}
	}
	return s, ""
}

// parseHotSlots parses the count and the slots of the SLOTS option into s. It returns an error text, or "" on success.
func parseHotSlots(h *session.Host, s *hotkeys.Session, args [][]byte) (errText string) {
	if !h.Node.Clustered {
		return "SLOTS parameter cannot be used in non-cluster mode"
	}
	if s.Slots != nil {
		return "SLOTS parameter already specified"
	}
	n, ok := parseIntInRange(args[0], 1, front.Slots)
	switch {
	case !ok:
		return fmt.Sprintf("SLOTS count must be between 1 and %d", front.Slots)
	case len(args) <= n:
		return "not enough slot numbers provided"
	}
	own := ownSlots(h)
	for _, a := range args[1 : n+1] {
		slot, ok := parseIntInRange(a, 0, front.Slots-1)
		if !ok {
			return "Invalid or out of range slot"
		}
		if !slices.ContainsFunc(own, func(r metadata.Range) bool { return int(r.From) <= slot && slot <= int(r.To) }) {
			return fmt.Sprintf("slot %d not handled by this node", slot)
		}
		s.Slots = append(s.Slots, uint16(slot))
	}
	slices.Sort(s.Slots)
	if len(slices.Compact(slices.Clone(s.Slots))) < n {
		return "duplicate slot number"
	}
	return ""
}

// parseIntInRange parses an integer and reports whether it is between low and high, inclusive.
func parseIntInRange(arg []byte, low, high int64) (n int, ok bool) {
	x, ok := value.ParseInt(arg)
	return int(x), ok && x >= low && x <= high
}

// ownSlots returns the sorted slot ranges that this node leads, or all slots without cluster mode.
func ownSlots(h *session.Host) (list []metadata.Range) {
	if !h.Node.Clustered {
		return []metadata.Range{{From: 0, To: front.Slots - 1}}
	}
	m := h.Topology.Map()
	for i := range m.Shards {
		if s := &m.Shards[i]; s.Leads(m.Self) {
			list = append(list, s.Slots...)
		}
	}
	slices.SortFunc(list, func(a, b metadata.Range) int { return int(a.From) - int(b.From) })
	return list
}

func hotkeysStop(c session.Client, _ [][]byte, w *resp.Writer) {
	if !c.Host().HotKeys.Stop() {
		w.Null()
		return
	}
	w.Simple(reply.OK)
}

func hotkeysReset(c session.Client, _ [][]byte, w *resp.Writer) {
	hot := &c.Host().HotKeys
	if s := hot.Session(); s != nil {
		if _, runs := s.Took(); runs {
			w.Error(hotRunning)
			return
		}
		hot.Forget(s)
	}
	session.Gather(c, func(l *session.Loop) struct{} {
		l.ResetHotKeys()
		return struct{}{}
	}, func(_ []struct{}, w *resp.Writer) { w.Simple(reply.OK) })
}

func hotkeysGet(c session.Client, _ [][]byte, _ *resp.Writer) {
	h := c.Host()
	if s := h.HotKeys.Session(); s != nil {
		session.Gather(c, func(l *session.Loop) hotkeys.Share { return l.HotKeysShare(s) },
			func(parts []hotkeys.Share, w *resp.Writer) { writeHotSession(h, s, parts, w) })
		return
	}
	session.Gather(c, (*session.Loop).HotKeysWindow, func(parts []hotkeys.Window, w *resp.Writer) {
		list := hotkeys.Hottest(h.Config.Load().HotkeysTopK, parts)
		w.Array(len(list))
		for _, k := range list {
			w.Map(3)
			w.BulkString("key")
			w.BulkString(k.Key)
			w.BulkString("db")
			w.Int(int64(k.DB))
			w.BulkString("qps")
			w.Int(int64(k.Least+500) / 1000)
		}
	})
}

// writeHotSession writes the results of a measurement, merged from all loops. The map is wrapped in an array, so that
// cluster clients can concatenate the replies of all nodes.
func writeHotSession(h *session.Host, s *hotkeys.Session, parts []hotkeys.Share, w *resp.Writer) {
	var cost hotkeys.SessionCost
	var cpu, net [][]hotkeys.Count
	for _, p := range parts {
		cost.Add(p.Cost)
		cpu, net = append(cpu, p.CPU), append(net, p.Net)
	}
	took, runs := s.Took()
	ratio := uint64(s.Ratio)
	type field struct {
		name  string
		value int64
	}
	var fields []field
	add := func(name string, value int64) { fields = append(fields, field{name, value}) }
	sampled, chosen := s.Ratio > 1, s.Slots != nil
	if sampled && chosen {
		add("sampled-commands-selected-slots-us", cost.Sampled.Time.Microseconds())
	}
	if chosen {
		add("all-commands-selected-slots-us", cost.Slots.Time.Microseconds())
	}
	add("all-commands-all-slots-us", cost.All.Time.Microseconds())
	if sampled && chosen {
		add("net-bytes-sampled-commands-selected-slots", int64(cost.Sampled.Bytes))
	}
	if chosen {
		add("net-bytes-all-commands-selected-slots", int64(cost.Slots.Bytes))
	}
	add("net-bytes-all-commands-all-slots", int64(cost.All.Bytes))
	add("collection-start-time-unix-ms", s.Begun.UnixMilli())
	add("collection-duration-ms", took.Milliseconds())
	if s.CPU {
		system, user := processCPUTime()
		add("total-cpu-time-user-ms", int64(1000*(user-s.User)))
		add("total-cpu-time-sys-ms", int64(1000*(system-s.System)))
	}
	if s.Net {
		add("total-net-bytes", int64(cost.Sampled.Bytes*ratio))
	}
	lists := 0
	for _, on := range []bool{s.CPU, s.Net} {
		if on {
			lists++
		}
	}
	w.Array(1)
	w.Map(3 + len(fields) + lists)
	w.BulkString("tracking-active")
	if runs {
		w.Int(1)
	} else {
		w.Int(0)
	}
	w.BulkString("sample-ratio")
	w.Int(int64(s.Ratio))
	w.BulkString("selected-slots")
	writeSlotRanges(w, h, s)
	for _, f := range fields {
		w.BulkString(f.name)
		w.Int(f.value)
	}
	if s.CPU {
		writeHotList(w, "by-cpu-time-us", hotkeys.Merge(s.Most, cpu...), func(n uint64) uint64 { return (n*ratio + 999) / 1000 })
	}
	if s.Net {
		writeHotList(w, "by-net-bytes", hotkeys.Merge(s.Most, net...), func(n uint64) uint64 { return n * ratio })
	}
}

// writeHotList writes a field with alternating keys and counts. scale converts a sampled count to the reported unit.
func writeHotList(w *resp.Writer, name string, list []hotkeys.Count, scale func(uint64) uint64) {
	w.BulkString(name)
	w.Array(2 * len(list))
	for _, k := range list {
		w.BulkString(k.Key)
		w.Int(int64(scale(k.Least)))
	}
}

// writeSlotRanges writes the selected slots or, by default, this node's slots. Each range is an array of one slot, or
// of its first and last slot.
func writeSlotRanges(w *resp.Writer, h *session.Host, s *hotkeys.Session) {
	list := ownSlots(h)
	if s.Slots != nil {
		list = nil
		for _, slot := range s.Slots {
			if n := len(list); n > 0 && list[n-1].To+1 == slot {
				list[n-1].To = slot
			} else {
				list = append(list, metadata.Range{From: slot, To: slot})
			}
		}
	}
	w.Array(len(list))
	for _, r := range list {
		if r.From == r.To {
			w.Array(1)
			w.Int(int64(r.From))
			continue
		}
		w.Array(2)
		w.Int(int64(r.From))
		w.Int(int64(r.To))
	}
}

// processCPUTime returns the CPU time that the process has used, in seconds.
func processCPUTime() (system, user float64) {
	for _, u := range CPUUse() {
		switch u.Name {
		case "used_cpu_sys":
			system = u.Seconds
		case "used_cpu_user":
			user = u.Seconds
		}
	}
	return system, user
}

func hotkeysHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "HOTKEYS",
		"START METRICS <count> [CPU] [NET] [COUNT <k>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
		"    Starts measuring which keys use the most CPU time or network traffic.",
		"STOP",
		"    Stops the measurement. GET still returns its results.",
		"GET",
		"    Returns the results since START or, without a measurement, the most used keys (hotkeys-top-k).",
		"RESET",
		"    Clears all hot key statistics.")
}
