package keyspace

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// The limits and eviction policies of databases are part of a shard's state, so that they are ordered with its data in
// the log, in checkpoints and in backups. Each database's settings have a revision. A shard keeps the highest one that
// it has seen, so a delayed or repeated entry changes nothing.
//
// The encoding consists of uvarints, and of texts that are prefixed with their length:
//
//	1 if the default policy evicts, else 0; number of databases; for each: number, revision, limit, policy, directive
//
// If any database has redelivery, the number and the list of such databases follow.

// DatabaseSetting is one revision of the settings of a database.
type DatabaseSetting struct {
	DB        int    `json:"db"`
	Revision  uint64 `json:"revision,omitempty"`
	MaxBytes  int64  `json:"max_bytes,omitempty"` // in all shards together; 0 for no limit
	Policy    string `json:"policy,omitempty"`    // a value of maxmemory-policy, or "" for the default
	Directive string `json:"directive,omitempty"` // the last db-config directive for the database, in the server's notation
	Redeliver bool   `json:"redeliver,omitempty"` // popped elements are kept until their delivery is confirmed
}

// DatabaseSettings has the settings of all databases that have ever had any. It is immutable.
type DatabaseSettings struct {
	List          []DatabaseSetting // sorted by database
	DefaultEvicts bool              // the leader's maxmemory-policy is not noeviction
}

// MaxSettingText limits the length of DatabaseSetting.Policy and DatabaseSetting.Directive.
const MaxSettingText = 64

// MergeSettings returns the highest revision of each database's settings in two sorted lists, preferring those of kept
// if the revisions are equal. It does not modify the lists, and may return one of them.
func MergeSettings(kept, offered []DatabaseSetting) []DatabaseSetting {
	for _, s := range offered {
		switch i, found := findSetting(kept, s.DB); {
		case !found:
			kept = slices.Insert(slices.Clone(kept), i, s)
		case s.Revision > kept[i].Revision:
			kept = slices.Clone(kept)
			kept[i] = s
		}
	}
	return kept
}

func findSetting(list []DatabaseSetting, db int) (int, bool) {
	return slices.BinarySearchFunc(list, db, func(s DatabaseSetting, db int) int { return cmp.Compare(s.DB, db) })
}

// Version returns a number that grows whenever a shard's list of settings changes.
func (s DatabaseSettings) Version() (sum uint64) {
	for _, d := range s.List {
		sum += d.Revision + 1
	}
	return sum
}

// Encode returns the form in which the settings are logged and stored.
func (s DatabaseSettings) Encode() []byte {
	if s.redelivering().IsZero() {
		return s.encodeLimits()
	}
	return s.appendRedelivering(s.encodeLimits())
}

// redelivering returns the databases with redelivery.
func (s DatabaseSettings) redelivering() (set DatabaseSet) {
	for _, d := range s.List {
		if d.Redeliver {
			set = set.Union(DatabasesOf(d.DB))
		}
	}
	return set
}

func (s DatabaseSettings) appendRedelivering(b []byte) []byte {
	set := s.redelivering()
	b = appendNumbers(b, uint64(set.Len()))
	for db := range set.All() {
		b = appendNumbers(b, uint64(db))
	}
	return b
}

// redelivering decodes the output of appendRedelivering into s.
func (r *stateReader) redelivering(s *DatabaseSettings) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		i, found := findSetting(s.List, int(r.uvarint()))
		r.ok = r.ok && found
		if r.ok {
			s.List[i].Redeliver = true
		}
	}
}

// encodeLimits encodes all settings except redelivery.
func (s DatabaseSettings) encodeLimits() []byte {
	evicts := uint64(0)
	if s.DefaultEvicts {
		evicts = 1
	}
	b := appendNumbers(nil, evicts, uint64(len(s.List)))
	for _, d := range s.List {
		b = appendText(appendText(appendNumbers(b, uint64(d.DB), d.Revision, uint64(d.MaxBytes)), d.Policy), d.Directive)
	}
	return b
}

