package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/lock"
)

// maxReadBytes is the approximate size of a batch of small keys that are read together.
const maxReadBytes = 4 << 20

// syncKeys copies the current values of keys from the source to the target, and deletes those that the source no longer
// has. If compare is set, it writes only the keys that differ. Each batch and each large key is retried separately, so
// a lost connection repeats little work. ctx is checked between them.
func (s *scanner) syncKeys(ctx context.Context, db int, keys [][]byte, compare bool) error {
	s.changes.drop(db, keys) // the read below covers all changes reported so far
	if len(keys) == 0 || !s.selects(db) {
		return nil
	}
	if err := s.claimDatabase(db); err != nil {
		return err
	}
	var sizes []int64
	err := s.retry(ctx, func() (err error) {
		sizes, err = s.from.estimateSizes(db, keys)
		return err
	})
	if err != nil {
		return err
	}
	var small, large [][]byte
	size := int64(0)
	flushSmall := func() error {
		part := small
		small, size = nil, 0
		return s.retry(ctx, func() error { return s.syncSmallKeys(db, part, compare) })
	}
	for i, key := range keys {
		if sizes[i] > largeValueBytes {
			large = append(large, key)
			continue
		}
		small = append(small, key)
		if size += sizes[i]; size > maxReadBytes {
			if err := flushSmall(); err != nil {
				return err
			}
		}
	}
	if err := flushSmall(); err != nil {
		return err
	}
	for _, key := range large {
		if err := s.retry(ctx, func() error { return s.syncKeyInParts(db, key, compare) }); err != nil {
			return err
		}
	}
	return nil
}

// syncSmallKeys syncs small keys with DUMP and RESTORE, and falls back on syncKeyInParts for those that cannot be
// copied that way.
func (s *scanner) syncSmallKeys(db int, keys [][]byte, compare bool) (err error) {
	if len(keys) == 0 {
		return nil
	}
	var inParts [][]byte
	if compare {
		inParts, err = s.sendDifferences(db, keys)
	} else {
		inParts, err = s.copyKeys(db, keys)
	}
	for _, key := range inParts {
		if err == nil {
			err = s.syncKeyInParts(db, key, compare)
		}
	}
	return err
}

// copyKeys copies keys with DUMP and RESTORE. It returns the keys that must be copied in parts instead.
func (s *scanner) copyKeys(db int, keys [][]byte) (inParts [][]byte, err error) {
	all, err := s.from.dumpKeys(db, keys)
	list := s.collectRejected()
	for i, k := range all {
		if k.inParts {
			inParts = append(inParts, keys[i])
		} else if err == nil {
			err = s.sendKey(db, keys[i], k)
		}
	}
	refused, err := list.wait(s, err)
	return append(inParts, refused...), err
}

// sendKey queues a RESTORE of the key on the target, or a DEL if the source does not have the key.
func (s *scanner) sendKey(db int, key []byte, k dumpedKey) error {
	s.copied++
	db = s.targetDB(db)
	if k.payload == nil {
		return s.target.Send(db, []byte("DEL"), key)
	}
	expire := strconv.AppendInt(nil, k.expire, 10)
	return s.target.Send(db, []byte("RESTORE"), key, expire, withVersion(k.payload), []byte("ABSTTL"), []byte("REPLACE"))
}

// rejectedKeys collects the keys whose DUMP payloads the target cannot read.
type rejectedKeys struct {
	lock.Leaf
	keys [][]byte
}

// collectRejected installs a reply handler on the target that collects keys with unreadable payloads. Any other error
// reply fails the target.
func (s *scanner) collectRejected() *rejectedKeys {
	list, t := &rejectedKeys{}, s.target
	t.onReply = func(key []byte, _ reply, refused ServerError, _ bool) {
		switch {
		case refused == "":
		case strings.Contains(string(refused), "DUMP payload") || strings.Contains(string(refused), "Bad data format"):
			list.Lock()
			defer list.Unlock()
			list.keys = append(list.keys, bytes.Clone(key))
		default:
			t.fail(fmt.Errorf("key %.100q: %w", key, refused))
		}
	}
	return list
}

