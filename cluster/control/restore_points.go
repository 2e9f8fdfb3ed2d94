package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm"
)

// A restore point is a consistent cut through the logs of all shards (raftfsm/log_mark.go). Any node can create one:
//
//	hold      it asks the leaders of all shards concurrently to hold their writes
//	mark      once all do, it asks each to log a marker entry, after which that shard's writes resume
//	release   if any leader failed to hold, the others are released, and the attempt is repeated after a delay
//
// Clients wait only for the first step, a few milliseconds. If a leader does not answer, the others resume after
// maxHoldTime. A cluster with a single shard needs no hold.
//
// Slots may be migrating at the time. The steps of a migration are log entries too, and each is proposed only after the
// previous one was acknowledged, so a cut that includes a step includes all earlier ones. One case remains: a slot that
// the source has frozen and the target does not own yet. Each leader therefore reports the slots that its shard owns at
// the marker, and the attempt fails unless every slot has exactly one owner.

const (
	maxHoldTime               = 100 * time.Millisecond // longest time that writes are held
	restorePointCommitTimeout = 5 * time.Second        // for committing the marker entries; no client waits for that
	maxRestorePointAttempts   = 12
	minRestorePointBackoff    = 10 * time.Millisecond // base delay between attempts; doubles each time
	maxRestorePointBackoff    = time.Second

	// backoffAfterHold is the minimum delay after an attempt that may have held writes for the full time.
	backoffAfterHold = 5 * maxHoldTime
)

// Control API paths of the three steps. Each request covers several shards.
const (
	pathHold         = "/v1/marks/hold"
	pathRestorePoint = "/v1/marks/mark"
	pathRelease      = "/v1/marks/release"
)

// Markable is the part of a local replica that is needed to create restore points.
type Markable struct {
	// Group is a raftfsm.Group.
	Group interface {
		Hold(d time.Duration) (raftfsm.Hold, error)
		Release(h raftfsm.Hold)
		Mark(ctx context.Context, h raftfsm.Hold, loop uint32, at func()) (index, term uint64, err error)
		Stats() raftfsm.Stats
	}
	// Slots returns the shard's current slot table.
	Slots func() *keyspace.SlotTable
	// Ownership returns the slot tables of all databases. If it is set, Slots is not used.
	Ownership func() *keyspace.Ownership
	// Loop is the pseudo event loop ID in the origin of marker entries.
	Loop uint32
}

// restorePointRequest asks a node to run a step on the shards in Holds. After the hold step, the values are the holds that it
// returned.
type restorePointRequest struct {
	Holds map[uint32]raftfsm.Hold `json:"holds"`
}

// restorePointResult is the result of a step on one shard.
type restorePointResult struct {
	Error  string                   `json:"error,omitempty"`
	Leader metadata.NodeID          `json:"leader,omitempty"` // after an error: the current leader, if known
	Hold   raftfsm.Hold             `json:"hold"`
	At     metadata.Position        `json:"at"`
	Owned  []metadata.Range         `json:"owned,omitempty"`  // slots that the shard owns at the marker
	Others []metadata.DatabaseSlots `json:"others,omitempty"` // likewise; see OwnedSlots
}

// restorePointResults holds the results of a step by shard ID.
type restorePointResults map[uint32]restorePointResult

// runLocalStep runs the step that path names concurrently on the requested local shards. find looks up a shard, and may
// be nil. Failures are reported in each shard's result.
func runLocalStep(ctx context.Context, path string, step restorePointRequest, find func(uint32) *Markable) restorePointResults {
	answers := make([]restorePointResult, len(step.Holds))
	shards := slices.Sorted(maps.Keys(step.Holds))
	var running sync.WaitGroup
	for i, shard := range shards {
		m := (*Markable)(nil)
		if find != nil {
			m = find(shard)
		}
		if m == nil {
			answers[i].Error = raftfsm.ErrNotLeader.Error()
			continue
		}
		running.Go(func() { answers[i] = m.runStep(ctx, path, step.Holds[shard]) })
	}
	running.Wait()
	all := restorePointResults{}
	for i, shard := range shards {
		all[shard] = answers[i]
	}
	return all
}

// runStep runs the step that path names on this replica.
func (m *Markable) runStep(ctx context.Context, path string, h raftfsm.Hold) (a restorePointResult) {
	var err error
	switch path {
	case pathHold:
		a.Hold, err = m.Group.Hold(maxHoldTime)
	case pathRelease:
		m.Group.Release(h)
	case pathRestorePoint:
		a, err = m.restorePoint(ctx, h)
	}
	if err != nil {
		a = restorePointResult{Error: err.Error(), Leader: metadata.NodeID(m.Group.Stats().LeaderID)}
	}
	return a
}

