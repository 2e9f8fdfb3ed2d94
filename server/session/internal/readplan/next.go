package readplan

// Next returns the next action of a read, which it does not modify.
func Next(r *Read) Action {
	if r.isPlain() {
		return Loop
	}
	return r.next()
}

// isPlain reports whether the read is a lone, ordinary command on the leader. It is a shortcut, and no rule.
func (r *Read) isPlain() bool {
	return uint8(r.Form)|uint8(r.Role)|uint8(r.Order)|uint8(r.Traits)|uint8(r.Last)|r.Tries.Expiries == 0
}

func (r *Read) next() Action {
	switch {
	case r.Role == Witness:
		return r.loopOnce(ToLeader)
	case r.Order == InReadBatch:
		return r.loopOnce(Log)
	case r.Last == None:
		return r.first()
	case r.Role == Deposed, r.Role == Follower && r.Form.IsTried():
		return r.toLeader()
	case r.Last == Changes, r.Form == TriedWrite:
		return r.log()
	}
	switch r.Last {
	case Cold:
		return r.afterCold()
	case Unfetchable:
		return r.afterUnfetchable()
	case DiskTimeout:
		return r.afterDiskTimeout()
	case Due:
		return r.afterDue()
	case Conflict:
		return r.afterConflict()
	case Missing, Aging:
		return r.afterOffer()
	case OverLimit, ColdOverLimit:
		return r.afterOverLimit()
	}
	return r.afterAbandoned()
}

// loopOnce is the plan of a read that cannot wait.
func (r *Read) loopOnce(otherwise Action) Action {
	grantsLease := r.Form == CacheFetch && r.Role == Witness
	if r.Last != None || r.has(Long) || grantsLease {
		return otherwise
	}
	return Loop
}

func (r *Read) first() Action {
	switch {
	case r.Form == Transaction && r.needsEntry():
		return r.log()
	case r.Tries.AwaitedCalls && (r.Order == BehindCalls || r.has(BehindViews)):
		return AwaitCalls
	case r.Order == BehindCalls:
		return r.behindCalls()
	case r.Order == BeforeWrite && r.Role == Leader:
		return r.beforeWrite()
	}
	return r.alone()
}

// needsEntry reports whether a transaction is logged although it has no writes. Only the log checks watched keys against the entries
// in flight, and a standby has none of its own.
func (r *Read) needsEntry() bool {
	return r.has(Watched) && r.Role != Standby || r.has(Long) && r.Role == Leader
}

func (r *Read) behindCalls() Action {
	switch {
	case r.has(Long) && (r.Form == Script || r.Form == TriedScript): // it would yield again
		return AwaitCalls
	case r.Form.IsTried():
		return r.log()
	case r.Role != Leader:
		return AwaitCalls
	case r.has(Publishes):
		return Log
	}
	return Batch
}

func (r *Read) beforeWrite() Action {
	switch {
	case r.Form == Command, r.Form == CacheFetch:
		return Batch
	case r.Form.IsTried() && !r.has(Long):
		return Log
	}
	return r.alone() // in a batch, a script could yield after the write has overtaken it
}

func (r *Read) alone() Action {
	switch {
	case r.Role == Deposed:
		return ToLeader
	case r.Form == Transaction && r.Role == Leader: // in a batch, it does not stop its connection; there, Apply would wait for the disk
		return r.afterCold()
	case r.has(Long), r.UsesLogClock():
		return r.view()
	}
	return Loop
}

func (r *Read) afterCold() Action {
	switch {
	case r.Form == CacheFetch && !r.Tries.Loaded:
		return Load
	case r.Form != CacheFetch && r.Tries.Fetches < MaxFetches:
		return Fetch
	}
	return r.view()
}

func (r *Read) afterUnfetchable() Action { return r.view() }

func (r *Read) afterDiskTimeout() Action {
	switch {
	case r.Order == BehindCalls: // they may load or replace its keys
		return AwaitCalls
	case r.Form == Transaction && r.Role == Follower:
		return ToLeader
	}
	return Fail
}

func (r *Read) afterDue() Action {
	switch {
	case r.Role == Follower:
		return ToLeader
	case r.SkipsExpired(), r.Form == Transaction:
		return r.view()
	case r.Form == Script: // it does not name its keys; in Apply, expiry follows the entry's timestamp
		return ForceBatch
	case r.Form == TriedScript:
		return Log
	}
	return Expire
}

// afterConflict waits for one entry only, because the next long one may have begun when the read restarts. The read then queues
// ahead of further entries, on a worker if it can.
func (r *Read) afterConflict() Action {
	switch {
	case r.Form == Transaction:
		return r.view()
	case !r.Tries.AwaitedEntry:
		return AwaitEntry
	case r.Form == CacheFetch, r.Form == Script: // only a loop grants leases, and a follower has no view for every script
		return Queue
	}
	return r.view()
}

func (r *Read) afterOffer() Action {
	switch {
	case r.Role == Leader, r.Role == Standby:
		return Lease
	case r.Role == Stale && r.Last == Aging:
		return Reply
	}
	return ToLeader
}

func (r *Read) afterOverLimit() Action {
	switch {
	case r.Order != BehindCalls:
		return r.alone()
	case r.Last == ColdOverLimit && r.Tries.Fetches < MaxFetches:
		return Fetch
	}
	return AwaitCalls
}

func (r *Read) afterAbandoned() Action {
	if r.Role == Follower {
		return ToLeader
	}
	return r.first()
}

// view returns the action for a read that a loop cannot answer.
func (r *Read) view() Action {
	switch {
	case r.Order == BehindCalls:
		return AwaitCalls
	case r.Form == TriedWrite:
		return r.log()
	case r.Form == Transaction && r.Role == Leader:
		if r.has(Publishes) {
			return Log
		}
		return ForceBatch
	case r.has(BehindViews): // a connection runs one long read at a time
		return AwaitCalls
	case r.Role == Follower && !r.followerUsesView():
		return ToLeader
	}
	return View
}

// followerUsesView reports whether a follower runs a read on a worker. CACHE.FETCH may need a lease, and the view of a transaction
// would hide expired keys. A script without cold keys is long, and the leader can stop it.
func (r *Read) followerUsesView() bool {
	return r.Form == Command || r.Form == Script && !r.has(AllWarm)
}

// log returns the action for a read that needs a log entry.
func (r *Read) log() Action {
	if r.Role == Follower {
		return ToLeader
	}
	return Log
}

// toLeader lets the calls in the batches of a deposed replica go first.
func (r *Read) toLeader() Action {
	if r.Role == Deposed && r.Order == BehindCalls {
		return AwaitCalls
	}
	return ToLeader
}

func (r *Read) has(t Traits) bool { return r.Traits&t != 0 }
