package slotstats

import (
	"sync/atomic"
	"time"
)

// Slots is the number of hash slots.
const Slots = 16384

// Metrics is a set of the optional metrics of CLUSTER SLOT-STATS.
type Metrics uint8

// The elements of Metrics.
const (
	CPU Metrics = 1 << iota
	Network
	Memory

	AllMetrics = CPU | Network | Memory
)

// Usage is the cost of the commands on a slot.
type Usage struct {
	CPU               time.Duration
	BytesIn, BytesOut int64
}

// Counters has the Usage of each slot. It takes 384 KiB from the first call of Add on, and is safe for concurrent use.
type Counters struct {
	table atomic.Pointer[[Slots]counter]
}

type counter struct{ cpu, bytesIn, bytesOut atomic.Int64 }

// Add adds to the usage of a slot.
func (c *Counters) Add(slot uint16, u Usage) {
	if c.table.Load() == nil {
		c.table.CompareAndSwap(nil, new([Slots]counter))
	}
	x := &c.table.Load()[slot]
	x.cpu.Add(int64(u.CPU))
	x.bytesIn.Add(u.BytesIn)
	x.bytesOut.Add(u.BytesOut)
}

// Get returns the usage of a slot.
func (c *Counters) Get(slot uint16) Usage {
	table := c.table.Load()
	if table == nil {
		return Usage{}
	}
	x := &table[slot]
	return Usage{time.Duration(x.cpu.Load()), x.bytesIn.Load(), x.bytesOut.Load()}
}

// Reset clears the usage of the slots that selected accepts.
func (c *Counters) Reset(selected func(slot uint16) bool) {
	table := c.table.Load()
	if table == nil {
		return
	}
	for slot := range table {
		if x := &table[slot]; selected(uint16(slot)) {
			x.cpu.Store(0)
			x.bytesIn.Store(0)
			x.bytesOut.Store(0)
		}
	}
}
