package transfer

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
	"github.com/larder-db/larder/engine/value/rdb"
)

// A key larger than 1 MiB is read a few elements at a time, so that it does not block the source's other clients. So is
// a key whose DUMP payload Larder cannot read. If a client changes the key during the read, the parts may be
// inconsistent; the key is then copied again like any changed key.

// errUnsupported is wrapped by errors about values of a type that Larder does not support.
var errUnsupported = errors.New("unsupported data type")

// valueReader reads values from a server with type-specific commands.
type valueReader struct {
	callBatch   func(q *commandBatch, each replyHandler) error
	missingTTLs *missingTTLSupport
}

const (
	// partBytes is the target size of a reply, and maxPartElements the limit on the elements requested at a time.
	partBytes       = 256 << 10
	maxPartElements = 1 << 10
)

// call sends a single command and returns its reply. An error reply is returned as a ServerError.
func (a valueReader) call(words ...[]byte) (got reply, err error) {
	var q commandBatch
	q.add(words...)
	err = a.callBatch(&q, func(_ int, r reply, refused ServerError) error {
		if refused != "" {
			return refused
		}
		got = r
		got.text = slices.Clone(r.text)
		return nil
	})
	return got, err
}

// partSize is the number of elements that the next request asks for.
type partSize int

// adjust scales p by the size of the last reply so that the next one has about partBytes. p grows at most fourfold.
func (p *partSize) adjust(list [][]byte) {
	size := 1
	for _, e := range list {
		size += len(e) + 1
	}
	*p = max(1, min(*p*4, partSize(int(*p)*partBytes/size), maxPartElements))
}

// text returns p in decimal, as a command argument.
func (p partSize) text() []byte { return strconv.AppendInt(nil, int64(p), 10) }

// syncKeyInParts copies one key, which it reads with type-specific commands. It deletes the key from the target if the
// source does not have it. If compare is set, it leaves a matching key alone. A key of an unsupported type fails with
// errUnsupported or, with SkipUnsupported, is treated as missing.
func (s *scanner) syncKeyInParts(db int, key []byte, compare bool) error {
	from := valueReader{func(q *commandBatch, each replyHandler) error { return s.from.callBatch(db, q, each) }, &s.from.missingTTLs}
	kind, err := from.call([]byte("TYPE"), key)
	if err != nil {
		return err
	}
	typeName := string(kind.text)
	if typeName == "bitmap" { // a type of its own in Kvrocks, which GET reads
		typeName = "string"
	}
	if typeName != "none" && !from.canRead(key, typeName) {
		s.unsupported.recordUnsupported(&rdb.Item{Key: key, Foreign: fmt.Sprintf("%.50q", typeName)})
		if !s.SkipUnsupported {
			return fmt.Errorf("%w: key %.100q has type %.50q; use --skip-unsupported to skip it", errUnsupported, key, typeName)
		}
		typeName = "none"
	}
	it := &rdb.Item{DB: s.targetDB(db), Key: key}
	if typeName != "none" {
		if it.Expire, err = s.from.expireTime(db, key); err != nil {
			return err
		}
	}
	if compare {
		if same, err := s.matchesTarget(from, it, typeName); err != nil || same {
			return err
		}
		s.result.Mended++
	}
	s.copied++
	if typeName != "string" { // SET overwrites a string, so it needs no DEL
		if _, _, err := s.target.Ask(it.DB, true, []byte("DEL"), key); err != nil || typeName == "none" {
			return err
		}
	}
	some := false
	defer s.loader.order.discard()
	err = from.readValue(key, typeName, func(o rdb.Object) error {
		some = true
		return s.loader.sendPart(it, o)
	})
	if err == nil && some && typeName != "string" && typeName != "stream" { // strings and streams already have their TTL
		err = s.loader.finishKey(it)
	}
	return err
}

// expireTime returns the expiry time of a key in Unix milliseconds, or 0 if the key has no TTL or does not exist. If
// the source rejects PEXPIRETIME, it uses TIME and PTTL from then on.
func (o *origin) expireTime(db int, key []byte) (at int64, err error) {
	if o.noExpireTime {
		now, err := o.currentTime(db)
		if err != nil {
			return 0, err
		}
		left, err := o.call(db, "PTTL", string(key))
		if err != nil || left.n < 0 {
			return 0, err
		}
		return now + left.n, nil
	}
	r, err := o.call(db, "PEXPIRETIME", string(key))
	var refused ServerError
	if errors.As(err, &refused) && !isRetryable(refused) {
		o.noExpireTime = true
		return o.expireTime(db, key)
	}
	return max(r.n, 0), err
}

