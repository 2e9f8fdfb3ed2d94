package transfer

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// commandSink runs commands: a Target, or the replay of a log.
type commandSink interface {
	Send(db int, args ...[]byte) error
	Ask(db int, twice bool, args ...[]byte) (r reply, was bool, err error)
	AskAll(db int, key []byte, calls [][][]byte, done func(ServerError) bool) error
}

// loader turns the items of a file into commands.
type loader struct {
	to       commandSink
	existing Existing
	now      func() int64     // keys whose time has come then are left out, Unix milliseconds
	exists   func(key []byte) // hears of a key that came in parts, and that was there
	taken    func()           // hears that all parts of a key are there

	due, empty int
	payload    []byte
	skips      bool // the parts of a key that follow
}

// item sends a key with its value, or a part of that. It ignores other items.
func (l *loader) item(it *rdb.Item) error {
	switch {
	case it.Key == nil || it.Foreign != "":
		return nil
	case it.Further:
		return l.further(it)
	}
	return l.key(it)
}

// key sends a key with its value, or the first part of it.
func (l *loader) key(it *rdb.Item) error {
	l.skips = true
	if it.Expire != 0 && it.Expire <= l.now() {
		l.due++
		l.payload = it.Part.AppendDump(l.payload[:0])
		if l.existing == Replace && (it.More || len(l.payload) > largeWhole) { // an import that failed may have left a part, without a time to live
			_, _, err := l.to.Ask(it.DB, true, []byte("DEL"), it.Key)
			return err
		}
		return nil
	}
	if it.Part.IsString() && !it.Protected {
		return l.str(it)
	}
	if it.Part.IsEmpty() {
		l.empty++
		return nil
	}
	l.payload = it.Part.AppendDump(l.payload[:0])
	if len(l.payload) > largeWhole && !it.More {
		switch o, err := it.Part.Object(); {
		case err != nil: // the target says what is wrong
		case o.Kind == value.Stream:
			return l.stream(it, o.Stream)
		case o.Timed != nil:
			return l.timed(it, o)
		}
	}
	if !it.More && !it.Protected {
		return l.to.Send(it.DB, l.restore(it, it.Expire)...)
	}
	if err := l.begin(it); err != nil || l.skips || it.More {
		return err
	}
	return l.end(it) // BLESS has to wait for the answer: the key may have been there, and then stays as it is
}

// restore is the command for what is in payload.
func (l *loader) restore(it *rdb.Item, expire int64) [][]byte {
	args := [][]byte{[]byte("RESTORE"), it.Key, strconv.AppendInt(nil, expire, 10), l.payload, []byte("ABSTTL")}
	if l.existing == Replace {
		args = append(args, []byte("REPLACE"))
	}
	return args
}

// begin sends the first part of a key, which is in payload. If the key stays as it is, skips says so afterwards. It gets its time to live
// when it is whole.
func (l *loader) begin(it *rdb.Item) error {
	if l.existing == Keep { // whose key it is cannot be told any more once a RESTORE has gone astray
		if r, _, err := l.to.Ask(it.DB, true, []byte("EXISTS"), it.Key); err != nil || r.n > 0 {
			if err == nil {
				l.exists(it.Key)
			}
			return err
		}
	}
	_, was, err := l.to.Ask(it.DB, true, l.restore(it, 0)...)
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "BUSYKEY" {
		if !was {
			l.exists(it.Key)
			return nil
		}
		err = nil
	}
	if err != nil {
		return fmt.Errorf("key %.100q: %w", it.Key, err)
	}
	l.skips = false
	return nil
}

func (l *loader) str(it *rdb.Item) error {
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
	return l.to.Send(it.DB, args...)
}

// further adds to a key whose first part has been sent. The key's time to live comes last.
func (l *loader) further(it *rdb.Item) error {
	if l.skips {
		return nil
	}
	o, err := it.Part.Object()
	if errors.Is(err, rdb.ErrEmpty) {
		err = nil
	}
	if err == nil {
		err = l.add(it, o)
	}
	if err == nil && !it.More {
		err = l.end(it)
	}
	return partly(it, err)
}

// end gives a key its protection from eviction and its time to live. All of it is there.
func (l *loader) end(it *rdb.Item) (err error) {
	if it.Protected {
		bless := [][]byte{[]byte("BLESS"), []byte("SET"), it.Key, []byte("NO-EVICT")}
		err = l.to.AskAll(it.DB, it.Key, [][][]byte{bless}, func(ServerError) bool { return false })
	}
	if it.Expire != 0 && err == nil {
		_, _, err = l.to.Ask(it.DB, true, []byte("PEXPIREAT"), it.Key, strconv.AppendInt(nil, it.Expire, 10))
	}
	l.taken()
	return err
}

func partly(it *rdb.Item, err error) error {
	if err != nil {
		return fmt.Errorf("key %.100q, of which a part is there: %w", it.Key, err)
	}
	return nil
}

const (
	// addArgs and addBytes bound a command that adds elements to a collection.
	addArgs  = 1 << 14
	addBytes = 1 << 20
)

// add adds the elements of a part.
func (l *loader) add(it *rdb.Item, o rdb.Object) (err error) {
	name := map[value.Kind]string{value.List: "RPUSH", value.Set: "SADD", value.Hash: "HSET", value.ZSet: "ZADD"}[o.Kind]
	args, size := [][]byte{[]byte(name), it.Key}, 0
	flush := func() bool {
		if len(args) > 2 {
			_, _, err = l.to.Ask(it.DB, o.Kind != value.List, args...)
		}
		args, size = args[:2], 0
		return err == nil
	}
	element := func(words ...[]byte) bool {
		for _, w := range words {
			args = append(args, slices.Clone(w))
			size += len(w)
		}
		return len(args) < addArgs && size < addBytes || flush()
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
