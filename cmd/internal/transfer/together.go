package transfer

import (
	"context"
	"errors"
	"sync"
	"time"
)

// newAppliers returns an applier for each master of the source.
func (f *follower) newAppliers() (all []*applier, err error) {
	f.masters[0].stage = f.stage
	var offsets []uint64
	if f.target.isCluster() {
		if offsets, err = f.target.slotOffsets(); err != nil {
			return nil, err
		}
	}
	defaults := sync.OnceValue(func() filterDefaults { return readFilterDefaults(&f.Source, f.From) })
	refreshSem := make(chan struct{}, 1)
	libraries := f.newLibraryGuard()
	for _, m := range f.masters {
		stream := newFeed(m.link, m.stage.DB, f.SkipUnsupported)
		stream.master, stream.defaults, stream.scope = m, defaults, f.newStreamScope()
		a := &applier{feed: stream, link: m.link, replicationID: m.link.History, stage: m.stage, master: m, indexes: f.indexes, claims: f.claims, libraries: libraries}
		if offsets == nil {
			a.worker = newWorker(stream, f.target, &f.importDialer, nil)
		} else {
			stream.maxBytes, stream.maxCommands = max(spreadBytes/len(f.masters), maxChunkBytes), max(spreadCommands/len(f.masters), maxChunkCommands)
			a.spread = newSpreader(stream, f.target, &f.importDialer, offsets, m, max(spreadWorkers/len(f.masters), 1), refreshSem)
		}
		all = append(all, a)
	}
	if offsets != nil && f.masterList == nil && f.Progress != nil {
		f.Progress("the target is a cluster, so transactions that span several slots are applied in parts", 0, 0, 0)
	}
	return all, nil
}

func (a *applier) close() {
	if a.spread != nil {
		a.spread.close()
		return
	}
	a.worker.close()
}

// applyAll runs all appliers concurrently until their streams end or abort is cancelled. The first error stops them
// all.
func (f *follower) applyAll(abort context.Context, all []*applier) error {
	abort, end := context.WithCancelCause(abort)
	defer end(nil)
	halt := func(err error) {
		end(err)
		for _, a := range all {
			a.link.Stop()
		}
	}
	watching, stopWatching := context.WithCancel(context.Background())
	var running, watch sync.WaitGroup
	if f.Following != nil {
		watch.Go(func() { reportLag(watching, all, f.Following) })
	}
	watch.Go(func() { f.watchSlots(watching, func() { halt(errSlotsMoved) }) })
	for _, a := range all {
		a.offset.Store(a.link.Start())
		running.Go(a.feed.read)
		running.Go(func() {
			err := a.run(abort)
			a.link.Stop()
			a.feed.stop()
			if err != nil {
				halt(err)
			}
		})
	}
	running.Wait()
	stopWatching()
	watch.Wait()
	if err := context.Cause(abort); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	if f.masterList != nil { // detect slots that moved since the last poll
		return f.masterList.refresh()
	}
	return nil
}

// reportLag reports the combined replication lag immediately, and then every second until ctx is cancelled.
func reportLag(ctx context.Context, all []*applier, report func(Behind)) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		var now Behind
		for _, a := range all {
			applied := a.offset.Load()
			now.Commands += a.commands.Load()
			if lost := a.link.Lost(); now.Lost == nil {
				now.Lost = lost
			}
			if received := a.link.Received(); received > applied {
				now.Bytes += received - applied
				if at, known := a.link.Arrived(applied + 1); known {
					now.Late = max(now.Late, time.Since(at))
				}
			}
		}
		report(now)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