// currentTime returns the source's time in Unix milliseconds. Like dumpKeys, it uses the local clock if the source
// rejects TIME permanently.
func (o *origin) currentTime(db int) (int64, error) {
	r, err := o.call(db, "TIME")
	var refused ServerError
	switch {
	case errors.As(err, &refused) && !isRetryable(refused):
		return time.Now().UnixMilli(), nil
	case err != nil:
		return 0, err
	case len(r.list) != 2:
		return 0, errBadReply
	}
	return timeReplyMillis(r), nil
}

// matchesTarget reports whether the key it.Key has the same type, expiry time and value on the source and the target.
// typeName and it.Expire are the source's type and expiry time, and from reads its value. A key that is missing on both
// sides matches.
func (s *scanner) matchesTarget(from valueReader, it *rdb.Item, typeName string) (bool, error) {
	var ours, has fingerprint
	to := valueReader{func(q *commandBatch, each replyHandler) error {
		return s.target.withControlConn(s.target.nodeOf(it.Key), it.DB, func(c *conn) error { return c.callBatch(q, each) })
	}, &missingTTLSupport{}}
	kind, err := to.call([]byte("TYPE"), it.Key)
	if err != nil || string(kind.text) != typeName {
		return false, err
	}
	if typeName == "none" {
		return true, nil
	}
	end, err := to.call([]byte("PEXPIRETIME"), it.Key)
	if err != nil || !s.from.sameExpiry(it.Expire, max(end.n, 0)) {
		return false, err
	}
	sum := func(p *fingerprint) func(o rdb.Object) error {
		return func(o rdb.Object) error {
			p.add(o)
			return nil
		}
	}
	if err := from.readValue(it.Key, typeName, sum(&ours)); err != nil {
		return false, err
	}
	err = to.readValue(it.Key, typeName, sum(&has))
	return ours == has, err
}

// sendPart writes the next part of a value to the target. Only lists, sets, hashes and sorted sets have more than one
// part, and the caller sets their TTL afterwards. Other types get their TTL here.
func (l *loader) sendPart(it *rdb.Item, o rdb.Object) error {
	switch {
	case o.Kind == value.String:
		set := [][]byte{[]byte("SET"), it.Key, o.String}
		if it.Expire != 0 {
			set = append(set, []byte("PXAT"), strconv.AppendInt(nil, it.Expire, 10))
		}
		_, _, err := l.sink.Ask(it.DB, true, set...)
		return err
	case o.Kind == value.JSON:
		if _, _, err := l.sink.Ask(it.DB, true, []byte("JSON.SET"), it.Key, []byte("$"), document.AppendText(nil, o.String)); err != nil {
			return err
		}
		return l.setExpiry(it)
	case o.Kind == value.Bloom:
		return l.sendBloomFilter(it, o.String)
	case o.Kind == value.Stream:
		return l.sendStream(it, o.Stream)
	case o.Timed != nil:
		for part := range slices.Chunk(slices.Collect(o.Timed), maxPipelined) {
			if err := l.addTimed(it, o.Kind, part); err != nil {
				return err
			}
		}
		return nil
	}
	return l.addInOrder(it, o)
}

// readers maps the name of a type to the function that reads its values. The function calls each for every part.
var readers = map[string]func(a valueReader, key []byte, each func(o rdb.Object) error) error{
	"string": valueReader.readString, "list": valueReader.readList, "set": valueReader.readSet, "hash": valueReader.readHash, "zset": valueReader.readSortedSet, "stream": valueReader.readStream,
	"ReJSON-RL": valueReader.readJSON, "MBbloom--": valueReader.readBloomFilter,
}

// canRead reports whether readValue supports a key's type on this server. Kvrocks has Bloom filters, but no command
// that reads them.
func (a valueReader) canRead(key []byte, typeName string) bool {
	if typeName != "MBbloom--" {
		return readers[typeName] != nil
	}
	_, err := a.call([]byte("BF.SCANDUMP"), key, []byte("0"))
	refused, ok := errors.AsType[ServerError](err)
	return !ok || !strings.Contains(string(refused), "unknown command")
}

// readValue reads a value of the named type, which must be in readers, and calls each for every part. A concurrent
// deletion or change of type is not an error, because the key is then copied again.
func (a valueReader) readValue(key []byte, typeName string, each func(o rdb.Object) error) error {
	err := readers[typeName](a, key, each)
	var refused ServerError
	if errors.As(err, &refused) && isKeyChanged(refused) {
		return nil
	}
	return err
}

// isKeyChanged reports whether an error reply means that a key was deleted or changed while it was being read.
func isKeyChanged(refused ServerError) bool {
	return refused.code() == "WRONGTYPE" || refused.code() == "NOGROUP" || refused == noSuchKey
}

// isUnsupportedCommand reports whether an error reply means that the server lacks the command. Services word that reply
// in many ways, so every permanent error counts unless it is about the key or the user's permissions.
func isUnsupportedCommand(refused ServerError) bool {
	return !isRetryable(refused) && !isKeyChanged(refused) && refused.code() != "NOPERM" && refused.code() != "NOAUTH"
}

