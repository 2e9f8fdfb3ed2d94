package backup

import (
	"context"
	"fmt"
	"path"
	"strings"
)

// ClockError describes log entries whose timestamps differed from the wall clock of the leader that archived them. One of the two
// clocks was wrong, so a restore cannot tell which of the entries precede a time from From to To. Leaders below
// feature level 9 have stored it as an object whose name has all of it:
//
//	<cluster>/clock/<shard>_<first>_<last>_<from>_<to>_<offset>
type ClockError struct {
	Shard       uint32
	First, Last uint64 // indexes
	From, To    int64  // the earliest and the latest time on either clock, in Unix milliseconds
	Offset      int64  // milliseconds by which the shard's clock was ahead
}

const (
	clockErrorsDir   = "clock"
	clockErrorFormat = "%d_%d_%d_%d_%d_%d"
)

func (e *ClockError) name(clusterID string) string {
	return path.Join(clusterID, clockErrorsDir, fmt.Sprintf(clockErrorFormat, e.Shard, e.First, e.Last, e.From, e.To, e.Offset))
}

// listClockErrors returns a cluster's ClockErrors by shard.
func (p *Location) listClockErrors(ctx context.Context, clusterID string) (map[uint32][]ClockError, error) {
	found, dir := map[uint32][]ClockError{}, path.Join(clusterID, clockErrorsDir)+"/"
	err := p.bucket.scan(ctx, dir, "", func(o Object) bool {
		var e ClockError
		if _, err := fmt.Sscanf(strings.TrimPrefix(o.Name, dir), clockErrorFormat, &e.Shard, &e.First, &e.Last, &e.From, &e.To, &e.Offset); err == nil {
			found[e.Shard] = append(found[e.Shard], e)
		}
		return true
	})
	return found, err
}

// pruneClockErrors deletes the ClockErrors and corrections whose entries precede all backups.
func (p *Location) pruneClockErrors(ctx context.Context, clusterID string, backups []*Backup) error {
	all, err := p.listClockErrors(ctx, clusterID)
	if err != nil {
		return err
	}
	need := needsOfAll(backups)
	for shard, list := range all {
		for _, e := range list {
			if e.Last <= need.afterIndex[shard] {
				if err := p.bucket.remove(ctx, e.name(clusterID)); err != nil {
					return err
				}
			}
		}
	}
	return p.pruneCorrections(ctx, clusterID, need)
}
