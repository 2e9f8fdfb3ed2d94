package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

// origin is a connection to one source master, which is read with ordinary client commands. It pauses after each batch
// of commands, so that the import uses only its share of the source's time.
type origin struct {
	dialer      *Dialer
	address     string
	share       int // percentage of the source's time to use
	conn        *conn
	nextRequest time.Time // earliest time of the next request

	runID    string // run_id of the source at the last connect
	replaced bool   // the run_id has changed: the source was restarted or replaced

	// These fields are set once the source has rejected MEMORY USAGE, PEXPIRETIME, DUMP, or the commands for
	// per-element TTLs.
	noMemoryUsage, noExpireTime, noDump bool
	missingTTLs                         missingTTLSupport
}

// commandBatch holds encoded commands that are pipelined.
type commandBatch struct {
	bytes []byte
	n     int
}

func (q *commandBatch) add(words ...[]byte) {
	q.bytes = replyio.AppendCommand(q.bytes, words...)
	q.n++
}

// replyHandler receives the reply to command i of a commandBatch. refused is empty unless the reply is an error.
type replyHandler func(i int, r reply, refused ServerError) error

// callBatch pipelines commands and calls each for every reply. After each returns an error, callBatch discards the
// remaining replies and returns that error.
func (c *conn) callBatch(q *commandBatch, each replyHandler) (err error) {
	if err := c.setReplyDeadline(); err != nil {
		return err
	}
	if _, err := c.out.Write(q.bytes); err != nil {
		return err
	}
	if err := c.out.Flush(); err != nil {
		return err
	}
	for i := range q.n {
		r, broken := c.read(maxReplyDepth)
		var refused ServerError
		if broken != nil && !errors.As(broken, &refused) {
			return broken
		}
		if err == nil {
			err = each(i, r, refused)
		}
	}
	return err
}

// callBatch waits for the throttle, and then pipelines commands in database db. It returns errSlotsMoved after a
// redirection.
func (o *origin) callBatch(db int, q *commandBatch, each replyHandler) error {
	time.Sleep(time.Until(o.nextRequest))
	begun := time.Now()
	defer func() {
		o.nextRequest = time.Now().Add(time.Since(begun) * time.Duration(100-o.share) / time.Duration(o.share))
	}()
	if err := o.conn.selectDB(db); err != nil {
		return err
	}
	return o.conn.callBatch(q, func(i int, r reply, refused ServerError) error {
		if code := refused.code(); code == "MOVED" || code == "ASK" {
			return errSlotsMoved
		}
		return each(i, r, refused)
	})
}

// errSlotsMoved ends an import from a cluster whose slots have moved to other nodes.
var errSlotsMoved = errors.New("slots of the source have moved to another node")

// call sends a single command and returns its reply. An error reply is returned as a ServerError.
func (o *origin) call(db int, words ...string) (reply, error) {
	var q commandBatch
	args := make([][]byte, len(words))
	for i, w := range words {
		args[i] = []byte(w)
	}
	q.add(args...)
	var got reply
	err := o.callBatch(db, &q, func(_ int, r reply, refused ServerError) error {
		if refused != "" {
			return refused
		}
		got = r
		got.text = bytes.Clone(r.text)
		return nil
	})
	return got, err
}

// connect dials the source unless it is connected, and sets o.replaced if the source's run_id has changed.
func (o *origin) connect() (err error) {
	if o.conn != nil {
		return nil
	}
	if o.conn, err = o.dialer.dial(o.address); err != nil {
		o.conn = nil
		return err
	}
	info, err := o.call(0, "INFO", "server")
	var refused ServerError
	if err != nil && !errors.As(err, &refused) {
		o.disconnect()
		return err
	}
	run := infoField(string(info.text), "run_id")
	o.replaced = o.replaced || o.runID != "" && o.runID != run
	o.runID = run
	return nil
}

// disconnect closes the connection and cancels the pause before the next request.
func (o *origin) disconnect() {
	if o.conn != nil {
		_ = o.conn.Close()
		o.conn = nil
	}
	o.nextRequest = time.Time{} // a delay proportional to a request that timed out would last many minutes
}

// infoField returns the value of a field in an INFO reply, or "".
func infoField(info, name string) string {
	for line := range strings.SplitSeq(info, "\r\n") {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return value
		}
	}
	return ""
}

// scan repeats SCAN from cursor until it has batchKeys keys or reaches the end. It returns the next cursor and the
// keys.
func (o *origin) scan(db int, cursor []byte) (next []byte, keys [][]byte, err error) {
	for next = cursor; len(keys) < batchKeys; {
		r, err := o.call(db, "SCAN", string(next), "COUNT", strconv.Itoa(scanKeys))
		if err != nil {
			return nil, nil, fmt.Errorf("SCAN: %w", err)
		}
		at, more, err := parseScanReply(r)
		if err != nil {
			return nil, nil, err
		}
		keys = append(keys, more...)
		if next = at; string(next) == "0" {
			break
		}
	}
	return next, keys, nil
}

// parseScanReply returns the cursor and the elements in a reply to SCAN, SSCAN, HSCAN or ZSCAN.
func parseScanReply(r reply) (next []byte, list [][]byte, err error) {
	if len(r.list) != 2 || len(r.list[0].text) == 0 {
		return nil, nil, errBadReply
	}
	for _, one := range r.list[1].list {
		list = append(list, one.text)
	}
	return r.list[0].text, list, nil
}

// types returns the TYPE of each key, which is "none" for a missing key.
func (o *origin) types(db int, keys [][]byte) ([]string, error) {
	var q commandBatch
	for _, key := range keys {
		q.add([]byte("TYPE"), key)
	}
	types := make([]string, len(keys))
	err := o.callBatch(db, &q, func(i int, r reply, refused ServerError) error {
		if types[i] = string(r.text); refused != "" {
			return refused
		}
		return nil
	})
	return types, err
}

