package commands

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// latencyAdvice holds the advice of LATENCY DOCTOR for each event other than the waits.
var latencyAdvice = map[string]string{
	node.EventCommand:     "SLOWLOG GET shows the slow commands. Read large values and ranges in parts. Data that does not fit into memory is read from disk.",
	node.EventFastCommand: "Constant-time commands are slow when the machine is overloaded or their keys are on disk. Check SLOWLOG GET, and give the server a dedicated CPU core.",
	node.EventExpireCycle: "Many keys expire at the same time: add some jitter to their TTLs.",
	node.EventSync:        "Each write waits for the disk: check for other processes that write to it, or use a faster one. appendfsync everysec avoids the wait, but a power failure can then lose the last second of acknowledged writes.",
	node.EventWriteDelay:  "Writes waited for background work to catch up. larder_write_pressure_cause in INFO stats names that work.",
	node.EventCheckpoint:  "Checkpoints run in the background. Long ones indicate many changes or a slow disk.",
}

func latencyLatest(c session.Client, _ [][]byte, w *resp.Writer) {
	m := &c.Host().Node.Latency
	events := m.Events()
	all := make([]node.Delays, len(events))
	for i, event := range events {
		all[i] = m.Of(event)
	}
	w.Array(len(events))
	for i, event := range events {
		last := node.Delay{}
		if n := len(all[i].Samples); n > 0 { // empty after a concurrent reset
			last = all[i].Samples[n-1]
		}
		w.Array(4)
		w.BulkString(event)
		w.Int(last.At)
		w.Int(last.Millis)
		w.Int(all[i].Longest)
	}
}

func latencyHistory(c session.Client, args [][]byte, w *resp.Writer) {
	d := c.Host().Node.Latency.Of(string(args[2]))
	w.Array(len(d.Samples))
	for _, sample := range d.Samples {
		w.Array(2)
		w.Int(sample.At)
		w.Int(sample.Millis)
	}
}

func latencyReset(c session.Client, args [][]byte, w *resp.Writer) {
	m := &c.Host().Node.Latency
	events := m.Events()
	if len(args) > 2 {
		events = events[:0]
		for _, a := range args[2:] {
			events = append(events, string(a))
		}
	}
	for wait := range waits.Count {
		if len(args) == 2 || slices.Contains(events, wait.String()) {
			c.Host().Node.Waits().Forget(wait)
		}
	}
	known := int64(0)
	for _, event := range events {
		if m.Reset(event) {
			known++
		}
	}
	w.Int(known)
}

func latencyGraph(c session.Client, args [][]byte, w *resp.Writer) {
	event := string(args[2])
	d := c.Host().Node.Latency.Of(event)
	if len(d.Samples) == 0 {
		w.Error("ERR No samples available for event '" + string(resp.Shortened(args[2], resp.ShownBytes)) + "'")
		return
	}
	w.Verbatim("txt", drawLatencyGraph(&d, event, time.Now().Unix()))
}

const (
	graphRows    = 4
	graphColumns = 80
)

