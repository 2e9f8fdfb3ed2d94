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
//	flags; number of databases; for each: number, revision, limit, policy, directive
//
// If any database has an option, the number and the list of the options follow. Each is option*Databases + database.

// The flags of encoded settings.
const (
	flagDefaultEvicts = 1 << iota
	flagOmitsKeys     // from NoBackupLevel
)

// The options of a database.
const (
	optionRedeliver    = iota
	optionNoRedelivery // from feature level 14
	optionNoBackup     // from NoBackupLevel
)

// NoBackupLevel is the feature level that DatabaseSetting.NoBackup and DatabaseSettings.OmitsKeys need.
const NoBackupLevel = 14

// DatabaseSetting is one revision of the settings of a database.
type DatabaseSetting struct {
	DB        int    `json:"db"`
	Revision  uint64 `json:"revision,omitempty"`
	MaxBytes  int64  `json:"max_bytes,omitempty"` // in all shards together; 0 for no limit
	Policy    string `json:"policy,omitempty"`    // a value of maxmemory-policy, or "" for the default
	Directive string `json:"directive,omitempty"` // the last db-config directive for the database, in the server's notation
	// By default, only the elements of blocking pops are kept until their delivery is confirmed. At most one of these is set.
	Redeliver    bool `json:"redeliver,omitempty"`     // those of all pops are
	NoRedelivery bool `json:"no_redelivery,omitempty"` // none are
	// NoBackup allows the database to move to shards with DatabaseSettings.OmitsKeys.
	NoBackup bool `json:"no_backup,omitempty"`
}

// DatabaseSettings has the settings of all databases that have ever had any. It is immutable.
type DatabaseSettings struct {
	List          []DatabaseSetting // sorted by database
	DefaultEvicts bool              // the leader's maxmemory-policy is not noeviction
	// OmitsKeys is set if backups and the archived log omit the shard's keys. It is set before the shard has any, and stays set.
	OmitsKeys bool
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
	if !s.hasOptions() {
		return s.encodeLimits()
	}
	return s.appendOptions(s.encodeLimits())
}

// Of returns the settings of a database.
func (s DatabaseSettings) Of(db int) DatabaseSetting {
	if i, found := findSetting(s.List, db); found {
		return s.List[i]
	}
	return DatabaseSetting{DB: db}
}

// NoBackupDatabases returns the databases with NoBackup.
func (s DatabaseSettings) NoBackupDatabases() (databases DatabaseSet) {
	for _, d := range s.List {
		if d.NoBackup {
			databases = databases.Union(DatabasesOf(d.DB))
		}
	}
	return databases
}

// options returns the encoded options of all databases.
func (s DatabaseSettings) options() (numbers []uint64) {
	for _, d := range s.List {
		for option, isSet := range [...]bool{optionRedeliver: d.Redeliver, optionNoRedelivery: d.NoRedelivery, optionNoBackup: d.NoBackup} {
			if isSet {
				numbers = append(numbers, uint64(option*Databases+d.DB))
			}
		}
	}
	return numbers
}

// hasOptions reports whether any database has an option.
func (s DatabaseSettings) hasOptions() bool { return len(s.options()) > 0 }

func (s DatabaseSettings) appendOptions(b []byte) []byte {
	numbers := s.options()
	return appendNumbers(appendNumbers(b, uint64(len(numbers))), numbers...)
}

// databaseOptions decodes the output of appendOptions into s.
func (r *stateReader) databaseOptions(s *DatabaseSettings) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		number := r.uvarint()
		i, found := findSetting(s.List, int(number%Databases))
		switch option := number / Databases; {
		case !r.ok || !found || option > optionNoBackup:
			r.ok = false
		case option == optionNoBackup:
			s.List[i].NoBackup = true
		default:
			s.List[i].Redeliver, s.List[i].NoRedelivery = option == optionRedeliver, option == optionNoRedelivery
		}
	}
}

// encodeLimits encodes all settings except the options.
func (s DatabaseSettings) encodeLimits() []byte {
	var flags uint64
	if s.DefaultEvicts {
		flags |= flagDefaultEvicts
	}
	if s.OmitsKeys {
		flags |= flagOmitsKeys
	}
	b := appendNumbers(nil, flags, uint64(len(s.List)))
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
		r.databaseOptions(&s)
	}
	if !r.ok || len(r.b) > 0 {
		return s, errors.New("malformed settings of databases")
	}
	return s, nil
}

func (r *stateReader) databaseSettings() DatabaseSettings {
	flags := r.uvarint()
	s := DatabaseSettings{DefaultEvicts: flags&flagDefaultEvicts != 0, OmitsKeys: flags&flagOmitsKeys != 0}
	for n, last := r.uvarint(), -1; n > 0 && r.ok; n-- {
		d := DatabaseSetting{DB: int(r.uvarint()), Revision: r.uvarint(), MaxBytes: int64(r.uvarint()), Policy: r.text(), Directive: r.text()}
		r.ok = r.ok && d.DB > last && d.DB < Databases && d.MaxBytes >= 0 && max(len(d.Policy), len(d.Directive)) <= MaxSettingText
		s.List, last = append(s.List, d), d.DB
	}
	return s
}

// storedSettings decodes the settings section of an encoded state.
func (r *stateReader) storedSettings(version byte) (DatabaseSettings, error) {
	s := r.databaseSettings()
	if version >= stateWithRedelivery {
		r.databaseOptions(&s)
	}
	if !r.ok {
		return s, fmt.Errorf("%w: bad settings of databases", ErrState)
	}
	return s, nil
}

// DatabaseSettings returns the settings that the shard has logged. It needs no lock.
func (ks *Keyspace) DatabaseSettings() DatabaseSettings { return ks.catalog().settings }

// DatabaseSettings calls Keyspace.DatabaseSettings.
func (tx *Tx) DatabaseSettings() DatabaseSettings { return tx.ks.DatabaseSettings() }

// MergeDatabaseSettings adopts those of the given settings that are newer than the shard's.
func (tx *Tx) MergeDatabaseSettings(s DatabaseSettings) {
	tx.beforeWrite()
	old := tx.DatabaseSettings()
	s.List, s.OmitsKeys = MergeSettings(old.List, s.List), old.OmitsKeys || s.OmitsKeys
	if len(s.List) > 0 || s.OmitsKeys {
		tx.ks.changeCatalogLocked(func(c *catalog) { c.settings = s })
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
