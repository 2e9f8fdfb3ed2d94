package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
)

// Save writes a point-in-time snapshot of a shard's keys to an RDB file. Expired keys that have not been deleted yet
// are included, with their expiry.
func Save(ks *keyspace.Keyspace, f *rdb.FileWriter) error {
	return SaveIn(ks, keyspace.AllDatabases(), f)
}

// SaveIn is Save for some databases.
func SaveIn(ks *keyspace.Keyspace, databases keyspace.DatabaseSet, f *rdb.FileWriter) error {
	return ks.EachIn(databases, func(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry) error {
		return f.Key(db, key, tx.Date(e.Expire), objectAt(tx, db, key, e))
	})
}

// SaveDatabases is Save for the keys in the owned slots of some databases, with their protection from eviction. It stops once
// interrupted returns an error.
func SaveDatabases(ks *keyspace.Keyspace, databases keyspace.DatabaseSet, f *rdb.FileWriter, interrupted func() error) error {
	kept, err := ks.KeptKeys(databases)
	if err != nil {
		return err
	}
	return ks.EachIn(databases, func(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry) error {
		if err := interrupted(); err != nil || ks.SlotsOf(db).State(keyspace.Slot(key)) != keyspace.Owned {
			return err
		}
		if kept[db][string(key)] {
			return f.ProtectedKey(db, key, tx.Date(e.Expire), objectAt(tx, db, key, e))
		}
		return f.Key(db, key, tx.Date(e.Expire), objectAt(tx, db, key, e))
	})
}

// SaveForReplica writes a point-in-time snapshot of a shard's keys and function libraries as a complete RDB file. It
// calls begin at the snapshot point, while writes are blocked, and then open to get the file. Redis 7.0 cannot read
// field and member TTLs from the file, so they are passed to beside as commands.
func SaveForReplica(ks *keyspace.Keyspace, begin func(), open func() (*rdb.FileWriter, error), beside func(db int, args [][]byte) error) error {
	var f *rdb.FileWriter
	var libraries *keyspace.Libraries
	ready := func() (err error) {
		if f != nil {
			return nil
		}
		f, err = open()
		for _, l := range libraries.All() {
			if err == nil {
				err = f.Library(l.Source)
			}
		}
		return err
	}
	err := ks.EachSince(func() {
		libraries = ks.Libraries()
		begin()
	}, func(tx *keyspace.Tx, db int, key []byte, e keyspace.Entry) error {
		if err := ready(); err != nil {
			return err
		}
		o := objectAt(tx, db, key, e)
		if o.Timed != nil {
			for part := range o.Timed {
				if part.Deadline == 0 {
					continue
				}
				if err := beside(db, PartDeadline(o.Kind, key, part.Name, part.Deadline)); err != nil {
					return err
				}
			}
			o.Timed = nil
		}
		return f.Key(db, key, tx.Date(e.Expire), o)
	})
	if err == nil {
		err = ready()
	}
	if err != nil {
		return err
	}
	return f.Close()
}