// DecodeDatabaseSettings decodes and validates the output of Encode.
func DecodeDatabaseSettings(b []byte) (DatabaseSettings, error) {
	r := stateReader{b: b, ok: true}
	s := r.databaseSettings()
	if len(r.b) > 0 {
		r.redelivering(&s)
	}
	if !r.ok || len(r.b) > 0 {
		return s, errors.New("malformed settings of databases")
	}
	return s, nil
}

func (r *stateReader) databaseSettings() DatabaseSettings {
	s := DatabaseSettings{DefaultEvicts: r.uvarint() > 0}
	for n, last := r.uvarint(), -1; n > 0 && r.ok; n-- {
		d := DatabaseSetting{DB: int(r.uvarint()), Revision: r.uvarint(), MaxBytes: int64(r.uvarint()), Policy: r.text(), Directive: r.text()}
		r.ok = r.ok && d.DB > last && d.DB < Databases && d.MaxBytes >= 0 && max(len(d.Policy), len(d.Directive)) <= MaxSettingText
		s.List, last = append(s.List, d), d.DB
	}
	return s
}

// decodeDatabaseSettings decodes the settings section of an encoded state.
func (ks *Keyspace) decodeDatabaseSettings(r *stateReader, version byte) error {
	s := r.databaseSettings()
	if version >= stateWithRedelivery {
		r.redelivering(&s)
	}
	if !r.ok {
		return fmt.Errorf("%w: bad settings of databases", ErrState)
	}
	ks.settings.Store(&s)
	return nil
}

// DatabaseSettings returns the settings that the shard has logged. It needs no lock.
func (ks *Keyspace) DatabaseSettings() DatabaseSettings {
	if s := ks.settings.Load(); s != nil {
		return *s
	}
	return DatabaseSettings{}
}

// DatabaseSettings calls Keyspace.DatabaseSettings.
func (tx *Tx) DatabaseSettings() DatabaseSettings { return tx.ks.DatabaseSettings() }

// MergeDatabaseSettings adopts those of the given settings that are newer than the shard's.
func (tx *Tx) MergeDatabaseSettings(s DatabaseSettings) {
	tx.beforeWrite()
	if s.List = MergeSettings(tx.DatabaseSettings().List, s.List); len(s.List) > 0 {
		tx.ks.settings.Store(&s)
	}
}

// DatabaseLimit is the part of a database's logged settings that applies to one shard.
type DatabaseLimit struct {
	Whole  int64 // the size limit for all shards together; 0 for none
	Bytes  int64 // the shard's share of the size limit; 0 for none
	Evicts bool  // the policy is not noeviction; false if the database has never had settings
}

// DatabaseLimit returns the logged limit of a database. It is the same on all replicas, and needs no lock.
func (ks *Keyspace) DatabaseLimit(db int) DatabaseLimit {
	s := ks.DatabaseSettings()
	i, found := findSetting(s.List, db)
	if !found {
		return DatabaseLimit{}
	}
	d := &s.List[i]
	return DatabaseLimit{d.MaxBytes, ShareOfLimit(d.MaxBytes, ks.SlotsOf(db).Served()), d.Policy != "noeviction" && (d.Policy != "" || s.DefaultEvicts)}
}

// DatabaseLimit calls Keyspace.DatabaseLimit.
func (tx *Tx) DatabaseLimit(db int) DatabaseLimit { return tx.ks.DatabaseLimit(db) }

// Served returns the number of slots that are owned or frozen.
func (t *SlotTable) Served() int {
	if t == nil {
		return SlotCount
	}
	return t.count[Owned] + t.count[Frozen]
}

// ShareOfLimit returns the part of a database's size limit that belongs to a number of slots.
func ShareOfLimit(maxBytes int64, slots int) int64 {
	return maxBytes/SlotCount*int64(slots) + maxBytes%SlotCount*int64(slots)/SlotCount
}
