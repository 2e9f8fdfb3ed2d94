package node

import (
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// Names of the events that LATENCY reports. Events that also exist in Redis have the same name.
const (
	EventCommand     = "command"
	EventFastCommand = "fast-command"
	EventExpireCycle = "expire-cycle"     // from the search for expired keys until their deletion is applied
	EventSync        = "aof-fsync-always" // a sync of the log, regardless of appendfsync
	EventCheckpoint  = "checkpoint"       // from its start until it is durable; clients do not wait for it
	EventWriteDelay  = "write-delay"      // a batch of writes waits for background work to catch up
)

// LatencySamples is the number of samples kept per event, at most one per second.
const LatencySamples = 160

// LatencyMonitor records the events that took at least latency-monitor-threshold. It is safe for concurrent use.
type LatencyMonitor struct {
	mu struct {
		lock.Leaf
		events map[string]*Delays
	}
}

// Delays is the latency history of one event.
type Delays struct {
	Samples []Delay // oldest first
	Longest int64   // milliseconds, since the last reset
}

// Delay is one latency sample.
type Delay struct {
	At     int64 // Unix seconds
	Millis int64
}

// Delayed records an event's duration if it reaches latency-monitor-threshold.
func (n *Node) Delayed(event string, took time.Duration) {
	if least := n.config.Load().LatencyMonitorThreshold; least > 0 && took.Milliseconds() >= least {
		n.Latency.Note(event, time.Now().Unix(), took.Milliseconds())
	}
}

// Note records a sample at a Unix time in seconds. Of several samples in the same second, it keeps the longest.
func (m *LatencyMonitor) Note(event string, at, millis int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.events == nil {
		m.mu.events = map[string]*Delays{}
	}
	d := m.mu.events[event]
	if d == nil {
		d = &Delays{}
		m.mu.events[event] = d
	}
	d.Longest = max(d.Longest, millis)
	if n := len(d.Samples); n > 0 && d.Samples[n-1].At == at {
		d.Samples[n-1].Millis = max(d.Samples[n-1].Millis, millis)
		return
	}
	if len(d.Samples) == LatencySamples {
		d.Samples = slices.Delete(d.Samples, 0, 1)
	}
	d.Samples = append(d.Samples, Delay{at, millis})
}

// Of returns a copy of an event's history, which is empty if the event has no samples.
func (m *LatencyMonitor) Of(event string) Delays {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.mu.events[event]
	if d == nil {
		return Delays{}
	}
	return Delays{slices.Clone(d.Samples), d.Longest}
}

// Events returns the sorted names of the events that have samples.
func (m *LatencyMonitor) Events() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.mu.events))
}

// Reset deletes an event's history, and reports whether there was one.
func (m *LatencyMonitor) Reset(event string) (known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, known = m.mu.events[event]
	delete(m.mu.events, event)
	return known
}
