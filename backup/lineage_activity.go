package backup

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"
)

// Nodes renew their claims every minute, so the claims show how long a cluster has run. A claim's modification time counts if the
// location is the original, because it does not depend on the node's clock. In a copy, the date in the claim counts. Releases before
// 0.12.0 store none, so the names of their complete restore points count instead.

// outlived reports whether a cluster was still running after the first backup of a successor.
func (p *Location) outlived(ctx context.Context, clusterID string, r, successor *clusterRecord) (bool, error) {
	limit := successor.first.Add(overlapTolerance)
	if r.last.After(limit) {
		return true, nil
	}
	claims, err := p.lastClaims(ctx, clusterID)
	if err != nil || len(claims) == 0 {
		return false, err
	}
	if isRenewed, err := p.isRenewedSinceFork(ctx, claims, successor.id); isRenewed || err != nil {
		return isRenewed, err
	}
	isOriginal, err := p.isOriginal(ctx, r, successor)
	if err != nil {
		return false, err
	}
	needsRestorePoints := false
	for _, o := range claims {
		if isOriginal && !o.Stored.After(limit) {
			continue
		}
		token, err := p.bucket.get(ctx, o.Name, nil)
		if errors.Is(err, ErrNotFound) { // the node has renewed it just now
			return true, nil
		}
		if err != nil {
			return false, err
		}
		date, isDated := parseTokenDate(string(token))
		if isDated && date.After(limit) || !isDated && isOriginal {
			return true, nil
		}
		needsRestorePoints = needsRestorePoints || !isDated
	}
	if !needsRestorePoints {
		return false, nil
	}
	points, err := p.completeTimes(ctx, clusterID, limit.UnixMilli(), maxRestorePointTime, 1)
	return len(points) > 0, err
}

// isRenewedSinceFork reports whether one of a cluster's claims was stored after a successor had begun as its copy. That needs no clock,
// and so no tolerance.
func (p *Location) isRenewedSinceFork(ctx context.Context, claims []Object, successorID string) (bool, error) {
	text, err := p.bucket.get(ctx, path.Join(successorID, forkName), nil)
	if resultOf(err) == objectAbsent {
		return false, nil
	}
	fork := string(text)
	return slices.ContainsFunc(claims, func(o Object) bool { return path.Dir(o.Name) == path.Dir(fork) && o.Name > fork }), err
}

// isOriginal reports whether the backups before and after a cluster's last claims have their original modification times. An
// incremental copy may have received only the earlier backup without a delay.
func (p *Location) isOriginal(ctx context.Context, r, successor *clusterRecord) (bool, error) {
	if ok, err := p.hasOriginalTimes(ctx, r.backups); !ok || err != nil {
		return false, err
	}
	first := slices.IndexFunc(successor.backups, func(b *Backup) bool { return b.Manifest != nil })
	return p.hasOriginalTimes(ctx, successor.backups[:first+1])
}

// lastClaims lists the newest claim of each node. The others remain where nodes may not delete.
func (p *Location) lastClaims(ctx context.Context, clusterID string) ([]Object, error) {
	claims, err := p.bucket.listObjects(ctx, claimDir(clusterID, ""), "")
	byNode := map[string]Object{}
	for _, o := range claims {
		byNode[path.Dir(o.Name)] = o
	}
	return slices.Collect(maps.Values(byNode)), err
}

// hasOriginalTimes reports whether the modification times of the last backup with a manifest agree with the dates in that.
func (p *Location) hasOriginalTimes(ctx context.Context, backups []*Backup) (bool, error) {
	for _, b := range slices.Backward(backups) {
		if resultOf(b.Fault) == objectUnreadable {
			return false, b.Fault
		}
		if m := b.Manifest; m != nil {
			objects, err := p.bucket.listObjects(ctx, m.dir()+"/", "")
			from, to := m.Time().Add(-overlapTolerance), time.UnixMilli(m.Ended).Add(overlapTolerance)
			return !slices.ContainsFunc(objects, func(o Object) bool { return o.Stored.Before(from) || o.Stored.After(to) }), err
		}
	}
	return false, nil
}
