package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
)

// Diff lists the writes in a cluster's stored log after a point in time. A standby that was promoted at that time lacks
// them.
type Diff struct {
	Changes []Change // oldest first
	Gaps    []Gap    // Changes may be incomplete unless this is empty
	Ends    []LogEnd // by shard; later writes are unknown
}

// LogEnd is the last stored entry of a shard's log.
type LogEnd struct {
	Shard uint32
	Index uint64
	Clock int64 // Unix milliseconds
}

// Change is the last write to a key. The log does not record replies, so a write is listed even if it changed nothing,
// such as a failed SET NX.
type Change struct {
	Changed
	Clock   int64  // Unix milliseconds
	Command string // the name under which clients know the command
}

// Changed identifies the data that a write affects.
type Changed struct {
	Scope Scope
	DB    int
	Key   string // the key for OneKey, and the name of the index for Index
}

// Scope is the extent of the data that a write may have changed.
type Scope int

// The scopes of writes.
const (
	OneKey      Scope = iota
	AllKeys           // FLUSHALL, FLUSHDB, SWAPDB
	UnnamedKeys       // a script without keys among its arguments
	Functions         // FUNCTION LOAD and the like
	Index             // the definition of one search index
)

// maxChanges limits the memory that a Diff uses.
const maxChanges = 1_000_000

// ErrManyChanges means that a Diff would have more than a million changes.
var ErrManyChanges = errors.New("more than a million keys differ: select some of them with --match")

// Diff returns the writes in the stored log after the given time. If a complete restore point or a backup's restore
// point has exactly that time, its positions determine which entries are later; otherwise their timestamps do. An ambiguous
// time means its first choice, so that no write is left out. match is a glob pattern for keys, or nil for all keys.
func (h *History) Diff(ctx context.Context, after time.Time, match []byte) (*Diff, error) {
	point, err := h.location.Complete(ctx, h.Cluster, after, after)
	if err != nil {
		return nil, err
	}
	if point == nil {
		point = h.restorePointOfBackup(after)
	}
	var from map[uint32]Position
	var at instant
	if point != nil {
		from = point.Shards
	} else if from, at, err = h.startOfDiff(ctx, after); err != nil {
		return nil, err
	}
	branches, err := h.location.listBranches(ctx, h.Cluster)
	if err != nil {
		return nil, err
	}
	logs, err := h.location.allLogs(ctx, h.Cluster, from, branches)
	if err != nil {
		return nil, err
	}
	d := differ{match: match, changes: map[Changed]Change{}}
	var ends []LogEnd
	for _, shard := range slices.Sorted(maps.Keys(logs)) {
		c := planChain(shardObjects{log: logs[shard], branches: branches[shard]})
		if point != nil && c.abandons(from[shard]) {
			return nil, fmt.Errorf("shard %d at %s: %w; specify a time before the last write that the source has kept", shard, Moment(point.Time), ErrBranch)
		}
		runs := c.runs
		if n := len(runs); n > 0 {
			ends = append(ends, LogEnd{shard, runs[n-1].last.Index, runs[n-1].endClock})
		}
		if point == nil {
			d.since = h.timeline.cutAt(shard, at)
		}
		if err := d.addShard(ctx, h.location, shard, runs, point); err != nil {
			return nil, fmt.Errorf("shard %d: %w", shard, err)
		}
	}
	changes := slices.SortedFunc(maps.Values(d.changes), func(a, b Change) int {
		return cmp.Or(cmp.Compare(a.Clock, b.Clock), cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Scope, b.Scope))
	})
	return &Diff{Changes: changes, Gaps: d.gaps, Ends: ends}, nil
}

// startOfDiff resolves a date, and returns the positions of the newest backup before it, if there is one.
func (h *History) startOfDiff(ctx context.Context, after time.Time) (from map[uint32]Position, at instant, err error) {
	q, err := h.lookUp(ctx, Target{At: after, Choice: 1})
	if err != nil {
		return nil, at, err
	}
	if b := h.newestBackup(func(s *Shard) bool { return !h.timeline.cutAt(s.ID, *q.at).isBefore(s.Index, s.Clock) }); b != nil {
		from = b.Manifest.snapshots().Shards
	}
	return from, *q.at, nil
}

// restorePointOfBackup returns the restore point of the backup whose Manifest.Marked equals at, or nil. A standby is at such a
// point until it reaches its first complete restore point.
func (h *History) restorePointOfBackup(at time.Time) *RestorePoint {
	for _, b := range h.Backups {
		if b.isReadable() && b.Manifest.Marked == at.UnixMilli() {
			return &RestorePoint{Time: b.Manifest.Marked, Shards: b.Manifest.markers()}
		}
	}
	return nil
}

