package keyspace

// An importer is a client that replicates another server while that server keeps serving. Its commands arrive late: by
// the time an INCR arrives, its key may have expired by the local clock. It had not expired on the source, or a DEL
// would have come first. So no key or hash field expires for an importer, and an expiry time in the past is stored like
// any other. For all other clients such keys are absent: a read skips them, and a write removes them.
//
// The log entry marks an importer's commands, so all replicas behave alike.

// SetImporter sets whether the following commands come from an importer, until the next Begin.
func (tx *Tx) SetImporter(on bool) {
	if on == tx.importer {
		return
	}
	tx.importer = on
	if !on {
		tx.resetExpiryClock()
		return
	}
	tx.expiryClock, tx.fieldsNow, tx.fieldsLogClock = 0, 0, 0
	tx.lastFound.liveAt = 0 // a hash can now lose its last unexpired field and still exist
	if tx.index != 0 && !tx.ks.Claimed().Has(tx.DB()) {
		tx.ks.lastImportAt.Store(tx.now)
	}
}

// Importer reports whether the current command comes from an importer.
func (tx *Tx) Importer() bool { return tx.importer }

// resetExpiryClock makes the transaction check the TTLs of keys and fields against its own time.
func (tx *Tx) resetExpiryClock() {
	tx.expiryClock = tx.now
	tx.setFieldClock(tx.now)
}

// Moment encodes the current time and the importer flag in one value, by negating the time for an importer. Begin, and
// every other function that takes a time to check TTLs against, accepts this encoding.
func Moment(now int64, importer bool) int64 {
	if importer {
		return -now
	}
	return now
}

// beginTime returns the time to pass to Begin for a helper transaction that must see the same keys as tx.
func (tx *Tx) beginTime() int64 { return Moment(tx.now, tx.importer) }

// Ends checks an expiry time, in Unix milliseconds, that a command is about to set. over reports that the time has been
// reached, so the key or field must be deleted instead. For an importer, over is always false and until is at least 1,
// because 0 would mean no TTL.
func (tx *Tx) Ends(at int64) (until int64, over bool) {
	if tx.importer {
		return max(at, 1), false
	}
	return at, at <= tx.now
}

// Imported returns the log's clock, in Unix milliseconds, when an importer's command was last applied outside a claimed
// database, or 0 if none has been since Open.
func (ks *Keyspace) Imported() int64 { return ks.lastImportAt.Load() }

// HashSeed returns the seed with which a Keyspace orders keys and elements. Clients that know it can provoke collisions.
func (tx *Tx) HashSeed() uint64 { return tx.ks.mu.seed }
