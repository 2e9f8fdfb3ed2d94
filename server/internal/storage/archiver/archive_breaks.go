package archiver

import (
	"cmp"
	"context"

	"github.com/larder-db/larder/backup"
)

// A chunk does not always continue the archived log. A recovery or a power failure abandons archived entries, and a truncated log
// leaves a gap. The archiver records either before it stores the chunk (backup/branch.go, backup/gaps.go).

// storedLog summarizes the chunks that a leader has listed or uploaded.
type storedLog struct {
	newest backup.Position // the entry with the highest term and index
	// beforeGap is the last stored index before the entries that the next chunk skips, if isSkipping is set.
	beforeGap  uint64
	isSkipping bool
}

// storedLogOf summarizes a listing. firstLocal is the first index in the replica's log.
func storedLogOf(list []backup.LogChunk, firstLocal uint64) (stored storedLog) {
	for _, s := range list {
		if cmp.Or(cmp.Compare(s.Term, stored.newest.Term), cmp.Compare(s.Last, stored.newest.Index)) > 0 {
			stored.newest = backup.Position{Index: s.Last, Term: s.Term}
		}
	}
	if stored.newest.Index < firstLocal {
		stored.beforeGap = stored.newest.Index
	}
	return stored
}

// recordBreaks stores the records that must precede a chunk, given the state before it and its first entry.
func (a *Archive) recordBreaks(ctx context.Context, location *backup.Location, s *archiveState, first backup.Entry) error {
	if gap := (backup.Gap{Shard: a.shard, From: s.stored.beforeGap + 1, To: s.last.index}); s.stored.isSkipping && gap.From <= gap.To {
		if err := location.PutGap(ctx, a.cluster, gap); err != nil {
			return err
		}
	}
	branch := backup.Branch{Term: first.Term, Parent: backup.Position{Index: s.last.index, Term: s.last.term}}
	if branch.NeedsRecord(s.stored.newest) {
		return location.PutBranch(ctx, a.cluster, a.shard, branch)
	}
	return nil
}
