package backup_test

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
)

// stampedBucket lists the modification times that a function returns.
type stampedBucket struct {
	backup.Bucket
	stored func(name string) time.Time
}

func (b stampedBucket) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		for o, err := range b.Bucket.List(ctx, prefix, after) {
			o.Stored = b.stored(o.Name)
			if !yield(o, err) {
				return
			}
		}
	}
}

// addSuccessor stores a backup of a new cluster, an hour after the last one, and returns the cluster's ID.
func (p *archiveFixture) addSuccessor(predecessor, digit string) string {
	p.source.md.ClusterID = strings.Repeat(digit, 40)
	p.write(60, 1)
	p.takeBackup(1)
	p.must(p.location.PutPredecessor(p.t.Context(), p.cluster(), predecessor))
	return p.cluster()
}

// TestSuccessionSurvivesACopy restores a cluster as a trial while it runs, and again after its end.
func TestSuccessionSurvivesACopy(t *testing.T) {
	for name, c := range map[string]struct {
		isDated, hasLog bool
		clockError      time.Duration // of the first cluster's last claim
		isCopy          bool          // of all objects
		isCopiedLater   bool          // all objects since the first cluster's backup
	}{
		"original":                               {isDated: true},
		"original with a clock that is ahead":    {isDated: true, clockError: 2 * time.Hour},
		"copy":                                   {isDated: true, isCopy: true},
		"incremental copy":                       {isDated: true, isCopiedLater: true},
		"original of an earlier release":         {},
		"copy of an earlier release":             {isCopy: true, hasLog: true},
		"incremental copy of an earlier release": {isCopiedLater: true, hasLog: true},
	} {
		ctx, p := t.Context(), newArchiveFixture(t)
		p.write(1, 1)
		p.takeBackup(1)
		first := p.cluster()
		backedUp := map[string]time.Time{first: p.now}
		trial := p.addSuccessor(first, "1")
		backedUp[trial] = p.now
		ended := p.now.Add(10 * time.Minute)
		successor := p.addSuccessor(first, "2")
		backedUp[successor] = p.now
		claim := backup.Claim{Sequence: 1, Token: "token"}
		if c.isDated {
			claim.Token = backup.DatedToken(ended.Add(c.clockError), claim.Token)
		}
		p.must(p.location.PutClaim(ctx, first, "node", claim))
		if c.hasLog {
			p.must(p.location.PutComplete(ctx, first, backup.RestorePoint{Time: ended.UnixMilli(), Shards: map[uint32]backup.Position{1: {Index: 1, Term: 1}}}))
		}
		location, err := backup.OpenWithoutBackoff(ctx, stampedBucket{p.bucket, func(name string) time.Time {
			cluster, _, _ := strings.Cut(name, "/")
			stored := backedUp[cluster]
			if strings.Contains(name, "/writers/") {
				stored = ended
			}
			if c.isCopy || c.isCopiedLater && stored.After(backedUp[first]) {
				return p.now.Add(day)
			}
			return stored
		}})
		p.must(err)
		s, err := location.Latest(ctx, first, time.Time{})
		if err != nil || !slices.Equal(s.Chain, []string{first, successor}) || !slices.Equal(s.Rivals, []string{trial}) {
			t.Errorf("%s: got %+v, %v; want the successor %s and the rival %s", name, s, err, successor, trial)
		}
		third := p.addSuccessor(first, "3")
		backedUp[third] = p.now
		if s, err := location.Latest(ctx, first, time.Time{}); !errors.Is(err, backup.ErrClusters) {
			t.Errorf("%s, replaced twice: got %+v, %v; want ErrClusters", name, s, err)
		}
	}
}