// drawLatencyGraph returns a bar chart of the latest samples, scaled to the highest one. Each sample's age is written
// vertically below its bar. d must not be empty, and now is in Unix seconds.
func drawLatencyGraph(d *node.Delays, event string, now int64) string {
	shown := d.Samples[max(0, len(d.Samples)-graphColumns):]
	low, high := shown[0].Millis, shown[0].Millis
	for _, s := range shown {
		low, high = min(low, s.Millis), max(high, s.Millis)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s - high %d ms, low %d ms (all time high %d ms)\n%s\n", event, high, low, d.Longest, strings.Repeat("-", graphColumns))
	for row := graphRows; row > 0; row-- {
		for _, s := range shown {
			filled := (s.Millis*graphRows + high - 1) / high // height of the bar, at least 1
			if filled >= int64(row) {
				b.WriteByte('#')
			} else {
				b.WriteByte(' ')
			}
		}
		b.WriteByte('\n')
	}
	ages := make([]string, len(shown))
	deepest := 0
	for i, s := range shown {
		ages[i] = formatAge(now - s.At)
		deepest = max(deepest, len(ages[i]))
	}
	for row := range deepest {
		b.WriteByte('\n')
		for _, a := range ages {
			if row < len(a) {
				b.WriteByte(a[row])
			} else {
				b.WriteByte(' ')
			}
		}
	}
	b.WriteByte('\n')
	return b.String()
}

// formatAge formats a number of seconds in its largest whole unit, such as "5m".
func formatAge(seconds int64) string {
	switch seconds = max(seconds, 0); {
	case seconds < 60:
		return fmt.Sprintf("%ds", seconds)
	case seconds < 3600:
		return fmt.Sprintf("%dm", seconds/60)
	case seconds < 24*3600:
		return fmt.Sprintf("%dh", seconds/3600)
	default:
		return fmt.Sprintf("%dd", seconds/(24*3600))
	}
}

func latencyDoctor(c session.Client, args [][]byte, _ *resp.Writer) {
	m, diagnosis := &c.Host().Node.Latency, c.Diagnosis()
	c.Observe(args, func(_ [][]byte, w *resp.Writer) {
		var events strings.Builder
		for _, event := range m.Events() {
			if d := m.Of(event); len(d.Samples) > 0 {
				summarizeEvent(&d, &events, event)
			}
		}
		text := diagnosis()
		if events.Len() > 0 {
			text += "\nEvents above latency-monitor-threshold\n" + events.String()
		}
		w.Verbatim("txt", text)
	})
}

// summarizeEvent writes the LATENCY DOCTOR paragraph for an event. d must not be empty.
func summarizeEvent(d *node.Delays, b *strings.Builder, event string) {
	sum, least := int64(0), d.Samples[0].Millis
	for _, s := range d.Samples {
		sum += s.Millis
		least = min(least, s.Millis)
	}
	n := int64(len(d.Samples))
	line := fmt.Sprintf("%s: %d delays, %d ms on average (%d to %d ms), over %s. %s",
		event, n, sum/n, least, d.Longest, formatAge(d.Samples[n-1].At-d.Samples[0].At), latencyAdvice[event])
	b.WriteString("  " + strings.TrimSpace(line) + "\n")
}

// latencyHistogram implements LATENCY HISTOGRAM for the given commands, or for all commands that have been timed.
func latencyHistogram(c session.Client, args [][]byte, w *resp.Writer) {
	t := c.Host().Table
	var wanted []int
	if len(args) == 2 {
		for id := range t.Names {
			wanted = append(wanted, id)
		}
	}
	for _, a := range args[2:] {
		e := t.ByFullName(a)
		switch {
		case e == nil:
		case e.Container():
			for _, sub := range t.Subs(e) {
				wanted = append(wanted, sub.ID)
			}
		default:
			wanted = append(wanted, e.ID)
		}
	}
	session.Inspect(c, w, func(l *session.Loop) map[int]*stats.CommandStat { return l.TimedCommands(wanted) }, func(parts []map[int]*stats.CommandStat, w *resp.Writer) {
		sums := map[int]*stats.CommandStat{}
		for _, part := range parts {
			for id, c := range part {
				if sum := sums[id]; sum != nil {
					c.Add(sum)
				}
				sums[id] = c
			}
		}
		wanted = slices.DeleteFunc(wanted, func(id int) bool { return sums[id] == nil })
		w.Map(len(wanted))
		for _, id := range wanted {
			w.BulkString(t.Names[id])
			writeHistogram(sums[id], w)
		}
	})
}

// writeHistogram writes a command's call count and its non-empty buckets, each as an upper bound in microseconds and a
// cumulative count.
func writeHistogram(c *stats.CommandStat, w *resp.Writer) {
	classes := 0
	for _, n := range c.Histogram {
		if n > 0 {
			classes++
		}
	}
	w.Map(2)
	w.BulkString("calls")
	w.Int(int64(c.Timed()))
	w.BulkString("histogram_usec")
	w.Map(classes)
	sum := uint64(0)
	for i, n := range c.Histogram {
		if sum += n; n > 0 {
			w.Int(stats.ClassEnd(i))
			w.Int(int64(sum))
		}
	}
}

func latencyHelp(_ session.Client, _ [][]byte, w *resp.Writer) {
	writeHelp(w, "LATENCY",
		"DOCTOR",
		"    Explains the slowest recent requests, and the recorded latency spikes.",
		"GRAPH <event>",
		"    Draws the latency spikes of an event as a text graph.",
		"HISTOGRAM [<command> ...]",
		"    Returns cumulative latency histograms of commands, in microseconds.",
		"HISTORY <event>",
		"    Returns the latency spikes of an event, as pairs of Unix time and milliseconds.",
		"LATEST",
		"    Returns the latest and the highest latency spike of each event.",
		"RESET [<event> ...]",
		"    Clears the latency spikes of some or all events, and returns the number of events cleared.")
}
