package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// removeExtraKeys deletes the keys that exist on the target but no longer on the source; FLUSHALL, for example, sends
// no notifications. With the Replace policy such keys may predate the import, so they are only counted.
func (s *scanner) removeExtraKeys(ctx context.Context) error {
	var nodes map[string]map[int]keyCounts
	var here map[int]keyCounts
	err := s.retry(ctx, func() (err error) {
		nodes = map[string]map[int]keyCounts{}
		for _, n := range s.target.masters() {
			r, err := s.target.callNode(n, 0, []byte("INFO"), []byte("keyspace"))
			if err != nil {
				return err
			}
			nodes[n.address] = parseKeyspaceInfo(string(r.text))
		}
		here, err = s.from.databases()
		return err
	})
	hasAll := s.isOnlyMaster && s.Existing == Refuse && len(s.unsupported.skipped) == 0
	there := map[int]keyCounts{}
	for _, dbs := range nodes {
		for db, of := range dbs {
			there[db] = keyCounts{there[db].keys + of.keys, there[db].expires + of.expires}
		}
	}
	for address, dbs := range nodes {
		for _, db := range slices.Sorted(maps.Keys(dbs)) {
			// The target has all keys of the source. If the counts are also equal and no key has a TTL, it has no extra
			// keys.
			if err == nil && !(hasAll && there[db] == here[db] && here[db].expires == 0) {
				err = s.removeExtraKeysIn(ctx, address, db)
			}
		}
	}
	return err
}

// removeExtraKeysIn is removeExtraKeys for one database of one target node.
func (s *scanner) removeExtraKeysIn(ctx context.Context, address string, db int) error {
	for cursor := []byte("0"); ; {
		next := cursor
		var gone [][]byte
		err := s.retry(ctx, func() error {
			r, err := s.target.callNode(s.target.nodeAt(address), db, []byte("SCAN"), cursor, []byte("COUNT"), strconv.AppendInt(nil, batchKeys, 10))
			if err != nil {
				return err
			}
			at, keys, err := parseScanReply(r)
			if err == nil {
				next = at
				keys = slices.DeleteFunc(keys, func(key []byte) bool { return !s.owns(key) })
				gone, err = s.from.missingKeys(db, keys)
			}
			if err != nil || s.Existing == Replace {
				return err
			}
			s.collectRejected()
			for _, key := range gone {
				if err := s.target.Send(db, []byte("DEL"), key); err != nil {
					return err
				}
			}
			return s.target.Settle()
		})
		if err != nil {
			return err
		}
		if s.reportProgress(nil); s.Existing == Replace {
			s.result.Others += int64(len(gone))
		} else {
			s.result.Mended += int64(len(gone))
		}
		if cursor = next; string(cursor) == "0" {
			return nil
		}
	}
}

// missingKeys returns the keys that do not exist on the source. If the source refuses to select db, as clusters and
// some services do for all but database 0, all keys are missing.
func (o *origin) missingKeys(db int, keys [][]byte) (gone [][]byte, err error) {
	if len(keys) == 0 {
		return nil, nil
	}
	var none ServerError
	if err := o.conn.selectDB(db); errors.As(err, &none) && !isRetryable(none) {
		return keys, nil
	}
	var q commandBatch
	for _, key := range keys {
		q.add([]byte("EXISTS"), key)
	}
	err = o.callBatch(db, &q, func(i int, r reply, refused ServerError) error {
		if refused != "" {
			return refused
		}
		if r.n == 0 {
			gone = append(gone, keys[i])
		}
		return nil
	})
	return gone, err
}

// syncLibraries copies the source's function libraries to all masters of the target, and deletes previously copied
// libraries that the source no longer has. It is not an error if the source rejects FUNCTION LIST; a missing permission
// is recorded in s.result.Secret.
func (s *scanner) syncLibraries() error {
	all, err := s.from.call(0, "FUNCTION", "LIST", "WITHCODE")
	var refused ServerError
	if errors.As(err, &refused) && !isRetryable(refused) {
		if refused.code() == "NOPERM" { // any other error means that the source has no functions
			s.result.Secret = refused
		}
		return nil
	}
	if err != nil {
		return err
	}
	sources := map[string][]byte{}
	for _, l := range all.list {
		about := replyMap(l.list)
		sources[string(about["library_name"].text)] = about["library_code"].text
	}
	for _, n := range s.target.masters() {
		r, err := s.target.callNode(n, 0, []byte("FUNCTION"), []byte("LIST"), []byte("WITHCODE"))
		if err != nil {
			return fmt.Errorf("%s: %w", n.address, err)
		}
		has := map[string]string{}
		for _, l := range r.list {
			about := replyMap(l.list)
			has[string(about["library_name"].text)] = string(about["library_code"].text)
		}
		for name, source := range sources {
			if code, is := has[name]; is && code == string(source) {
				continue
			}
			if _, err := s.target.callNode(n, 0, []byte("FUNCTION"), []byte("LOAD"), []byte("REPLACE"), source); err != nil {
				return fmt.Errorf("function library %q on %s: %w", name, n.address, err)
			}
		}
		for name := range has {
			if _, is := sources[name]; is || !s.loadedLibraries[name] {
				continue
			}
			if _, err := s.target.callNode(n, 0, []byte("FUNCTION"), []byte("DELETE"), []byte(name)); err != nil {
				return fmt.Errorf("function library %q on %s: %w", name, n.address, err)
			}
		}
	}
	for name := range sources {
		s.loadedLibraries[name] = true
	}
	s.result.Libraries = len(sources)
	return nil
}

// compareIndexes warns of the source's search indexes that the target lacks. They cannot be copied, because no command
// returns the FT.CREATE command of an index.
func (s *scanner) compareIndexes(warn func(text string)) *indexTracker {
	x := newIndexTracker(warn)
	if s.connect() == nil { // otherwise the next pass retries, or fails
		x.compare(&s.Source, s.from.address, s.target)
	}
	return x
}
