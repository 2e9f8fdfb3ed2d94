package transfer

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// commandSink runs commands. It is implemented by Target, which documents the methods, and by replay.
type commandSink interface {
	Send(db int, args ...[]byte) error
	Ask(db int, idempotent bool, args ...[]byte) (r reply, repeated bool, err error)
	AskAll(db int, key []byte, calls [][][]byte, done func(ServerError) bool) error
}

// loader converts the items of an RDB file to commands.
type loader struct {
	sink        commandSink
	existing    Existing
	now         func() int64     // Unix time in milliseconds; keys that have expired by then are skipped
	onExists    func(key []byte) // called when a multi-part key is skipped because it exists
	onWritten   func()           // called when all parts of a multi-part key have been sent
	order       *elementOrder    // nil to send the elements of large collections as they come
	interrupted func() error     // if set, is polled between the commands that add elements

	// numbers of skipped keys
	expired, empty int
	payload        []byte
	skipParts      bool // ignore the remaining parts of the current key
}

// sendItem sends a key with its value, or one part of the value. It ignores function libraries and unsupported items.
func (l *loader) sendItem(it *rdb.Item) error {
	switch {
	case it.Key == nil || it.Foreign != "":
		return nil
	case it.Further:
		return l.sendNextPart(it)
	}
	return l.sendKey(it)
}

// sendKey sends a key with its value, or with the first part of a large value. It counts and skips expired keys and
// empty collections. With the Replace policy, it deletes a large expired key from the target.
func (l *loader) sendKey(it *rdb.Item) error {
	l.skipParts = true
	if it.Expire != 0 && it.Expire <= l.now() {
		l.expired++
		l.payload = it.Part.AppendDump(l.payload[:0])
		// a failed import may have left a partial value without a TTL
		if l.existing == Replace && (it.More || len(l.payload) > largeValueBytes) {
			_, _, err := l.sink.Ask(it.DB, true, []byte("DEL"), it.Key)
			return err
		}
		return nil
	}
	if it.Part.IsString() && !it.Protected {
		return l.sendString(it)
	}
	if it.Part.IsEmpty() {
		l.empty++
		return nil
	}
	l.payload = it.Part.AppendDump(l.payload[:0])
	if len(l.payload) > largeValueBytes && !it.More {
		switch o, err := it.Part.Object(); {
		case err != nil: // let the target report the problem
		case o.Kind == value.Stream:
			return l.sendStream(it, o.Stream)
		case o.Timed != nil:
			return l.sendTimed(it, o)
		}
	}
	if !it.More && !it.Protected {
		return l.sink.Send(it.DB, l.restoreCommand(it, it.Expire)...)
	}
	if err := l.beginKey(it); err != nil || l.skipParts || it.More {
		return err
	}
	return l.finishKey(it) // BLESS must wait for the reply to RESTORE: an existing key stays unchanged
}

// restoreCommand returns the RESTORE command for l.payload.
func (l *loader) restoreCommand(it *rdb.Item, expire int64) [][]byte {
	args := [][]byte{[]byte("RESTORE"), it.Key, strconv.AppendInt(nil, expire, 10), l.payload, []byte("ABSTTL")}
	if l.existing == Replace {
		args = append(args, []byte("REPLACE"))
	}
	return args
}

// beginKey creates a multi-part key from its first part, which is in l.payload. The TTL is set later, by finishKey.
// l.skipParts remains set if the key exists and is to be kept.
func (l *loader) beginKey(it *rdb.Item) error {
	if l.existing == Keep { // check first: after a lost reply to RESTORE, the key's origin would be unknown
		if r, _, err := l.sink.Ask(it.DB, true, []byte("EXISTS"), it.Key); err != nil || r.n > 0 {
			if err == nil {
				l.onExists(it.Key)
			}
			return err
		}
	}
	_, repeated, err := l.sink.Ask(it.DB, true, l.restoreCommand(it, 0)...)
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "BUSYKEY" {
		if !repeated {
			l.onExists(it.Key)
			return nil
		}
		err = nil
	}
	if err != nil {
		return fmt.Errorf("key %.100q: %w", it.Key, err)
	}
	l.skipParts = false
	return nil
}

