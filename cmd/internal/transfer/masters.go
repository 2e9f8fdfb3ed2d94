package transfer

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/psync"
)

// A Redis Cluster is imported over one replication link per master. A master replicates only commands on its own slots,
// so the streams need no ordering among each other, and each has its own stage. That stage is stored under the master's
// lowest slot, called its home slot.
//
// This works only while no slot moves. A migration appears as deletions in one stream and as new keys in another, and
// their order is unknown. The import then fails, and the data on the target is unusable.
//
// A failover is harmless: the promoted replica has the same slots and replication history, so PSYNC continues there if
// the replica has everything that was applied.

// master is a source server whose replication stream is imported.
type master struct {
	// the master's lowest slot, under which its stage is stored
	home   uint16
	layout *layout // nil if the source is not a cluster, so that the master owns all keys
	link   *psync.Link
	stage  psync.Stage // the stage stored on the target
}

// ownsKey reports whether key is in one of the master's slots.
func (m *master) ownsKey(key []byte) bool {
	return m.layout == nil || m.layout[keyspace.Slot(key)] == m.home
}

// layout maps each slot to the home slot of its master. It does not change in a failover.
type layout [keyspace.SlotCount]uint16

// errUnassignedSlots means that some slots of the source cluster have no master.
var errUnassignedSlots = errors.New("some slots have no master: run redis-cli --cluster check")

// errClusterDatabases means that a source cluster uses several databases, which Valkey allows since 9.0.
var errClusterDatabases = kindError{errors.New("a cluster can be replicated only if all keys are in database 0: use --by scan instead"), errIncompatible}

// layoutOf computes the layout from the master address of each slot. It also returns the master address of each home
// slot.
func layoutOf(slots []string) (l *layout, addresses map[uint16]string, err error) {
	l, addresses = new(layout), map[uint16]string{}
	homes := map[string]uint16{}
	for slot, address := range slots {
		if address == "" {
			return nil, nil, errUnassignedSlots
		}
		home, known := homes[address]
		if !known {
			home = uint16(slot)
			homes[address], addresses[home] = home, address
		}
		l[slot] = home
	}
	return l, addresses, nil
}

// layoutPrefix introduces the layout's hash in Stage.Source.
const layoutPrefix = "#slots="

// layoutTag returns the layout tag in a Stage.Source, or "" if the source is not a cluster.
func layoutTag(source string) string {
	_, mark, found := strings.Cut(source, layoutPrefix)
	if !found {
		return ""
	}
	return layoutPrefix + strings.TrimSuffix(mark, finishSuffix)
}

// tag returns the text that identifies the layout in Stage.Source.
func (l *layout) tag() string {
	h := fnv.New64a()
	for _, home := range l {
		_, _ = h.Write([]byte{byte(home), byte(home >> 8)})
	}
	return fmt.Sprintf(layoutPrefix+"%016x", h.Sum64())
}

// fromCluster reports whether the source of the import with stage s is a cluster.
func fromCluster(s *psync.Stage) bool { return layoutTag(s.Source) != "" }

// masterList tracks the current addresses of a source cluster's masters.
type masterList struct {
	from   *Target
	layout *layout
	mu     struct {
		lock.Leaf
		addresses map[uint16]string // by home slot
	}
}

// newMasterList returns the masters of a source, or nil if the source is not a cluster.
func newMasterList(from *Target) (*masterList, error) {
	if !from.isCluster() {
		return nil, nil
	}
	from.masters() // registers all masters, so that refreshSlots can fall back on them
	r := &masterList{from: from}
	var err error
	r.layout, r.mu.addresses, err = layoutOf(from.slots())
	return r, err
}

// slotMapTimeout is how long a master may take to return the slot map before another one is asked. It is short because
// paused clients wait for this request when an import ends.
const slotMapTimeout = time.Second

// refresh updates the masters' addresses, and returns errSlotsMoved if the layout has changed. It ignores an
// unreachable source, which the replication links detect.
func (r *masterList) refresh() error {
	r.from.shortTimeout = slotMapTimeout
	if r.from.refreshSlots() != nil {
		return nil
	}
	now, at, err := layoutOf(r.from.slots())
	if err != nil { // a restarted node may not know the slots yet
		return nil
	}
	if *now != *r.layout {
		return errSlotsMoved
	}
	r.from.pruneNodes() // nodes without slots may disappear at any time and cause timeouts
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.addresses = at
	return nil
}

func (r *masterList) addressOf(home uint16) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.addresses[home]
}

// discoverMasters sets f.masters to the source's masters, ordered by home slot.
func (f *follower) discoverMasters(from *Target) (err error) {
	if f.masterList, err = newMasterList(from); err != nil {
		return fmt.Errorf("%s: %w", f.Path, err)
	}
	f.masters = []*master{{}}
	if f.masterList == nil {
		return nil
	}
	if f.Within {
		return fmt.Errorf("%s is a cluster node, and REPLICAOF replicates only a single server: use larder import to import all masters", f.Path)
	}
	f.masters = nil
	for slot, home := range f.masterList.layout {
		if int(home) == slot {
			f.masters = append(f.masters, &master{home: home, layout: f.masterList.layout})
		}
	}
	return nil
}

// addressOf returns the current address of a master.
func (f *follower) addressOf(m *master) string {
	if f.masterList == nil {
		return f.From
	}
	return f.masterList.addressOf(m.home)
}

// displayName returns the name of a master for messages.
func (f *follower) displayName(m *master) string {
	if f.masterList == nil {
		return f.Path
	}
	return f.addressOf(m)
}

// openLinks opens a replication link to every master, and waits until each has begun to send. If resume is set, the
// links continue from the stored stages.
func (f *follower) openLinks(ctx context.Context, resume bool) (err error) {
	ctx, f.stopLinks = context.WithCancel(ctx)
	var running sync.WaitGroup
	var once sync.Once
	for _, m := range f.masters {
		o := psync.Options{
			Dial: func(ctx context.Context) (net.Conn, error) { return f.Source.open(ctx, f.addressOf(m)) },
			User: f.Source.User, Password: f.Source.Password, Command: f.Command, Dir: f.Spool, Room: f.Room / int64(len(f.masters)),
		}
		if resume {
			o.From = &m.stage.Position
		}
		running.Go(func() {
			link, linkErr := psync.Follow(ctx, o)
			if m.link = link; linkErr != nil {
				once.Do(func() { err = fmt.Errorf("%s: %w", f.displayName(m), linkErr) })
				f.stopLinks() // cancel the other attempts
			}
		})
	}
	running.Wait()
	if errors.Is(err, psync.ErrGone) {
		err = fmt.Errorf("%w; %w", err, errStartOver)
	}
	return err
}

// closeLinks closes all replication links.
func (f *follower) closeLinks() {
	f.stopLinks()
	for _, m := range f.masters {
		if m.link != nil {
			m.link.Close()
		}
	}
}

// slotPollInterval is how often the source's slot layout is checked.
const slotPollInterval = time.Second

// watchSlots polls the source's slot layout until ctx is cancelled. If the layout changes, it calls onMoved and
// returns.
func (f *follower) watchSlots(ctx context.Context, onMoved func()) {
	if f.masterList == nil {
		return
	}
	tick := time.NewTicker(slotPollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if f.masterList.refresh() != nil {
			onMoved()
			return
		}
	}
}