// allLogs lists each shard's log chunks from the given position on, including shards created after the last backup.
func (p *Location) allLogs(ctx context.Context, clusterID string, from map[uint32]Position, branches map[uint32][]Branch) (map[uint32][]LogChunk, error) {
	shards, err := p.loggedShards(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	logs := map[uint32][]LogChunk{}
	for _, shard := range shards {
		if logs[shard], err = p.LogSince(ctx, clusterID, shard, lastSurviving(from[shard], branches[shard])); err != nil {
			return nil, err
		}
	}
	return logs, nil
}

// differ accumulates the changes and gaps of a Diff.
type differ struct {
	match   []byte // glob pattern; nil matches all keys
	since   Cut    // of the current shard; if it has a time, the entries that it includes are ignored
	changes map[Changed]Change
	gaps    []Gap
}

// addShard records the changes and gaps in a shard's log after mark, or after d.since if mark is nil.
func (d *differ) addShard(ctx context.Context, p *Location, shard uint32, runs []run, point *RestorePoint) error {
	read, known := uint64(0), point != nil // entries up to index read are already handled
	if known {
		if read = point.Shards[shard].Index; read == 0 && shard < slices.Max(append(slices.Collect(maps.Keys(point.Shards)), 0)) {
			return nil // the shard was removed before the restore point
		}
	}
	for _, r := range runs {
		if r.last.Index <= read || !d.isLater(r.last.Index, r.endClock) {
			read, known = max(read, r.last.Index), true
			continue
		}
		// Before the first run, entries are missing only if the run begins after d.since.
		if r.first.Index > read && (known || d.isLater(r.log[0].Last, r.log[0].Clock)) {
			d.gaps = append(d.gaps, Gap{shard, read + 1, r.first.Index})
		}
		log := r.log[slices.IndexFunc(r.log, func(s LogChunk) bool { return d.isLater(s.Last, s.Clock) }):]
		read = max(read, log[0].First-1)
		for e, err := range p.Entries(ctx, log, read, 0) {
			if err == nil && e.Index <= r.last.Index {
				err = d.addEntry(e)
			}
			if err != nil {
				return err
			}
		}
		read, known = r.last.Index, true
	}
	return nil
}

// isLater reports whether the entry with an index and a date is after d.since.
func (d *differ) isLater(index uint64, date int64) bool {
	return d.since.Until == 0 || d.since.isBefore(index, date)
}

// addEntry records the changes made by the commands of one entry, including those inside transactions.
func (d *differ) addEntry(e Entry) error {
	if e.Data == nil {
		return nil
	}
	h, rest, err := engine.DecodeHeader(e.Data)
	for err == nil && len(rest) > 0 && d.isLater(e.Index, h.Clock) {
		var db int
		var args [][]byte
		if db, args, rest, err = engine.NextCommand(rest, nil); err != nil {
			break
		}
		command.Unrename(args)
		switch desc := command.Lookup(args[0]); {
		case desc == nil:
			return fmt.Errorf("the log has the unknown command %.50q: use the release of the cluster, or a later one", args[0])
		case desc == command.Exec() && desc.ArityOK(len(args)):
			err = command.EachNested(args, func(c command.Nested) error {
				d.addCommand(h.Clock, c.Descriptor, c.DB, c.Args)
				return nil
			})
		default:
			d.addCommand(h.Clock, desc.Resolve(args), db, args)
		}
	}
	if err == nil && len(d.changes) > maxChanges {
		err = ErrManyChanges
	}
	return err
}

// housekeepingCommands appear in the log without a client's request. A standby expires and evicts keys on its own, and
// has its own slot map.
var housekeepingCommands = []string{"LARDER.EXPIRE", "LARDER.EVICT", "LARDER.SLOTS", "LARDER.IMPORT", "LARDER.META", "LARDER.SETDATABASES", "LARDER.CONFIRM", "LARDER.MEND", "LARDER.DRAINSTART", "LARDER.KEEPTEXTS", command.ResetClock}

// indexCommands has the client's command for each logged change of an index or alias.
var indexCommands = map[string]string{
	command.CreateIndex: "FT.CREATE", command.DropIndex: "FT.DROPINDEX", command.AlterIndex: "FT.ALTER",
	command.SetAlias: "FT.ALIASUPDATE", command.DropAlias: "FT.ALIASDEL",
}

// addCommand records the keys or the scope that a write command affects. It ignores reads and housekeeping.
func (d *differ) addCommand(clock int64, desc *command.Command, db int, args [][]byte) {
	if desc == nil || desc.Flags&command.Write == 0 || slices.Contains(housekeepingCommands, desc.Name) {
		return
	}
	name := strings.TrimPrefix(strings.TrimPrefix(desc.Name, "LARDER."), "LIMITED.")
	if desc.Fills && desc.Internal() {
		name = "CACHE." + name
	} else if container := command.Lookup(args[0]); container != desc && len(container.Sub) > 0 {
		name = container.Name + " " + name
	}
	add := func(c Changed) { d.changes[c] = Change{c, clock, name} }
	at, _ := desc.KeyPositions(args, nil) // a command whose keys cannot be found has failed
	switch {
	case len(at) > 0:
	case desc.Flags&command.RunsScript != 0:
		add(Changed{Scope: UnnamedKeys, DB: db})
	case indexCommands[desc.Name] != "" && desc.ArityOK(len(args)):
		name = indexCommands[desc.Name]
		add(Changed{Scope: Index, Key: string(args[1])})
	case desc.Flags&command.Libraries != 0:
		add(Changed{Scope: Functions})
	case desc.Flags&command.TouchesAll != 0:
		add(Changed{Scope: AllKeys, DB: db})
	}
	for _, i := range at {
		if d.match == nil || value.Glob(d.match, args[i]) {
			add(Changed{DB: db, Key: string(args[i])})
		}
	}
}