// sendString sends a string key with SET.
func (l *loader) sendString(it *rdb.Item) error {
	o, err := it.Part.Object()
	if err != nil {
		return err
	}
	args := append(make([][]byte, 0, 6), []byte("SET"), it.Key, o.String)
	if l.existing != Replace {
		args = append(args, []byte("NX"))
	}
	if it.Expire != 0 {
		args = append(args, []byte("PXAT"), strconv.AppendInt(nil, it.Expire, 10))
	}
	return l.sink.Send(it.DB, args...)
}

// sendNextPart appends a part to a key whose first part has been sent, and finishes the key after its last part.
func (l *loader) sendNextPart(it *rdb.Item) error {
	if l.skipParts {
		return nil
	}
	o, err := it.Part.Object()
	if errors.Is(err, rdb.ErrEmpty) {
		err = nil
	}
	if err == nil {
		err = l.addInOrder(it, o)
	}
	if err == nil && !it.More {
		err = l.finishKey(it)
	}
	return partialKeyError(it, err)
}

// finishKey sets the eviction protection and the TTL of a key after its last part. Once the value is complete, it calls
// l.onWritten even if that fails.
func (l *loader) finishKey(it *rdb.Item) (err error) {
	if err := l.sendCollected(it); err != nil {
		return err
	}
	if it.Protected {
		bless := [][]byte{[]byte("BLESS"), []byte("SET"), it.Key, []byte("NO-EVICT")}
		err = l.sink.AskAll(it.DB, it.Key, [][][]byte{bless}, func(ServerError) bool { return false })
	}
	if it.Expire != 0 && err == nil {
		_, _, err = l.sink.Ask(it.DB, true, []byte("PEXPIREAT"), it.Key, strconv.AppendInt(nil, it.Expire, 10))
	}
	l.onWritten()
	return err
}

// partialKeyError adds to err that the key is only partially imported. It returns nil if err is nil.
func partialKeyError(it *rdb.Item, err error) error {
	if err != nil {
		return fmt.Errorf("key %.100q is only partially imported: %w", it.Key, err)
	}
	return nil
}

const (
	// maxAddArgs and maxAddBytes limit a command that adds elements to a collection.
	maxAddArgs  = 1 << 14
	maxAddBytes = 1 << 20
)

// addElements adds the elements of o to a list, set, hash or sorted set, in as many commands as necessary.
func (l *loader) addElements(it *rdb.Item, o rdb.Object) (err error) {
	name := map[value.Kind]string{value.List: "RPUSH", value.Set: "SADD", value.Hash: "HSET", value.ZSet: "ZADD"}[o.Kind]
	args, size := [][]byte{[]byte(name), it.Key}, 0
	flush := func() bool {
		if l.interrupted != nil {
			err = l.interrupted()
		}
		if len(args) > 2 && err == nil {
			_, _, err = l.sink.Ask(it.DB, o.Kind != value.List, args...)
		}
		args, size = args[:2], 0
		return err == nil
	}
	element := func(words ...[]byte) bool {
		for _, w := range words {
			args = append(args, slices.Clone(w))
			size += len(w)
		}
		return len(args) < maxAddArgs && size < maxAddBytes || flush()
	}
	switch o.Kind {
	case value.Hash:
		for f, v := range o.Fields {
			if !element(f, v) {
				return err
			}
		}
	case value.ZSet:
		for member, score := range o.Scores {
			if !element(strconv.AppendFloat(nil, score, 'g', -1, 64), member) {
				return err
			}
		}
	case value.List, value.Set:
		for e := range o.Elements {
			if !element(e) {
				return err
			}
		}
	}
	flush()
	return err
}
