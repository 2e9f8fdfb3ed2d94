package client

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Change is a record of a change feed. docs/feeds.md describes the records.
type Change struct {
	Stream string // the stream that has the record
	ID     string
	Seq    uint64 // the record's number in its stream

	Event   string    // a keyspace event such as "set", "del" or "expired", or "flush" or "reset"
	Key     string    // empty for "flush" and "reset"; see Flushes and Feed.OnReset
	Type    string    // the key's type afterwards, as TYPE returns it; "none" if the key was removed
	Expires time.Time // zero if the key has no TTL
	Value   string    // of a string or JSON document
	Old     string    // the value before the change, if the feed records old values

	// Partial means that Elements and OldElements have only the fields or members that the command named.
	Partial bool
	// Truncated and OldTruncated mean that the value exceeded MAXVALUE, and is missing.
	Truncated, OldTruncated bool

	Fields map[string]string // the complete record
}

// The events of the records that hand slots over between streams, or report a break in their history.
const (
	eventReset    = "reset"
	eventSlotsIn  = "slots_in"
	eventSlotsOut = "slots_out"
)

// Elements returns the fields of a hash with their values, the members of a set, the members of a sorted set with their
// scores, or the elements of a list by index.
func (c *Change) Elements() map[string]string { return c.withPrefix("value.") }

// OldElements is like Elements, for the value before the change.
func (c *Change) OldElements() map[string]string { return c.withPrefix("old.") }

// Deleted returns the fields or members that a Partial change has removed, in no particular order.
func (c *Change) Deleted() (names []string) {
	for name := range c.withPrefix("deleted.") {
		names = append(names, name)
	}
	return names
}

func (c *Change) withPrefix(prefix string) map[string]string {
	found := map[string]string{}
	for name, value := range c.Fields {
		if element, ok := strings.CutPrefix(name, prefix); ok {
			found[element] = value
		}
	}
	return found
}

// Flushes reports whether the change is a flush that has removed key. Each shard flushes only its own keys.
func (c *Change) Flushes(key string) bool {
	if c.Event != "flush" {
		return false
	}
	slot := hashSlot(key)
	for span := range strings.FieldsSeq(c.Fields["slots"]) {
		from, to, _ := strings.Cut(span, "-")
		if parseNumber(from) <= slot && slot <= parseNumber(to) {
			return true
		}
	}
	return false
}

// hashSlot returns the slot of a key in Redis Cluster.
func hashSlot(key string) uint64 {
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			key = tag
		}
	}
	var crc uint16
	for _, c := range []byte(key) {
		crc ^= uint16(c) << 8
		for range 8 {
			crc = crc<<1 ^ crc>>15*0x1021
		}
	}
	return uint64(crc % 16384)
}

// parseChanges converts the reply of XREAD for one stream.
func parseChanges(stream string, reply any) (changes []Change) {
	if list := replyList(reply); len(list) == 1 { // RESP2
		reply = list[0]
	}
	for _, entry := range replyList(replyMap(reply)[stream]) {
		parts := replyList(entry)
		if len(parts) != 2 {
			continue
		}
		f := map[string]string{}
		for name, value := range replyMap(parts[1]) {
			f[name] = replyText(value)
		}
		c := Change{
			Stream: stream, ID: replyText(parts[0]), Seq: parseNumber(f["seq"]), Event: f["event"], Key: f["key"], Type: f["type"], Value: f["value"], Old: f["old"],
			Partial: f["partial"] != "", Truncated: strings.Contains(f["truncated"], "value"), OldTruncated: strings.Contains(f["truncated"], "old"), Fields: f,
		}
		if at := parseNumber(f["expires"]); at != 0 {
			c.Expires = time.UnixMilli(int64(at))
		}
		changes = append(changes, c)
	}
	return changes
}

// entryID is the ID of a stream entry.
type entryID struct{ ms, seq uint64 }

func parseEntryID(text string) entryID {
	ms, seq, _ := strings.Cut(text, "-")
	return entryID{parseNumber(ms), parseNumber(seq)}
}

func (a entryID) String() string { return fmt.Sprintf("%d-%d", a.ms, a.seq) }

func (a entryID) before(b entryID) bool { return a.ms < b.ms || a.ms == b.ms && a.seq < b.seq }

// The following functions return the zero value for input of another form.

func parseNumber(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}

func replyText(reply any) string {
	text, _ := reply.(string)
	return text
}

func replyNumber(reply any) int64 {
	n, _ := reply.(int64)
	return n
}

func replyList(reply any) []any {
	list, _ := reply.([]any)
	return list
}

// replyMap converts a map of either client library, or an array of alternating names and values.
func replyMap(reply any) map[string]any {
	m := map[string]any{}
	switch reply := reply.(type) {
	case map[string]any:
		return reply
	case map[any]any:
		for name, value := range reply {
			m[replyText(name)] = value
		}
	case []any:
		for i := 0; i+1 < len(reply); i += 2 {
			m[replyText(reply[i])] = reply[i+1]
		}
	}
	return m
}
