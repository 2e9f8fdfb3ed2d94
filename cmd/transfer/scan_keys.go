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
	"github.com/larder-db/larder/lock"
)

// batchMost is about how many bytes of small keys are read together.
const batchMost = 4 << 20

// refresh has the server get keys of a database as the source has them now. With compare, that is done only for those that differ.
// It insists on each part, so that a lost connection costs no more than that, and ctx is looked at between them.
func (s *scanner) refresh(ctx context.Context, db int, keys [][]byte, compare bool) error {
	s.changes.drop(db, keys) // what was told of them is in what is read now
	if len(keys) == 0 {
		return nil
	}
	var sizes []int64
	err := s.insist(ctx, func() (err error) {
		sizes, err = s.from.estimateSizes(db, keys)
		return err
	})
	if err != nil {
		return err
	}
	var small, large [][]byte
	size := int64(0)
	together := func() error {
		part := small
		small, size = nil, 0
		return s.insist(ctx, func() error { return s.whole(db, part, compare) })
	}
	for i, key := range keys {
		if sizes[i] > largeWhole {
			large = append(large, key)
			continue
		}
		small = append(small, key)
		if size += sizes[i]; size > batchMost {
			if err := together(); err != nil {
				return err
			}
		}
	}
	if err := together(); err != nil {
		return err
	}
	for _, key := range large {
		if err := s.insist(ctx, func() error { return s.inParts(db, key, compare) }); err != nil {
			return err
		}
	}
	return nil
}

// whole does it for small keys, by DUMP and RESTORE.
func (s *scanner) whole(db int, keys [][]byte, compare bool) (err error) {
	if len(keys) == 0 {
		return nil
	}
	var inParts [][]byte
	if compare {
		inParts, err = s.sendDifferences(db, keys)
	} else {
		inParts, err = s.copy(db, keys)
	}
	for _, key := range inParts {
		if err == nil {
			err = s.inParts(db, key, compare)
		}
	}
	return err
}

// copy has the server get keys whole. It returns those for which that cannot be done.
func (s *scanner) copy(db int, keys [][]byte) (inParts [][]byte, err error) {
	all, err := s.from.read(db, keys)
	list := s.takeRefusals()
	for i, k := range all {
		if k.inParts {
			inParts = append(inParts, keys[i])
		} else if err == nil {
			err = s.put(db, keys[i], k)
		}
	}
	refused, err := list.settle(s, err)
	return append(inParts, refused...), err
}

// put sends a key.
func (s *scanner) put(db int, key []byte, k dumpedKey) error {
	s.copied++
	if k.payload == nil {
		return s.target.Send(db, []byte("DEL"), key)
	}
	expire := strconv.AppendInt(nil, k.expire, 10)
	return s.target.Send(db, []byte("RESTORE"), key, expire, withVersion(k.payload), []byte("ABSTTL"), []byte("REPLACE"))
}

// refusals are keys whose payloads the server cannot read.
type refusals struct {
	lock.Leaf
	keys [][]byte
}

// takeRefusals notes them from now on. Any other refusal ends what the target does.
func (s *scanner) takeRefusals() *refusals {
	list, t := &refusals{}, s.target
	t.take = func(key []byte, _ reply, refused ServerError, _ bool) {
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

// settle waits until everything is done, unless an error has come before.
func (r *refusals) settle(s *scanner, err error) ([][]byte, error) {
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

// withVersion returns a DUMP payload with a version that Larder accepts, or the payload itself, which RESTORE then refuses.
func withVersion(payload []byte) []byte {
	if earlier, err := rdb.Portable(payload); err == nil {
		return earlier
	}
	return payload
}

// targetKey is a key as the target has it.
type targetKey struct {
	print  fingerprint
	expire int64
}

// sendDifferences compares keys with the target's, and sends those that differ. It returns those that have to be sent in parts.
func (s *scanner) sendDifferences(db int, keys [][]byte) (inParts [][]byte, err error) {
	there := make(map[string]targetKey, len(keys))
	if err := s.readTargets(db, keys, there); err != nil { // the answers come meanwhile
		return nil, err
	}
	ours, err := s.from.read(db, keys)
	if err == nil {
		err = s.target.Settle()
	}
	if err != nil {
		return nil, err
	}
	list := s.takeRefusals()
	for i, k := range ours {
		if k.inParts {
			inParts = append(inParts, keys[i])
			continue
		}
		var is targetKey
		if k.payload != nil {
			o, err := rdb.ParseAnyDump(withVersion(k.payload))
			if err != nil {
				inParts = append(inParts, keys[i])
				continue
			}
			is = targetKey{printOf(o), k.expire}
		}
		has := there[string(keys[i])]
		if is.print == has.print && s.from.sameExpiry(is.expire, has.expire) {
			continue
		}
		if has.print == (fingerprint{}) && isOver(is.expire) || is.print == (fingerprint{}) && isOver(has.expire) {
			continue
		}
		s.result.Mended++
		if err := s.put(db, keys[i], k); err != nil {
			return nil, err
		}
	}
	more, err := list.settle(s, err)
	return append(inParts, more...), err
}

// isOver says whether a time to live ends about now, so that one server may have the key still, and the other one not any more.
func isOver(expire int64) bool {
	return expire != 0 && expire < time.Now().Add(time.Second).UnixMilli()
}

// readTargets reads keys from the target. Those that exist are in found once all replies have arrived.
func (s *scanner) readTargets(db int, keys [][]byte, found map[string]targetKey) error {
	var mu lock.Leaf
	t := s.target
	t.take = func(key []byte, r reply, refused ServerError, _ bool) {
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
			p = printOf(o)
		}
		mu.Lock()
		defer mu.Unlock()
		is := found[string(key)]
		if r.text != nil {
			is.print = p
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
