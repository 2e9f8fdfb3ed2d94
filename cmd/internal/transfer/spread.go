package transfer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/internal/replyio"
)

// spreader applies a replication stream to a target in cluster mode, where a transaction is limited to one slot. It
// splits each chunk by slot and applies the parts concurrently. Each slot has its own stage, which moves with the slot.
//
// The part for the master's home slot, usually slot 0, is applied last, even if it is empty. Its stage therefore
// guarantees that all slots have reached that offset. An import resumes from there, and skips the commands that a slot
// has already applied.
type spreader struct {
	master  *master
	workers []*worker
	offsets []uint64 // the offset in each slot's stage

	pending []*slotChunk // the parts that are not yet applied, except that of the home slot
	bySlot  []*slotChunk // all such parts, indexed by slot
}

// slotChunk holds the commands of a chunk that belong to one slot.
type slotChunk struct {
	slot uint16
	chunk
}

// spreadWorkers is the number of concurrent transactions, which is divided among the source's masters.
const spreadWorkers = 48

// newSpreader returns a spreader for the stream of master m, with the given number of workers. offsets holds the offset
// in each slot's stage, and is updated in place.
func newSpreader(from *feed, to *Target, d *Dialer, offsets []uint64, m *master, workers int, refreshSem chan struct{}) *spreader {
	x := &spreader{master: m, offsets: offsets, bySlot: make([]*slotChunk, keyspace.SlotCount)}
	for range workers {
		x.workers = append(x.workers, newWorker(from, to, d, refreshSem))
	}
	return x
}

func (x *spreader) close() {
	for _, h := range x.workers {
		h.close()
	}
}

// apply applies a chunk exactly once. current is the stage of the home slot, and is advanced.
func (x *spreader) apply(abort context.Context, s *chunk, current *psync.Stage, next psync.Stage) error {
	in := bufio.NewReader(bytes.NewReader(s.bytes))
	from, before := 0, current.Offset
	for _, call := range s.calls {
		args, err := readCommand(in)
		if err != nil {
			return err
		}
		raw := s.bytes[from:call.end]
		from = call.end
		if call.db != 0 {
			return fmt.Errorf("at offset %d, the source uses database %d, but a cluster has only database 0: select one with --db N:0", call.endOffset, call.db)
		}
		slots, pieces, err := splitBySlot(args)
		if err != nil {
			return fmt.Errorf("at offset %d: %w", call.endOffset, err)
		}
		if call.endOffset > before && slices.ContainsFunc(slots, x.full) {
			if err := x.flush(abort, current, next, before); err != nil {
				return err
			}
		}
		switch {
		case len(slots) == 0: // a keyless command runs on all nodes, after all earlier commands and before all later ones
			if before > current.Offset {
				if err := x.flush(abort, current, next, before); err != nil {
					return err
				}
			}
			if err := x.workers[0].runOnAllNodes(abort, x.master, current, call.db, args); err != nil {
				return err
			}
			if err := x.flush(abort, current, next, call.endOffset); err != nil {
				return err
			}
		case len(slots) == 1:
			x.add(slots[0], call.endOffset, raw)
		default:
			for i, slot := range slots {
				x.add(slot, call.endOffset, replyio.AppendCommand(nil, pieces[i]...))
			}
		}
		before = call.endOffset
	}
	if s.endOffset == current.Offset {
		return nil
	}
	return x.flush(abort, current, next, s.endOffset)
}

// full reports whether a slot's pending commands fill a transaction.
func (x *spreader) full(slot uint16) bool {
	return x.bySlot[slot] != nil && len(x.bySlot[slot].bytes) >= maxChunkBytes
}

// add queues an encoded command that ends at offset to, unless the slot has already applied it.
func (x *spreader) add(slot uint16, to uint64, raw []byte) {
	if to <= x.offsets[slot] {
		return
	}
	p := x.bySlot[slot]
	if p == nil {
		p = &slotChunk{slot: slot}
		if x.bySlot[slot] = p; slot != x.master.home {
			x.pending = append(x.pending, p)
		}
	}
	p.bytes = append(p.bytes, raw...)
	p.calls = append(p.calls, chunkCommand{end: len(p.bytes), endOffset: to})
}

// flush applies all queued commands, those of the home slot last, and advances the stages of their slots to offset to.
func (x *spreader) flush(abort context.Context, current *psync.Stage, next psync.Stage, to uint64) error {
	next.Offset = to
	var running sync.WaitGroup
	var taken atomic.Int64
	errs := make([]error, len(x.workers))
	for i, h := range x.workers[:min(len(x.workers), len(x.pending))] {
		running.Go(func() {
			for n := taken.Add(1) - 1; n < int64(len(x.pending)) && errs[i] == nil; n = taken.Add(1) - 1 {
				p := x.pending[n]
				at, then := next, next
				at.Offset = x.offsets[p.slot]
				if errs[i] = h.applyWithRetry(abort, p.slot, &p.chunk, &at, &then); errs[i] == nil {
					x.offsets[p.slot] = to
				}
			}
		})
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	last := x.bySlot[x.master.home]
	if last == nil {
		last = &slotChunk{}
	}
	if err := x.workers[0].applyWithRetry(abort, x.master.home, &last.chunk, current, &next); err != nil {
		return err
	}
	x.offsets[x.master.home] = to
	for _, p := range x.pending {
		x.bySlot[p.slot] = nil
	}
	x.pending, x.bySlot[x.master.home] = x.pending[:0], nil
	return nil
}

// splitBySlot returns the slots of a command's keys, which is none for a keyless command. If there are several, it also
// returns an equivalent command for each slot. Only DEL, UNLINK, MSET and MSETNX can be split.
func splitBySlot(args [][]byte) (slots []uint16, pieces [][][]byte, err error) {
	desc := command.Lookup(args[0]).Resolve(args)
	at, err := desc.KeyPositions(args, nil)
	if err != nil {
		return nil, nil, err
	}
	for _, i := range at {
		if slot := keyspace.Slot(args[i]); !slices.Contains(slots, slot) {
			slots = append(slots, slot)
		}
	}
	if len(slots) < 2 {
		return slots, nil, nil
	}
	each := 1
	name := args[0]
	switch desc.Name {
	case "DEL", "UNLINK":
	case "MSET", "MSETNX": // MSETNX is replicated only if it set all keys
		name, each = []byte("MSET"), 2
	default:
		return nil, nil, fmt.Errorf("%w: %.100q", errCrossSlot, args[:min(len(args), 4)])
	}
	pieces = make([][][]byte, len(slots))
	for i := range pieces {
		pieces[i] = [][]byte{name}
	}
	for _, i := range at {
		of := slices.Index(slots, keyspace.Slot(args[i]))
		pieces[of] = append(pieces[of], args[i:i+each]...)
	}
	return slots, pieces, nil
}

// errCrossSlot is wrapped by errors about multi-slot commands that cannot be split.
var errCrossSlot = errors.New("the source uses keys of several slots in one command, which a cluster does not allow; " +
	"keys with the same {tag} are in the same slot")
