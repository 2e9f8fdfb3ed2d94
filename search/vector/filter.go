package vector

// Estimated costs in microseconds, for the choice between the two ways to search with a filter.
const (
	distanceCost        = 5 // a call of Request.Distance
	locationCost        = 3
	cachedPartitionCost = 0.5 // of which the filter rejects most rows
	diskPartitionCost   = 15
)

// prefersAllowList reports whether it is cheaper to compute the exact distance of every allowed ID than to scan partitions.
func (s *search) prefersAllowList() bool {
	if s.Allow == nil {
		return false
	}
	x, allowed := s.index, float64(s.Allow.GetCardinality())
	partitions, results := float64(x.partitions), min(allowed, float64(s.K))
	if !s.Exact {
		// An approximate search scans about the same number of allowed rows, however selective the filter is.
		partitions *= min(1, 2*s.effort.patience/max(allowed, 1))
	}
	partitionCost := cachedPartitionCost
	if !x.cache.fits(int64(x.vectors) * int64(x.stride())) {
		partitionCost = diskPartitionCost
	}
	return allowed*(distanceCost+locationCost) <= partitions*partitionCost+results*distanceCost
}

// searchAllowList computes the exact distance of every allowed ID.
func (s *search) searchAllowList() error {
	for it := s.Allow.Iterator(); it.HasNext(); {
		id := it.Next()
		if s.denies(id) {
			continue
		}
		s.loader.key = s.index.key(s.loader.key, locationKey, id)
		_, ok, err := readLocation(s.reader, s.loader.key)
		var d float64
		if ok {
			d, ok, err = s.Distance(id)
		}
		if err != nil {
			return err
		}
		if ok && s.qualifies(d) {
			s.add(id, d)
		}
		if err := s.account(); err != nil {
			return err
		}
	}
	return nil
}

// expandAllow copies a selective Allow to a plain bit set. A search with such a filter tests many IDs, and each test of a
// sparse roaring bitmap takes two binary searches.
func (s *search) expandAllow() error {
	if s.Allow == nil || s.Allow.IsEmpty() {
		return nil
	}
	words, vectors := int(s.Allow.Maximum()/64)+1, s.index.vectors
	if words > vectors || !s.Exact && s.selectivity > 1.0/8 {
		return nil
	}
	s.allowWords = resize(s.allowWords, words)
	clear(s.allowWords)
	s.Allow.WriteDenseTo(s.allowWords)
	return s.account()
}

// selectSlots overwrites dst with the live slots of p whose IDs pass the filters.
func (s *search) selectSlots(dst []uint8, p *partition, ids []uint32) []uint8 {
	dst = dst[:0]
	words := s.allowWords
	for slot, id := range ids {
		if len(words) > 0 {
			if int(id/64) >= len(words) || words[id/64]&(1<<(id%64)) == 0 {
				continue
			}
		} else if s.Allow != nil && !s.Allow.Contains(id) {
			continue
		}
		if !p.dead.has(slot) {
			dst = append(dst, uint8(slot))
		}
	}
	return dst
}

func (s *search) denies(id uint32) bool { return s.Deny != nil && s.Deny.Contains(id) }
