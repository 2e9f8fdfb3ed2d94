package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"
)

// removeExtraKeys deletes the keys that exist on the target but no longer on the source; FLUSHALL, for example, sends
// no notifications. If the target had keys before the import, such keys may be among those, so they are only counted.
func (s *scanner) removeExtraKeys(ctx context.Context) error {
	currentSlots := func() (slots []string, err error) {
		err = s.retry(ctx, func() (err error) {
			slots, err = s.target.currentSlots()
			return err
		})
		return slots, err
	}
	for until := time.Now().Add(outageTimeout); ; {
		s.result.Others = 0
		err := onStableSlots(currentSlots, func() error { return s.removeExtraKeysOnce(ctx) })
		if !errors.Is(err, errTargetMoved) || time.Now().After(until) {
			return err
		}
	}
}

// removeExtraKeysOnce is removeExtraKeys for the current masters of the target.
func (s *scanner) removeExtraKeysOnce(ctx context.Context) error {
	var nodes map[string]map[int]keyCounts
	var here map[int]keyCounts
	err := s.retry(ctx, func() (err error) {
		nodes = map[string]map[int]keyCounts{}
		for _, n := range s.target.masters() {
			r, err := s.target.callNode(n, 0, []byte("INFO"), []byte("keyspace"))
			if err != nil {
				return err
			}
			nodes[n.address] = s.bySourceDatabase(parseKeyspaceInfo(string(r.text)))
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

// bySourceDatabase returns the counts of the target's databases that belong to the import, by their numbers on the source.
func (s *scanner) bySourceDatabase(counts map[int]keyCounts) map[int]keyCounts {
	own := map[int]keyCounts{}
	for db, of := range counts {
		if source, selected := s.Databases.source(db); selected && s.claims.databases().OrAll().Has(db) {
			own[source] = of
		}
	}
	return own
}

// removeExtraKeysIn is removeExtraKeys for one database of the source and one target node.
func (s *scanner) removeExtraKeysIn(ctx context.Context, address string, db int) error {
	for cursor := []byte("0"); ; {
		next := cursor
		var gone [][]byte
		err := s.retry(ctx, func() error {
			r, err := s.target.callNode(s.target.nodeAt(address), s.targetDB(db), []byte("SCAN"), cursor, []byte("COUNT"), strconv.AppendInt(nil, batchKeys, 10))
			if err != nil {
				return err
			}
			at, keys, err := parseScanReply(r)
			if err == nil {
				next = at
				keys = slices.DeleteFunc(keys, func(key []byte) bool { return !s.owns(key) })
				gone, err = s.from.missingKeys(db, keys)
			}
			if err != nil || !s.isAlone {
				return err
			}
			s.collectRejected()
			for _, key := range gone {
				if err := s.target.Send(s.targetDB(db), []byte("DEL"), key); err != nil {
					return err
				}
			}
			return s.target.Settle()
		})
		if err != nil {
			return err
		}
		if s.reportProgress(nil); !s.isAlone {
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

// libraryCodes returns the code of each library in a reply to FUNCTION LIST WITHCODE, by name.
func libraryCodes(r reply) map[string][]byte {
	codes := map[string][]byte{}
	for _, l := range r.list {
		about := replyMap(l.list)
		codes[string(about["library_name"].text)] = about["library_code"].text
	}
	return codes
}

// checkLibraries fails if the target has one of the source's function libraries with other code, which the clients of other
// databases may use. It leaves a rejection of FUNCTION LIST to syncLibraries.
func (s *scanner) checkLibraries() error {
	r, err := s.target.callNode(s.target.nodeAt(s.target.seed), 0, []byte("FUNCTION"), []byte("LIST"), []byte("WITHCODE"))
	has := libraryCodes(r)
	if err == nil && len(has) > 0 {
		r, err = s.from.call(0, "FUNCTION", "LIST", "WITHCODE")
	}
	if refused, ok := errors.AsType[ServerError](err); ok && !isRetryable(refused) {
		return nil
	} else if err != nil {
		return fmt.Errorf("FUNCTION LIST: %w", err)
	}
	for name, source := range libraryCodes(r) {
		if code, exists := has[name]; exists && !bytes.Equal(code, source) {
			return libraryConflict(s.To, name)
		}
	}
	return nil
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
	sources := libraryCodes(all)
	for _, n := range s.target.masters() {
		r, err := s.target.callNode(n, 0, []byte("FUNCTION"), []byte("LIST"), []byte("WITHCODE"))
		if err != nil {
			return fmt.Errorf("%s: %w", n.address, err)
		}
		has := libraryCodes(r)
		for name, source := range sources {
			code, exists := has[name]
			if !exists || s.Existing == Replace {
				s.loadedLibraries[name] = true
			}
			if bytes.Equal(code, source) {
				continue
			}
			if !s.loadedLibraries[name] {
				return libraryConflict(n.address, name)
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
	maps.DeleteFunc(s.loadedLibraries, func(name string, _ bool) bool { return sources[name] == nil })
	s.result.Libraries = len(sources)
	return nil
}

// compareIndexes warns of the source's search indexes that the target lacks. They cannot be copied, because no command
// returns the FT.CREATE command of an index.
func (s *scanner) compareIndexes(warn func(text string)) *indexTracker {
	x := s.newIndexTracker()
	x.warn = warn
	if s.connect() == nil { // otherwise the next pass retries, or fails
		x.compare(&s.Source, s.from.address, s.target)
	}
	return x
}