// restorePoint logs the marker entry, and reports the slots that the shard owns at that point.
func (m *Markable) restorePoint(ctx context.Context, h raftfsm.Hold) (a restorePointResult, err error) {
	if m.Ownership == nil {
		var table *keyspace.SlotTable
		if a.At.Index, a.At.Term, err = m.Group.Mark(ctx, h, m.Loop, func() { table = m.Slots() }); err == nil {
			a.Owned = table.Ranges(keyspace.Owned, 0)
		}
		return a, err
	}
	var tables *keyspace.Ownership
	if a.At.Index, a.At.Term, err = m.Group.Mark(ctx, h, m.Loop, func() { tables = m.Ownership() }); err == nil {
		a.Owned, a.Others = metadata.OwnedSlots(tables)
	}
	return a, err
}

// restorePointRoute returns the route of the step that path names.
func restorePointRoute(path string) Route[restorePointRequest, restorePointResults] {
	serve := func(s *Server, ctx context.Context, step restorePointRequest) (restorePointResults, error) {
		ctx, cancel := context.WithTimeout(ctx, restorePointCommitTimeout)
		defer cancel()
		return runLocalStep(ctx, path, step, s.Markable), nil
	}
	return Route[restorePointRequest, restorePointResults]{method: post, path: path, serve: serve}
}

// Marker creates restore points.
type Marker struct {
	Self     metadata.NodeID
	Latest   func(ctx context.Context) (*metadata.View, error) // Meta.Latest
	Client   *Client
	Markable func(shard uint32) *Markable // returns the local replica of a shard, or nil
	Clock    func() time.Time
}

// Cut creates a restore point. After maxRestorePointAttempts failed attempts, or when ctx ends, the error wraps ErrNoRestorePoint. A
// slot with two owners fails the call at once.
func (m *Marker) Cut(ctx context.Context) (metadata.Cut, error) {
	leaders := map[uint32]metadata.NodeID{}
	pause := minRestorePointBackoff
	for try := 1; ; try++ {
		begun := m.Clock()
		cut, err := m.attempt(ctx, leaders)
		if err == nil || errors.Is(err, errTwoOwners) {
			return cut, err
		}
		if try == maxRestorePointAttempts {
			return metadata.Cut{}, fmt.Errorf("%w in %d attempts: %w", metadata.ErrNoRestorePoint, try, err)
		}
		// The clock supplies jitter, so that two nodes that create restore points concurrently do not keep colliding.
		if pause = backoff.Next(pause, minRestorePointBackoff, maxRestorePointBackoff); m.Clock().Sub(begun) >= maxHoldTime {
			pause = max(pause, backoffAfterHold) // a leader did not answer, and all others held their writes meanwhile
		}
		if cause := backoff.Sleep(ctx, pause/2+time.Duration(m.Clock().UnixNano())%pause); cause != nil {
			return metadata.Cut{}, fmt.Errorf("%w: %w", metadata.ErrNoRestorePoint, errors.Join(cause, err))
		}
	}
}

// attempt makes one attempt to create a restore point. leaders caches each shard's presumed leader across attempts.
func (m *Marker) attempt(ctx context.Context, leaders map[uint32]metadata.NodeID) (cut metadata.Cut, err error) {
	v, err := m.Latest(ctx)
	if err != nil {
		return cut, err
	}
	for _, moving := range v.Metadata.Migrations {
		if moving.State != metadata.MigrationCopying {
			return cut, fmt.Errorf("slots are moving between shards: migration %d is %s", moving.ID, moving.State)
		}
	}
	none := map[uint32]raftfsm.Hold{}
	for _, s := range v.Metadata.Shards {
		if !s.Born {
			return cut, fmt.Errorf("shard %d has not been bootstrapped yet", s.ID)
		}
		none[s.ID] = raftfsm.Hold{}
	}
	holds := none
	if len(none) > 1 {
		if holds, err = m.holdAll(ctx, v, none, leaders); err != nil {
			return cut, err
		}
	}
	cut = metadata.Cut{Time: m.Clock().UnixMilli(), Shards: map[uint32]metadata.Position{}}
	ctx, cancel := context.WithTimeout(ctx, restorePointCommitTimeout)
	defer cancel()
	answers, err := m.broadcastStep(ctx, v, pathRestorePoint, holds, leaders)
	if err != nil {
		return cut, err
	}
	for shard, a := range answers {
		cut.Shards[shard] = a.At
	}
	return cut, answers.checkOwners()
}

