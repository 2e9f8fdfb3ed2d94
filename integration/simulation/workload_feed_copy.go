package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
)

// copiedKey is a key in a feedCopy. It is immutable.
type copiedKey struct {
	kind      string            // the reply of TYPE
	fields    map[string]string // of a hash; a string has one with an empty name
	truncated bool              // the fields are unknown
}

// feedCopy is a consumer that builds a copy of strings and hashes from a feed with old and new values. A record that is
// missing, repeated or out of order has an old value that differs from the copy.
type feedCopy struct {
	client         *client
	history        *history.History
	mayLoseRecords bool // the feed may trim unread records

	keys     map[string]copiedKey
	lastSeqs map[string]int // of the last record applied, by stream
	resets   int            // the number of reset records
	hasGap   bool           // records were lost, so keys without a later record are unknown
}

func (f *feedCopy) clone(c *client) *feedCopy {
	clone := *f
	clone.client, clone.keys, clone.lastSeqs = c, maps.Clone(f.keys), maps.Clone(f.lastSeqs)
	return &clone
}

// isUnordered reports whether a gap may have hidden a handover between streams, after which records cannot be ordered.
func (f *feedCopy) isUnordered() bool { return f.hasGap && (f.client.shards > 1 || f.client.reshards) }

func (f *feedCopy) streams() (keys []string, err error) {
	info, err := f.client.do("FEED.INFO", feedName)
	for _, stream := range byName(info)["streams"].Elements {
		keys = append(keys, byName(stream)["key"].Text)
	}
	return keys, err
}

// poll applies some records of each stream. It returns an error unless there were none left.
func (f *feedCopy) poll() error {
	streams, err := f.streams()
	for _, stream := range streams {
		for _, from := range []string{"0", ">"} { // the reply to a read or an acknowledgement may have been lost
			reply, readErr := f.client.do("XREADGROUP", "GROUP", feedGroup, "consumer", "COUNT", "500", "STREAMS", stream, from)
			if readErr == nil && len(reply.Elements) > 0 && len(reply.Elements[0].Elements[1].Elements) > 0 {
				f.applyEntries(stream, reply.Elements[0].Elements[1].Elements, from == "0")
				readErr = fmt.Errorf("%s had more records", stream)
			}
			if readErr != nil {
				err = readErr
				break
			}
		}
	}
	return err
}

// applyEntries applies and acknowledges entries, up to a handover that must wait for another stream. pending reports
// whether the entries come from the pending list.
func (f *feedCopy) applyEntries(stream string, entries []nodes.Reply, pending bool) {
	ack := []string{"XACK", stream, feedGroup}
	for _, entry := range entries {
		record := byName(entry.Elements[1]) // empty if it was trimmed
		seq, _ := strconv.Atoi(record["seq"].Text)
		if seq > f.lastSeqs[stream]+1 {
			if !pending { // an earlier read may have taken effect late, and left the records in between pending
				break
			}
			f.noteGap(stream, seq)
		}
		if after, _ := strconv.Atoi(record["after_seq"].Text); f.lastSeqs[record["after_stream"].Text] < after && !f.isUnordered() {
			break
		}
		if seq > f.lastSeqs[stream] {
			f.lastSeqs[stream] = seq
			f.apply(record)
		}
		ack = append(ack, entry.Elements[0].Text)
	}
	if len(ack) > 3 {
		_, _ = f.client.do(ack...) // the next poll repeats it
	}
}

func (f *feedCopy) noteGap(stream string, seq int) {
	if !f.mayLoseRecords {
		f.history.AddAnomaly("the feed's stream %s continues with record %d after %d", stream, seq, f.lastSeqs[stream])
	}
	f.hasGap, f.lastSeqs[stream] = true, seq-1
	clear(f.keys)
}

func (f *feedCopy) apply(record map[string]nodes.Reply) {
	key, truncated := record["key"].Text, record["truncated"].Text
	if record["event"].Text == "reset" { // the copy stays valid, because the swarm restores only what it has read
		f.resets++
	}
	if key == "" || f.isUnordered() {
		return
	}
	old, known := f.keys[key]
	if !known {
		old = copiedKey{kind: "none", truncated: f.hasGap}
	}
	hasOldString := old.kind == "string" && !old.truncated && !strings.Contains(truncated, "old")
	if (known || !f.hasGap) && old.kind != record["old_type"].Text || hasOldString && old.fields[""] != record["old"].Text {
		f.history.AddAnomaly("the feed's copy of %s is a %s with %.20q, but record %s (%s) follows a %s with %.20q",
			key, old.kind, old.fields[""], record["seq"].Text, record["event"].Text, record["old_type"].Text, record["old"].Text)
	}
	next := copiedKey{kind: record["type"].Text, fields: map[string]string{}, truncated: strings.Contains(truncated, "value")}
	if _, partial := record["partial"]; partial && next.kind != "none" {
		maps.Copy(next.fields, old.fields)
		next.truncated = next.truncated || old.truncated
	}
	for name, value := range record {
		if prefix, field, _ := strings.Cut(name, "."); prefix == "value" {
			next.fields[field] = value.Text
		} else if prefix == "deleted" {
			delete(next.fields, field)
		}
	}
	f.keys[key] = next
}

// compare returns an error unless all records have been applied, and the copy equals the keys.
func (f *feedCopy) compare() error {
	if err := f.poll(); err != nil || f.isUnordered() {
		return err
	}
	names, err := f.client.keys("*")
	if err != nil {
		return err
	}
	for key := range names {
		recorded := slices.ContainsFunc(feedPrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		if copied, known := f.keys[key]; recorded && (copied.kind == "none" || !known && !f.hasGap) {
			return fmt.Errorf("the copy lacks %s", key)
		}
	}
	for key, copied := range f.keys {
		if copied.kind == "none" {
			continue
		}
		fields, err := f.read(key, copied.kind)
		if err != nil {
			return err
		}
		if !names[key] || !copied.truncated && !maps.Equal(fields, copied.fields) {
			return fmt.Errorf("the copy of %s is %.20q, want %.20q", key, copied.fields, fields)
		}
	}
	return f.poll()
}

// read returns the fields of a string or a hash, as in copiedKey.
func (f *feedCopy) read(key, kind string) (map[string]string, error) {
	if kind == "string" {
		reply, err := f.client.do("GET", key)
		return map[string]string{"": reply.Text}, err
	}
	reply, err := f.client.do("HGETALL", key)
	fields := map[string]string{}
	for name, value := range byName(reply) {
		fields[name] = value.Text
	}
	return fields, err
}
