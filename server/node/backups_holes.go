package node

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/config"
)

// The log at backup-to gets a hole if the place is away for longer than the nodes keep theirs, or if another node comes to lead a
// shard meanwhile. Entries after the hole are useless until there is a later backup, so one is taken at once.
//
// The leaders of the shards know of holes that they have met, and are asked again and again. Those that an earlier leader has met are
// seen in the names of what is there, when a node begins to lead the meta group.

const (
	backupHoles = 15 * time.Second // between two questions for holes
	backupHeal  = time.Hour        // between two backups because of them: a place that is too slow makes one hole after the other
)

// logNeeds says from where on the logs at backup-to are whole, and whether the newest backup is later.
type logNeeds struct {
	needs  map[uint32]uint64 // by shard: a restore to the newest state has to begin at this entry or a later one
	bases  map[uint32]uint64 // by shard: the entry at which the newest whole backup has its state
	asked  time.Time
	healed time.Time

	backups int // taken in this leadership
}

// look says whether the leaders of the shards are to be asked now.
func (l *logNeeds) look(v *config.Backup, now time.Time) bool {
	if !keepsLogs(v) || v.Interval == 0 || now.Sub(l.asked) < backupHoles {
		return false
	}
	l.asked = now
	return true
}

// add notes what somebody has found.
func (l *logNeeds) add(needs map[uint32]uint64) {
	if l.needs == nil {
		l.needs = map[uint32]uint64{}
	}
	for shard, from := range needs {
		l.needs[shard] = max(l.needs[shard], from)
	}
}

// begin notes what the newest whole backup has.
func (l *logNeeds) begin(m *backup.Manifest) {
	l.bases = map[uint32]uint64{}
	for _, s := range m.Shards {
		l.bases[s.ID] = s.Index
	}
}

// heal notes that a backup was taken. Holes that it does not cover are found again.
func (l *logNeeds) heal(m *backup.Manifest, now time.Time) {
	if l.isBroken() {
		l.healed = now
	}
	l.needs = nil
	l.backups++
	l.begin(m)
}

func (l *logNeeds) isBroken() bool {
	for shard, from := range l.needs {
		if from > l.bases[shard] {
			return true
		}
	}
	return false
}

// areToHeal says whether a backup is to be taken because of a hole.
func (l *logNeeds) areToHeal(now time.Time) bool {
	return l.isBroken() && (l.healed.IsZero() || now.Sub(l.healed) >= backupHeal)
}

// askNeeds asks the leaders of all shards for holes, in the leadership that began at a time, and after so many backups. The answer
// counts only if there was no other backup meanwhile, which may be later than the holes.
func (b *backups) askNeeds(ctx context.Context, since time.Time, backups int) {
	ctx, cancel := context.WithTimeout(ctx, backupHoles)
	defer cancel()
	needs := b.needs(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.backupState
	if s.to == "" || !s.since.Equal(since) || s.holes.backups != backups {
		return
	}
	before := s.holes.isBroken()
	s.holes.add(needs)
	if s.hasListed && !before && s.holes.isBroken() {
		b.log.Info("the log at backup-to has a hole: the next backup does not wait for its time", "to", s.to)
		b.wakeUp()
	}
}

// find lists the cluster's backups. The first time it looks at the log, too.
func (b *backups) find(ctx context.Context, v *config.Backup, place *backup.Place) ([]*backup.Backup, map[uint32]uint64, error) {
	b.mu.Lock()
	looked := b.mu.hasListed
	b.mu.Unlock()
	if looked || !keepsLogs(v) {
		list, err := place.List(ctx, b.cluster())
		return list, nil, err
	}
	h, err := place.Catalog(ctx, b.cluster(), "")
	if err == nil {
		err = h.ListSince(ctx, b.clock())
	}
	switch {
	case errors.Is(err, backup.ErrNoBackup):
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	}
	return h.Backups, h.Needs(), nil
}

// logNeeds asks the nodes that lead shards from where on the logs at backup-to are whole.
func (m *Member) logNeeds(ctx context.Context) map[uint32]uint64 {
	needs := map[uint32]uint64{}
	for shard, l := range m.archivedLogs(ctx) {
		needs[shard] = l.Needs
	}
	return needs
}

// archivedLogs asks the nodes that lead shards how far the logs at backup-to are. Of two nodes that both think they lead a shard, the greater
// numbers count.
func (m *Member) archivedLogs(ctx context.Context) map[uint32]cluster.ArchivedLog {
	logs := map[uint32]cluster.ArchivedLog{}
	add := func(list []cluster.ArchivedLog) {
		for _, l := range list {
			before := logs[l.Shard]
			l.Needs, l.Index, l.Behind = max(l.Needs, before.Needs), max(l.Index, before.Index), max(l.Behind, before.Behind)
			logs[l.Shard] = l
		}
	}
	add(keptBackups{m}.Logs())
	v := m.View()
	if v == nil {
		return logs
	}
	for _, s := range m.otherStatuses(ctx, v) {
		add(s.Logs)
	}
	return logs
}