// readString reads a whole string with GET, and calls each once unless the key is missing.
func (a valueReader) readString(key []byte, each func(o rdb.Object) error) error {
	r, err := a.call([]byte("GET"), key)
	if err != nil || r.null {
		return err
	}
	return each(rdb.Object{Kind: value.String, String: r.text})
}

// readJSON reads a whole document with JSON.GET, and calls each once unless the key is missing.
func (a valueReader) readJSON(key []byte, each func(o rdb.Object) error) error {
	r, err := a.call([]byte("JSON.GET"), key)
	if err != nil || r.null {
		return err
	}
	o, err := documentOf(r.text)
	if err != nil {
		return err
	}
	return each(o)
}

// readList reads a list with LRANGE, and calls each for every part, from head to tail.
func (a valueReader) readList(key []byte, each func(o rdb.Object) error) error {
	for from, n := 0, partSize(16); ; {
		r, err := a.call([]byte("LRANGE"), key, strconv.AppendInt(nil, int64(from), 10), strconv.AppendInt(nil, int64(from+int(n)-1), 10))
		if err != nil || len(r.list) == 0 {
			return err
		}
		part := texts(r.list)
		if err := each(listOf(part)); err != nil {
			return err
		}
		from += len(part)
		n.adjust(part)
	}
}

// texts returns the text of each reply.
func texts(list []reply) [][]byte {
	all := make([][]byte, len(list))
	for i, r := range list {
		all[i] = r.text
	}
	return all
}

// scan iterates over a collection with SSCAN, HSCAN or ZSCAN, and calls each for every non-empty reply.
func (a valueReader) scan(command string, key []byte, each func(part [][]byte) error) error {
	n := partSize(16)
	for cursor := []byte("0"); ; {
		r, err := a.call([]byte(command), key, cursor, []byte("COUNT"), n.text())
		if err != nil {
			return err
		}
		next, part, err := parseScanReply(r)
		if err == nil && len(part) > 0 {
			err = each(part)
			n.adjust(part)
		}
		if err != nil || string(next) == "0" {
			return err
		}
		cursor = next
	}
}

// readSet reads a set with SSCAN, and calls each for every part. The parts include the members' deadlines.
func (a valueReader) readSet(key []byte, each func(o rdb.Object) error) error {
	return a.scan("SSCAN", key, func(part [][]byte) error {
		members := make([]value.Field, len(part))
		for i, m := range part {
			members[i].Name = m
		}
		o := setOf(part)
		timed, err := a.readDeadlines("SPEXPIRETIME", "MEMBERS", key, members, &a.missingTTLs.members)
		if err != nil {
			return err
		}
		if timed {
			o.Timed = slices.Values(members)
		}
		return each(o)
	})
}

// readSortedSet reads a sorted set with ZSCAN, and calls each for every part.
func (a valueReader) readSortedSet(key []byte, each func(o rdb.Object) error) error {
	return a.scan("ZSCAN", key, func(part [][]byte) error {
		o, err := zsetOf(part)
		if err != nil {
			return err
		}
		return each(o)
	})
}

// readHash reads a hash with HSCAN, and calls each for every part. The parts include the fields' deadlines.
func (a valueReader) readHash(key []byte, each func(o rdb.Object) error) error {
	return a.scan("HSCAN", key, func(part [][]byte) error {
		fields := fieldsOf(part)
		timed, err := a.readDeadlines("HPEXPIRETIME", "FIELDS", key, fields, &a.missingTTLs.fields)
		if err != nil {
			return err
		}
		return each(hashOf(fields, timed))
	})
}

// readDeadlines sends "command key keyword count name...", such as HPEXPIRETIME with FIELDS, and sets the Deadline of
// the hash fields or set members from the reply. It reports whether any of them has one. If the server lacks the
// command, it sets *unsupported and returns no error. It does nothing if *unsupported is set.
func (a valueReader) readDeadlines(command, keyword string, key []byte, fields []value.Field, unsupported *bool) (some bool, err error) {
	if *unsupported {
		return false, nil
	}
	words := [][]byte{[]byte(command), key, []byte(keyword), strconv.AppendInt(nil, int64(len(fields)), 10)}
	for _, f := range fields {
		words = append(words, f.Name)
	}
	r, err := a.call(words...)
	var refused ServerError
	if errors.As(err, &refused) && isUnsupportedCommand(refused) {
		*unsupported = true
		return false, nil
	}
	for i := range r.list {
		if i < len(fields) && r.list[i].n > 0 {
			fields[i].Deadline, some = capDeadline(r.list[i].n), true
		}
	}
	return some, err
}