// lengthCommands maps a type to the command that returns the length of its values.
var lengthCommands = map[string]string{"string": "STRLEN", "list": "LLEN", "set": "SCARD", "zset": "ZCARD", "hash": "HLEN", "stream": "XLEN"}

const (
	// assumedElementBytes is the assumed size of an element if the source does not support MEMORY USAGE.
	assumedElementBytes = 100
	// minAssumedKeyBytes is the minimum assumed size of a collection in that case. Even a few elements can be large, so
	// only a limited number of collections are read together.
	minAssumedKeyBytes = maxReadBytes / 50
)

// estimateSizes estimates the size of each value in bytes, from MEMORY USAGE or else from its length.
func (o *origin) estimateSizes(db int, keys [][]byte) ([]int64, error) {
	sizes := make([]int64, len(keys))
	if !o.noMemoryUsage {
		var q commandBatch
		for _, key := range keys {
			q.add([]byte("MEMORY"), []byte("USAGE"), key)
		}
		var no ServerError
		err := o.callBatch(db, &q, func(i int, r reply, refused ServerError) error {
			sizes[i] = r.n
			if refused != "" {
				no = refused
			}
			return nil
		})
		if err != nil || no == "" {
			return sizes, err
		}
		if isRetryable(no) {
			return nil, no
		}
		o.noMemoryUsage = true
	}
	types, err := o.types(db, keys)
	if err != nil {
		return nil, err
	}
	var lengths commandBatch
	for i, name := range types {
		ask := lengthCommands[name]
		if ask == "" {
			ask = "EXISTS"
		}
		lengths.add([]byte(ask), keys[i])
		sizes[i] = assumedElementBytes
		if ask == "STRLEN" {
			sizes[i] = 1
		}
	}
	err = o.callBatch(db, &lengths, func(i int, r reply, _ ServerError) error {
		if sizes[i] *= r.n; sizes[i] > 0 && types[i] != "string" {
			sizes[i] = max(sizes[i], minAssumedKeyBytes)
		}
		return nil
	})
	return sizes, err
}

// dumpedKey is a key's DUMP payload and expiry time.
type dumpedKey struct {
	payload []byte // nil if the key does not exist
	expire  int64  // in Unix milliseconds; 0 if the key has no TTL
	inParts bool   // the value must be read in parts (scan_parts.go)
}

// dumpKeys reads the payloads and expiry times of keys. If the source rejects DUMP, the payloads are built from the
// replies to type-specific commands.
func (o *origin) dumpKeys(db int, keys [][]byte) ([]dumpedKey, error) {
	dump := make([][][]byte, len(keys))
	for i, key := range keys {
		dump[i] = [][]byte{[]byte("DUMP"), key}
	}
	var types []string
	if o.noDump {
		var err error
		if types, err = o.types(db, keys); err != nil {
			return nil, err
		}
		for i, name := range types {
			dump[i] = append([][]byte{[]byte("EXISTS"), keys[i]}, wholeReaders[name].options...)
			if whole := wholeReaders[name]; whole.command != "" && (name != "hash" || o.missingTTLs.fields) && (name != "set" || o.missingTTLs.members) {
				dump[i][0] = []byte(whole.command)
			} else {
				dump[i], types[i] = dump[i][:2], ""
			}
		}
	}
	all := make([]dumpedKey, len(keys))
	word := "PEXPIRETIME"
	if o.noExpireTime {
		word = "PTTL"
	}
	var q commandBatch
	q.add([]byte("TIME"))
	for i, key := range keys {
		q.add([]byte(word), key)
		q.add(dump[i]...)
	}
	now, expire := time.Now().UnixMilli(), int64(0)
	noExpireTime, noDump := false, false
	err := o.callBatch(db, &q, func(i int, r reply, refused ServerError) error {
		switch {
		case refused != "" && i > 0 && isRetryable(refused):
			return refused
		case i == 0:
			if len(r.list) == 2 {
				now = timeReplyMillis(r)
			}
		case noExpireTime || noDump:
		case i%2 == 1 && refused != "" && !o.noExpireTime:
			noExpireTime = true
		case refused != "" && o.noDump: // the key's type has changed since TYPE
			all[i/2-1] = dumpedKey{inParts: true}
		case refused != "":
			noDump = true
		case i%2 == 1:
			expire = max(r.n, 0)
			if o.noExpireTime && r.n >= 0 {
				expire = now + r.n
			}
		case r.null:
		case o.noDump:
			all[i/2-1] = wholeReaders[types[i/2-1]].toDump(r, expire)
		default:
			all[i/2-1] = dumpedKey{payload: bytes.Clone(r.text), expire: expire}
		}
		return nil
	})
	if o.noExpireTime = o.noExpireTime || noExpireTime; err == nil && (noExpireTime || noDump) { // Redis has PEXPIRETIME since 7.0
		o.noDump = o.noDump || noDump
		return o.dumpKeys(db, keys)
	}
	return all, err
}

// timeReplyMillis converts a reply to TIME to Unix milliseconds.
func timeReplyMillis(r reply) int64 {
	seconds, _ := strconv.ParseInt(string(r.list[0].text), 10, 64)
	micros, _ := strconv.ParseInt(string(r.list[1].text), 10, 64)
	return seconds*1000 + micros/1000
}

// sameExpiry reports whether two expiry times are equal. It allows a difference of up to a second if the source reports
// only remaining TTLs.
func (o *origin) sameExpiry(a, b int64) bool {
	if o.noExpireTime && a != 0 && b != 0 {
		return a-b < 1000 && b-a < 1000
	}
	return a == b
}