// holdAll holds the writes of all shards. If any shard fails, it releases the others and returns an error.
func (m *Marker) holdAll(ctx context.Context, v *metadata.View, shards map[uint32]raftfsm.Hold, leaders map[uint32]metadata.NodeID) (map[uint32]raftfsm.Hold, error) {
	short, cancel := context.WithTimeout(ctx, maxHoldTime)
	defer cancel()
	answers, err := m.broadcastStep(short, v, pathHold, shards, leaders)
	holds := map[uint32]raftfsm.Hold{}
	for shard, a := range answers {
		if a.Error == "" {
			holds[shard] = a.Hold
		}
	}
	if err != nil { // holds that cannot be released expire
		short, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxHoldTime)
		defer cancel()
		_, _ = m.broadcastStep(short, v, pathRelease, holds, maps.Clone(leaders))
	}
	return holds, err
}

// broadcastStep runs a step on the leaders of the shards, on all nodes concurrently. It returns the results received,
// and an error unless every shard succeeded. It updates leaders from the results.
func (m *Marker) broadcastStep(ctx context.Context, v *metadata.View, path string, shards map[uint32]raftfsm.Hold, leaders map[uint32]metadata.NodeID) (restorePointResults, error) {
	steps := map[metadata.NodeID]restorePointRequest{}
	for shard, h := range shards {
		at := leaders[shard]
		if v.Node(at) == nil {
			at = m.guessLeader(v, shard)
		}
		leaders[shard] = at
		if steps[at].Holds == nil {
			steps[at] = restorePointRequest{map[uint32]raftfsm.Hold{}}
		}
		steps[at].Holds[shard] = h
	}
	var running sync.WaitGroup
	nodes := slices.Sorted(maps.Keys(steps))
	answers, errs := make([]restorePointResults, len(nodes)), make([]error, len(nodes))
	for i, id := range nodes {
		running.Go(func() {
			if id == m.Self {
				answers[i] = runLocalStep(ctx, path, steps[id], m.Markable)
				return
			}
			answers[i], errs[i] = restorePointRoute(path).Call(ctx, m.Client, v.Address(id), steps[id])
			if errs[i] == nil && len(answers[i]) != len(steps[id].Holds) {
				errs[i] = fmt.Errorf("node %.8s replied for %d of %d shards", id, len(answers[i]), len(steps[id].Holds))
			}
		})
	}
	running.Wait()
	all := restorePointResults{}
	for i, id := range nodes {
		if errs[i] != nil {
			for shard := range steps[id].Holds {
				delete(leaders, shard) // the leader may have changed
			}
		}
		maps.Copy(all, answers[i])
	}
	for _, shard := range slices.Sorted(maps.Keys(all)) {
		if a := all[shard]; a.Error != "" {
			leaders[shard] = a.Leader
			errs = append(errs, fmt.Errorf("shard %d: %s", shard, a.Error))
		}
	}
	return all, errors.Join(errs...)
}

// guessLeader returns the likeliest leader of a shard, according to the local replica or else the metadata.
func (m *Marker) guessLeader(v *metadata.View, shard uint32) metadata.NodeID {
	if m.Markable != nil {
		if here := m.Markable(shard); here != nil {
			if id := metadata.NodeID(here.Group.Stats().LeaderID); v.Node(id) != nil {
				return id
			}
		}
	}
	if n := v.Leader(v.Shard(shard)); n != nil {
		return n.ID
	}
	return m.Self
}

var errTwoOwners = errors.New("a slot is owned by two shards")

// checkOwners returns an error unless every slot of every database has exactly one owner.
func (all restorePointResults) checkOwners() error {
	var sets []metadata.DatabaseSet
	for _, a := range all {
		for _, s := range a.Others {
			sets = append(sets, s.Databases)
		}
	}
	for _, class := range keyspace.Partition(sets) {
		if err := all.checkOwnersIn(class.First()); err != nil {
			return err
		}
	}
	return nil
}

func (all restorePointResults) checkOwnersIn(db int) error {
	var owners [metadata.Slots]int
	for _, a := range all {
		for _, r := range metadata.OwnedIn(db, a.Owned, a.Others) {
			for slot := int(r.From); slot <= int(r.To) && slot < metadata.Slots; slot++ {
				owners[slot]++
			}
		}
	}
	if slot := slices.IndexFunc(owners[:], func(n int) bool { return n > 1 }); slot >= 0 {
		return fmt.Errorf("%w: slot %d", errTwoOwners, slot)
	}
	if slot := slices.Index(owners[:], 0); slot >= 0 {
		return fmt.Errorf("slot %d is moving between shards", slot)
	}
	return nil
}

// Cut creates a restore point across all shards, without storing it.
func (s *Source) Cut(ctx context.Context) (metadata.Cut, error) {
	m := Marker{Self: s.Self, Latest: s.Meta.Latest, Client: s.Client, Markable: s.Markable, Clock: s.Clock}
	return m.Cut(ctx)
}
