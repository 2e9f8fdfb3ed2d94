package backup

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
)

// The first chunk of a term names the entry that the term continues from, but a listing that starts at an abandoned backup does not
// reach back to that chunk. Before the archiver stores a chunk that may abandon entries, it therefore stores an object whose name
// describes the branch:
//
//	<cluster>/branches/<shard>_<term>_<parent's index>_<parent's term>

const (
	branchesDir  = "branches"
	branchFormat = "%d_%d_%d_%d"
)

// Branch states that the entry after Parent has Term. The entries of lower terms that do not lead to Parent are abandoned.
type Branch struct {
	Term   uint64
	Parent Position
}

// branchAt returns the Branch that an entry implies. Its predecessor may have any term up to its own.
func branchAt(at Position) Branch {
	return Branch{Term: at.Term, Parent: Position{Index: at.Index - 1, Term: at.Term}}
}

// abandons reports whether the branch continues without an entry.
func (b Branch) abandons(at Position) bool { return trunk{b}.abandons(at) }

// NeedsRecord reports whether PutBranch must precede the chunk that starts the branch. stored is the newest archived entry. A recovery
// may also abandon a backup that is ahead of the archived log.
func (b Branch) NeedsRecord(stored Position) bool {
	return b.abandons(stored) || metadata.WasRecoveredBetween(b.Parent.Term, b.Term) && b.Parent.Index > 0
}

func (b Branch) name(clusterID string, shard uint32) string {
	return path.Join(clusterID, branchesDir, fmt.Sprintf(branchFormat, shard, b.Term, b.Parent.Index, b.Parent.Term))
}

// PutBranch records a branch of a shard's log.
func (p *Location) PutBranch(ctx context.Context, clusterID string, shard uint32, b Branch) error {
	return p.bucket.put(ctx, b.name(clusterID, shard), []byte{'\n'})
}

// listBranches returns a cluster's recorded branches by shard.
func (p *Location) listBranches(ctx context.Context, clusterID string) (map[uint32][]Branch, error) {
	found, dir := map[uint32][]Branch{}, path.Join(clusterID, branchesDir)+"/"
	err := p.bucket.scan(ctx, dir, "", func(o Object) bool {
		var shard uint32
		var b Branch
		if _, err := fmt.Sscanf(strings.TrimPrefix(o.Name, dir), branchFormat, &shard, &b.Term, &b.Parent.Index, &b.Parent.Term); err == nil {
			found[shard] = append(found[shard], b)
		}
		return true
	})
	return found, err
}

// lastSurviving returns the index from which a listing shows how the trunk continues from an entry, or without it.
func lastSurviving(at Position, branches []Branch) uint64 {
	index := at.Index
	for _, b := range branches {
		if b.abandons(at) {
			index = min(index, b.Parent.Index)
		}
	}
	return index
}

// isAbandonedBy reports whether recorded branches show that a restore point is abandoned.
func isAbandonedBy(branches map[uint32][]Branch, m *RestorePoint) bool {
	for shard, list := range branches {
		if planChain(shardObjects{branches: list}).abandons(m.Shards[shard]) {
			return true
		}
	}
	return false
}

// pruneBranches deletes the branches that precede all backups.
func (p *Location) pruneBranches(ctx context.Context, clusterID string, backups []*Backup) error {
	all, err := p.listBranches(ctx, clusterID)
	need := needsOfAll(backups)
	for shard, list := range all {
		for _, b := range list {
			if err == nil && b.Term <= need.minTerm[shard] {
				err = p.bucket.remove(ctx, b.name(clusterID, shard))
			}
		}
	}
	return err
}