// wait waits for all queued commands and returns the rejected keys. If err is not nil, it returns err immediately.
func (r *rejectedKeys) wait(s *scanner, err error) ([][]byte, error) {
	if err != nil {
		return nil, err
	}
	if err := s.target.Settle(); err != nil {
		return nil, err
	}
	r.Lock()
	defer r.Unlock()
	return r.keys, nil
}

// withVersion converts a DUMP payload to a version that Larder accepts. If that fails, it returns the payload
// unchanged, for RESTORE to reject.
func withVersion(payload []byte) []byte {
	if earlier, err := rdb.Portable(payload); err == nil {
		return earlier
	}
	return payload
}

// keyDigest holds the properties by which a key is compared between source and target.
type keyDigest struct {
	fingerprint fingerprint
	expire      int64
}

// sendDifferences compares keys between source and target, and copies those that differ. It ignores a key that only one
// side has if the key is about to expire. It returns the keys that must be synced in parts instead.
func (s *scanner) sendDifferences(db int, keys [][]byte) (inParts [][]byte, err error) {
	there := make(map[string]keyDigest, len(keys))
	if err := s.requestTargetDigests(db, keys, there); err != nil { // the replies arrive while the source is read
		return nil, err
	}
	ours, err := s.from.dumpKeys(db, keys)
	if err == nil {
		err = s.target.Settle()
	}
	if err != nil {
		return nil, err
	}
	list := s.collectRejected()
	for i, k := range ours {
		if k.inParts {
			inParts = append(inParts, keys[i])
			continue
		}
		var is keyDigest
		if k.payload != nil {
			o, err := rdb.ParseAnyDump(withVersion(k.payload))
			if err != nil {
				inParts = append(inParts, keys[i])
				continue
			}
			is = keyDigest{fingerprintOf(o), k.expire}
		}
		has := there[string(keys[i])]
		if is.fingerprint == has.fingerprint && s.from.sameExpiry(is.expire, has.expire) {
			continue
		}
		if has.fingerprint == (fingerprint{}) && expiresSoon(is.expire) || is.fingerprint == (fingerprint{}) && expiresSoon(has.expire) {
			continue
		}
		s.result.Mended++
		if err := s.sendKey(db, keys[i], k); err != nil {
			return nil, err
		}
	}
	more, err := list.wait(s, err)
	return append(inParts, more...), err
}

// expiresSoon reports whether an expiry time is past or less than a second away, so that the key may exist on one
// server but not on the other.
func expiresSoon(expire int64) bool {
	return expire != 0 && expire < time.Now().Add(time.Second).UnixMilli()
}

// requestTargetDigests queues reads of keys on the target. After Target.Settle, found holds their digests.
func (s *scanner) requestTargetDigests(db int, keys [][]byte, found map[string]keyDigest) error {
	var mu lock.Leaf
	t, db := s.target, s.targetDB(db)
	t.onReply = func(key []byte, r reply, refused ServerError, _ bool) {
		if refused != "" {
			t.fail(fmt.Errorf("key %.100q: %w", key, refused))
			return
		}
		if r.null {
			return
		}
		var p fingerprint
		if r.text != nil {
			o, err := rdb.ParseAnyDump(r.text)
			if err != nil {
				t.fail(fmt.Errorf("key %.100q: %w", key, err))
				return
			}
			p = fingerprintOf(o)
		}
		mu.Lock()
		defer mu.Unlock()
		is := found[string(key)]
		if r.text != nil {
			is.fingerprint = p
		} else {
			is.expire = max(r.n, 0)
		}
		found[string(key)] = is
	}
	for _, key := range keys {
		if err := errors.Join(t.Send(db, []byte("PEXPIRETIME"), key), t.Send(db, []byte("DUMP"), key)); err != nil {
			return err
		}
	}
	return nil
}
