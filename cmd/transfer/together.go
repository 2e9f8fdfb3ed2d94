package transfer

import (
	"context"
	"errors"
	"sync"
	"time"
)

// appliers are what has the server do what each master does.
func (f *follower) appliers() (all []*applier, err error) {
	f.masters[0].stage = f.stage
	var offsets []uint64
	if f.asked.isCluster() {
		if offsets, err = f.asked.slotOffsets(); err != nil {
			return nil, err
		}
	}
	defaults := sync.OnceValue(func() filterDefaults { return readFilterDefaults(&f.Source, f.From) })
	learns := make(chan struct{}, 1)
	for _, m := range f.masters {
		cut := newFeed(m.link, m.stage.DB, f.SkipUnsupported)
		cut.of, cut.defaults = m, defaults
		a := &applier{feed: cut, link: m.link, history: m.link.History, stage: m.stage, of: m}
		if offsets == nil {
			a.worker = newHand(f.asked, &f.importing, nil)
		} else {
			cut.bytes, cut.calls = max(spreadBytes/len(f.masters), stretchBytes), max(spreadCalls/len(f.masters), stretchCalls)
			a.spread = newSpreader(f.asked, &f.importing, offsets, m, max(spreadHands/len(f.masters), 1), learns)
		}
		all = append(all, a)
	}
	if offsets != nil && f.masterList == nil && f.Progress != nil {
		f.Progress("transactions over several slots are done in parts, since no cluster can do them", 0, 0, 0)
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

// applyAll applies what all masters send, until there is no more, or abort ends. The first error ends all of it.
func (f *follower) applyAll(abort context.Context, all []*applier) error {
	abort, end := context.WithCancelCause(abort)
	defer end(nil)
	halt := func(err error) {
		end(err)
		for _, a := range all {
			a.link.Stop()
		}
	}
	watching, enough := context.WithCancel(context.Background())
	var running, watch sync.WaitGroup
	if f.Following != nil {
		watch.Go(func() { tell(watching, all, f.Following) })
	}
	watch.Go(func() { f.watchSlots(watching, func() { halt(errMoving) }) })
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
	enough()
	watch.Wait()
	if err := context.Cause(abort); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	if f.masterList != nil { // what has moved since the last look
		return f.masterList.look()
	}
	return nil
}

// tell says at once, and then each second, how far behind the target is.
func tell(ctx context.Context, all []*applier, told func(Behind)) {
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
		told(now)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
