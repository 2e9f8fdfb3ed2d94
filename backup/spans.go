package backup

// Span is a time interval in which a cluster can be restored to any point.
type Span struct {
	From, To int64  // Unix milliseconds
	Backup   string // the oldest backup in the span
	// Newest is true if no later data is stored. The span is then limited by the end of the archive, not by a hole.
	Newest bool
}

// Spans returns the restorable intervals in the order of the log. Overlapping ones are merged, and a step of the clock begins a new
// one. A backup without a log yields a single point.
func (h *History) Spans() (list []Span) {
	for _, b := range h.Backups {
		if !b.Whole() || h.isAbandoned(b.Manifest) {
			continue
		}
		s := h.spanOf(b)
		if until, limited := h.plausibleUntil(b); limited && until < s.From {
			continue
		} else if limited && until < s.To {
			s.To, s.Newest = until, false
		}
		if n := len(list); n > 0 && list[n-1].From <= s.To && s.From <= list[n-1].To {
			list[n-1].To, list[n-1].Newest = max(list[n-1].To, s.To), list[n-1].Newest || s.Newest
			continue
		}
		list = append(list, s)
	}
	return h.timeline.withDates(list)
}

// spanOf returns the cluster times that can be restored from a backup: from the latest of its snapshots to the earliest hole in
// the logs, or else to their end.
func (h *History) spanOf(b *Backup) Span {
	s := Span{From: h.timeline.backupTime(b.Manifest), Backup: b.Name, Newest: true}
	end, hole := int64(-never), int64(never)
	for _, shard := range h.shardsFrom(b.Manifest) {
		r := h.runOf(b.Manifest.startOf(shard))
		if r == nil { // the shard was added later, and only a later backup has it
			continue
		}
		r = h.chainOf(shard).lastRunFrom(r)
		at := h.endOf(shard, r).time
		end = max(end, at)
		if !r.isComplete {
			s.Newest, hole = false, min(hole, at)
		}
	}
	s.To = max(min(end, hole), s.From)
	return s
}

// withDates converts spans from cluster times to dates.
func (t timeline) withDates(spans []Span) (list []Span) {
	periods := t.periods()
	if len(periods) == 0 {
		return spans
	}
	for _, s := range spans {
		for i, p := range periods {
			if from, to := max(s.From, p.from), min(s.To, p.to); from <= to {
				list = append(list, Span{from + p.shift, to + p.shift, s.Backup, s.Newest && i == len(periods)-1})
			}
		}
	}
	return list
}
