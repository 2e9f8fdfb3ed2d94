package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// The log and the complete restore points grow by thousands of objects a day, so listings cover only the range that is
// needed. Names sort by index or by time.

// scan visits the objects that begin with prefix and come after a name, until visit returns false. A failed listing resumes after the last
// visited object. That requires an order, so prefix must select objects of one directory unless visit stops at the first object.
func (s retryingBucket) scan(ctx context.Context, prefix, after string, visit func(Object) bool) error {
	err := s.withRetries(ctx, func() error {
		for o, err := range s.List(ctx, prefix, after) {
			if err != nil {
				return err
			}
			after = o.Name
			if !visit(o) {
				break
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%s cannot be listed: %w", s.Describe(), err)
	}
	return nil
}

// directories returns the subdirectories of parent whose names begin with prefix. parent is empty or ends with a slash. Each subdirectory costs one
// request, however many objects it has.
func (s retryingBucket) directories(ctx context.Context, parent, prefix string) (names []string, err error) {
	for after := ""; ; {
		found := ""
		err := s.scan(ctx, parent+prefix, after, func(o Object) bool {
			if name, _, nested := strings.Cut(o.Name[len(parent):], "/"); nested {
				found = name
			}
			return found == ""
		})
		if err != nil || found == "" {
			return names, err
		}
		names = append(names, found)
		after = parent + found + "0" // '0' follows '/'
	}
}

// listClusters returns the IDs of the clusters that have objects here and whose IDs begin with prefix.
func (p *Location) listClusters(ctx context.Context, prefix string) ([]string, error) {
	names, err := p.bucket.directories(ctx, "", prefix)
	return slices.DeleteFunc(names, func(name string) bool { return !clusterIDPattern.MatchString(name) }), err
}

// HasCluster reports whether any object of a cluster is stored here.
func (p *Location) HasCluster(ctx context.Context, clusterID string) (found bool, err error) {
	err = p.bucket.scan(ctx, clusterID+"/", "", func(Object) bool {
		found = true
		return false
	})
	return found, err
}

// backupObjects returns the objects of all backups of the clusters whose IDs begin with prefix.
func (p *Location) backupObjects(ctx context.Context, prefix string) (all []Object, err error) {
	ids := []string{prefix}
	if !clusterIDPattern.MatchString(prefix) {
		if ids, err = p.listClusters(ctx, prefix); err != nil {
			return nil, err
		}
	}
	for _, id := range ids {
		objects, err := p.bucket.listObjects(ctx, backupDir(id, "")+"/", "")
		if err != nil {
			return nil, fmt.Errorf("%s cannot be listed: %w", p.bucket.Describe(), err)
		}
		all = append(all, objects...)
	}
	return all, nil
}

// scanLog visits the chunks of a shard's log that begin at an index or later, in the order of their first entries.
func (p *Location) scanLog(ctx context.Context, clusterID string, shard uint32, first uint64, visit func(LogChunk) bool) error {
	dir := archiveDir(clusterID, shard) + "/"
	return p.bucket.scan(ctx, dir, fmt.Sprintf("%s%020d", dir, first), func(o Object) bool {
		s, ok := parseChunkName(clusterID, shard, o.Name[len(dir):])
		s.Size, s.postdated = o.Size, isPostdated(s.Clock, o)
		s.isCold = o.isCold()
		return !ok || visit(s)
	})
}

// logRange lists the chunks that begin at index first or later. The listing ends with the first chunk that isLast
// accepts and the chunks that overlap it. A nil isLast lists to the end.
func (p *Location) logRange(ctx context.Context, clusterID string, shard uint32, first uint64, isLast func(*LogChunk) bool) (log []LogChunk, err error) {
	var lastIndex uint64
	err = p.scanLog(ctx, clusterID, shard, first, func(s LogChunk) bool {
		if lastIndex > 0 && s.First > lastIndex {
			return false
		}
		if lastIndex == 0 && isLast != nil && isLast(&s) {
			lastIndex = s.Last
		}
		log = append(log, s)
		return true
	})
	return log, err
}

const (
	// overlapChunks is how many chunks are listed that begin at or before a wanted entry. The first chunk of a new leader can begin before the
	// chunks that the old leader had in flight.
	overlapChunks = 4
	// The search for those chunks starts minLookback entries before the wanted one, and widens by lookbackFactor.
	minLookback    = 256
	lookbackFactor = 4
)

// logAround is logRange for the chunks that hold the entry at index and later ones, with a few earlier chunks.
func (p *Location) logAround(ctx context.Context, clusterID string, shard uint32, index uint64, isLast func(*LogChunk) bool) ([]LogChunk, error) {
	lookback := uint64(minLookback)
	from := index - min(index, lookback)
	log, err := p.logRange(ctx, clusterID, shard, from, isLast)
	for err == nil && from > 0 && overlapStart(log, index) == 0 {
		lookback *= lookbackFactor
		listedFrom := from
		from = index - min(index, lookback)
		var earlier []LogChunk
		err = p.scanLog(ctx, clusterID, shard, from, func(s LogChunk) bool {
			if s.First < listedFrom {
				earlier = append(earlier, s)
			}
			return s.First < listedFrom
		})
		log = append(earlier, log...)
	}
	return log, err
}

// overlapStart returns the index from which a listing has overlapChunks chunks that begin at or before an entry, or 0 if log has fewer.
func overlapStart(log []LogChunk, index uint64) uint64 {
	count := 0
	for _, s := range slices.Backward(log) {
		if s.First <= index && s.Piece < 2 {
			count++
		}
		if count == overlapChunks {
			return s.First
		}
	}
	return 0
}

// LogSince lists the chunks of a shard's log that hold the entry at index or later ones, and a few earlier chunks if there are any.
func (p *Location) LogSince(ctx context.Context, clusterID string, shard uint32, index uint64) ([]LogChunk, error) {
	return p.logAround(ctx, clusterID, shard, index, nil)
}

// commonPrefix returns the longest prefix of both strings.
func commonPrefix(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}
