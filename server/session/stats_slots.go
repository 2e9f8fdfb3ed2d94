package session

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/slotstats"
	"github.com/larder-db/larder/server/internal/observe/stats"
)

// sampleSlot passes a request to the estimates of each slot's load. One key, chosen at random, stands for the whole request.
func (l *Loop) sampleSlot(r *request) {
	e, args := r.entry, r.args
	if m := r.session.multi; r.isExec() && m != nil && len(m.Commands) > 0 {
		q := &m.Commands[l.slotSampler.Draw(len(m.Commands))]
		e, args = q.Entry, q.Args
	}
	indexes, _ := l.keyIndexes.Lookup(e.Descriptor, args)
	if len(indexes) == 0 {
		l.slotSampler.Skip()
		return
	}
	key := args[indexes[l.slotSampler.Draw(len(indexes))]]
	l.slotSampler.Add(r.db, keyspace.Slot(key), key, e.Own == nil && !e.Descriptor.IsRead())
}

func (l *Loop) flushSlotSamples() { l.host.Node.FlushSlotSamples(&l.slotSampler) }

// countSlot adds a command that has run on this node to the counters of CLUSTER SLOT-STATS.
func (l *Loop) countSlot(e *Entry, o *outcome, replyBytes int) {
	args, metrics := o.arguments(), l.thresholds.Config.SlotStats
	if !l.host.Node.Clustered || len(args) == 0 {
		return
	}
	var key []byte
	l.keyIndexes.Invalidate()
	if e.Own != nil && e.Own.Channels != nil && len(args) > 1 {
		key = args[1]
	} else if indexes, _ := l.keyIndexes.Lookup(e.Descriptor, args); len(indexes) > 0 {
		key = args[indexes[0]]
	} else {
		return
	}
	var u slotstats.Usage
	if metrics&slotstats.CPU != 0 {
		u.CPU = max(o.took, 0)
	}
	if metrics&slotstats.Network != 0 {
		u.BytesIn, u.BytesOut = stats.EncodedSize(args), int64(replyBytes)
	}
	l.host.Node.SlotCounters().Add(keyspace.Slot(key), u)
}

// forgetDepartedSlots resets the counters of the slots of which this node no longer has a replica.
func (l *Loop) forgetDepartedSlots() {
	rt := l.host.Node.Routing.Load()
	if rt == l.countedRouting {
		return
	}
	l.countedRouting = rt
	l.host.Node.SlotCounters().Reset(func(slot uint16) bool { return replicaOfSlot(rt, int(slot)) == nil })
}
