package backup

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"
)

// Nodes renew their claims every minute, so the claims show how long a cluster has run. Releases before 0.12.0 store no date in them.
// Their modification times then count, unless a copy has renewed those. In a copy, the names of the complete restore points count.

// wasActiveAfter reports whether a cluster was still running after a time.
func (p *Place) wasActiveAfter(ctx context.Context, clusterID string, r *clusterRecord, limit time.Time) (bool, error) {
	if r.last.After(limit) {
		return true, nil
	}
	claims, err := p.lastClaims(ctx, clusterID)
	if err != nil {
		return false, err
	}
	var undated []Object
	for _, o := range claims {
		token, err := p.bucket.get(ctx, o.Name, nil)
		if errors.Is(err, ErrNotFound) { // the node has renewed it just now
			return true, nil
		}
		if err != nil {
			return false, err
		}
		date, isDated := parseTokenDate(string(token))
		if !isDated {
			undated = append(undated, o)
		} else if date.After(limit) {
			return true, nil
		}
	}
	if len(undated) == 0 {
		return false, nil
	}
	isOriginal, err := p.hasOriginalTimes(ctx, r.backups)
	if err != nil {
		return false, err
	}
	if !isOriginal {
		points, err := p.completeTimes(ctx, clusterID, limit.UnixMilli(), maxMarkTime, 1)
		return len(points) > 0, err
	}
	return slices.ContainsFunc(undated, func(o Object) bool { return o.Stored.After(limit) }), nil
}

// lastClaims lists the newest claim of each node. The others remain where nodes may not delete.
func (p *Place) lastClaims(ctx context.Context, clusterID string) ([]Object, error) {
	claims, err := p.bucket.listObjects(ctx, claimDir(clusterID, ""), "")
	byNode := map[string]Object{}
	for _, o := range claims {
		byNode[path.Dir(o.Name)] = o
	}
	return slices.Collect(maps.Values(byNode)), err
}

// hasOriginalTimes reports whether the modification times of the last backup with a manifest agree with the dates in that.
func (p *Place) hasOriginalTimes(ctx context.Context, backups []*Backup) (bool, error) {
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
