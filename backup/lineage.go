package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// A restore or a recovery creates a cluster with a new ID, which usually backs up to the same location. It stores the
// ID of the cluster that it came from there:
//
//	<cluster>/predecessor    40 hexadecimal digits
//	<cluster>/origin.json    a cluster.Origin, if the shards have left the predecessor's logs before their ends
//	<cluster>/fork           the name of the predecessor's newest claim, if the cluster began as a copy of its data directory
//
// A successor replaces its predecessor if it has a complete backup, and the predecessor had stopped by then. Otherwise
// the two ran side by side, as after a trial restore, and only an operator knows which one matters.

const (
	predecessorName = "predecessor"
	originName      = "origin.json"
	forkName        = "fork"
)

// overlapTolerance is how long a predecessor may seem to have outlived its successor's first backup, because of clock skew.
const overlapTolerance = 2 * time.Minute

// PutPredecessor records from which cluster a cluster was created.
func (p *Location) PutPredecessor(ctx context.Context, clusterID, predecessorID string) error {
	return p.bucket.put(ctx, path.Join(clusterID, predecessorName), []byte(predecessorID))
}

// PutOrigin is PutPredecessor with the positions at which the shards have left the predecessor's logs.
func (p *Location) PutOrigin(ctx context.Context, clusterID string, o metadata.Origin) error {
	if o.Shards != nil {
		text, err := json.Marshal(o)
		if err == nil {
			err = p.bucket.put(ctx, path.Join(clusterID, originName), text)
		}
		if err != nil {
			return err
		}
	}
	return p.PutPredecessor(ctx, clusterID, o.Cluster)
}

// PutFork records the predecessor's NewestClaim, as a copy of its data directory first saw it after it became a cluster of its own.
func (p *Location) PutFork(ctx context.Context, clusterID, claim string) error {
	return p.bucket.put(ctx, path.Join(clusterID, forkName), []byte(claim))
}

// readOrigin returns what PutOrigin has recorded, or the zero value.
func (p *Location) readOrigin(ctx context.Context, clusterID string) (o metadata.Origin, err error) {
	name := path.Join(clusterID, originName)
	_, err = p.bucket.get(ctx, name, func(text []byte) error {
		if err := json.Unmarshal(text, &o); err != nil || !clusterIDPattern.MatchString(o.Cluster) {
			return fmt.Errorf("%w: %s does not name a cluster", ErrDamaged, name)
		}
		return nil
	})
	if resultOf(err) == objectAbsent {
		o.Cluster, err = p.readPredecessor(ctx, clusterID)
	}
	return o, err
}

// clusterRecord summarizes one cluster's objects at a location.
type clusterRecord struct {
	id          string
	predecessor string    // "" if none is recorded
	first, last time.Time // of its complete backups; zero if it has none
	backups     []*Backup
}

// lineage holds the records of all clusters at a location, by ID.
type lineage map[string]*clusterRecord

// readPredecessor returns the ID of a cluster's predecessor, or "" if none is recorded.
func (p *Location) readPredecessor(ctx context.Context, clusterID string) (string, error) {
	name := path.Join(clusterID, predecessorName)
	text, err := p.bucket.get(ctx, name, func(text []byte) error {
		if !clusterIDPattern.Match(bytes.TrimSpace(text)) {
			return fmt.Errorf("%w: %s must contain the ID of the cluster from which that one was restored", ErrDamaged, name)
		}
		return nil
	})
	if resultOf(err) == objectAbsent {
		return "", nil
	}
	return string(bytes.TrimSpace(text)), err
}

func (p *Location) loadLineage(ctx context.Context) (lineage, error) {
	ids, err := p.listClusters(ctx, "")
	if err != nil {
		return nil, err
	}
	l := lineage{}
	for _, id := range ids {
		predecessor, err := p.readPredecessor(ctx, id)
		if err != nil {
			return nil, err
		}
		backups, err := p.List(ctx, id)
		if err != nil {
			return nil, err
		}
		r := &clusterRecord{id: id, predecessor: predecessor, backups: backups}
		for _, b := range backups {
			// A damaged backup counts: to fail on it is better than to restore the predecessor's older data.
			if errors.Is(b.Fault, ErrUnfinished) {
				continue
			}
			if r.last = b.startTime(); r.first.IsZero() {
				r.first = r.last
			}
		}
		l[id] = r
	}
	return l, nil
}

// ancestor returns the nearest predecessor of a cluster that has backups, or "".
func (l lineage) ancestor(id string) string {
	for range len(l) { // damaged records may form a cycle
		if id = l[id].predecessor; l[id] == nil {
			break
		}
		if !l[id].first.IsZero() {
			return id
		}
	}
	return ""
}

// withBackups returns the sorted IDs of the clusters that have backups and satisfy the condition.
func (l lineage) withBackups(condition func(id string) bool) (ids []string) {
	for id, r := range l {
		if !r.first.IsZero() && condition(id) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Succession is the result of Location.Latest.
type Succession struct {
	// Chain lists the cluster that was selected and the successors that replaced it, in order. It is empty if no single
	// cluster was selected.
	Chain []string
	// Rivals are successors of clusters in Chain that ran beside their predecessors.
	Rivals []string
}

// Latest follows the successors of the cluster whose ID begins with prefix or, without a prefix, of the only cluster that has no
// predecessor here. If at is not zero, it ignores successors that have no backup from before that time. The error wraps
// ErrClusters if several clusters have replaced the same one.
func (p *Location) Latest(ctx context.Context, prefix string, at time.Time) (s Succession, err error) {
	l, err := p.loadLineage(ctx)
	if err != nil {
		return s, err
	}
	next := l.withBackups(func(id string) bool { return strings.HasPrefix(id, prefix) && (prefix != "" || l.ancestor(id) == "") })
	for len(next) == 1 {
		current := next[0]
		s.Chain = append(s.Chain, current)
		successors := l.withBackups(func(id string) bool {
			return l.ancestor(id) == current && !slices.Contains(s.Chain, id) && (at.IsZero() || !l[id].first.After(at))
		})
		next = nil
		for _, id := range successors {
			isRival, err := p.outlived(ctx, current, l[current], l[id])
			switch {
			case err != nil:
				return s, fmt.Errorf("cannot tell whether cluster %.8s has replaced cluster %.8s (if so, use LOCATION#%.8[1]s): %[3]w", id, current, err)
			case isRival:
				s.Rivals = append(s.Rivals, id)
			default:
				next = append(next, id)
			}
		}
		if len(next) > 1 {
			return s, fmt.Errorf("%s %w that have replaced cluster %.8s: choose one with LOCATION#ID: %s",
				p.bucket.Describe(), ErrClusters, current, strings.Join(next, ", "))
		}
	}
	return s, nil
}
