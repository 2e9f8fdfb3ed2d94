package keyspace

// OmitsKeys returns DatabaseSettings.OmitsKeys. It needs no lock.
func (ks *Keyspace) OmitsKeys() bool { return ks.DatabaseSettings().OmitsKeys }

// StateWithoutKeys returns an encoded state as it would be with an empty store. It keeps the clock, the slots, the migrations, the
// functions, the settings, and the definitions of indexes and feeds.
func StateWithoutKeys(state []byte) (emptied []byte, err error) {
	err = inspectState(state, func(ks *Keyspace) {
		t := ks.captureStateLocked()
		clear(t.keysWithTTL[:])
		clear(t.keysWithFieldTTLs[:])
		t.totalWithFieldTTLs, t.placements, t.unconfirmedSlots, t.scriptsByUse = 0, nil, nil, nil
		emptied = t.encode(nil, nil)
	})
	return emptied, err
}

// RecordsWithoutKeys returns those records of a slot export that hold definitions. It stops at a malformed one.
func RecordsWithoutKeys(records []byte) (kept []byte) {
	for r := (recordReader{records, true}); len(r.b) > 0; {
		start := r.b
		s, err := r.next()
		if err != nil {
			break
		}
		if s.isDefinition() {
			kept = append(kept, start[:len(start)-len(r.b)]...)
		}
	}
	return kept
}
