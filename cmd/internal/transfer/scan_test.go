package transfer

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"iter"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// TestWithAllEventsAddsOnlyMissingFlags checks that the importer adds only the missing flags to the source's notify-keyspace-events.
func TestWithAllEventsAddsOnlyMissingFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"": "AK", "xE": "xEA", "AKE": "AKE", "AE": "AE", "g$lshzxetK": "g$lshzxetKA", "g$lshzxeK": "g$lshzxeKA", "A": "AK",
	} {
		if got := withAllEvents(flags); got != want {
			t.Errorf("withAllEvents(%q) = %q, want %q", flags, got, want)
		}
	}
}

// TestChangedKeyParsesNotifications checks that the database and key are extracted from keyspace and keyevent notifications, even if the
// key contains separators, and that other channels are ignored.
func TestChangedKeyParsesNotifications(t *testing.T) {
	for line, want := range map[string]keyName{
		"__keyspace@0__:a__:b@ set": {0, "a__:b@"}, "__keyspace@12__: del": {12, ""}, "__keyevent@3__:set a__:b": {3, "a__:b"},
	} {
		channel, message, _ := strings.Cut(line, " ")
		if got, ok := changedKey([]byte(channel), []byte(message)); !ok || got != want {
			t.Errorf("%q: %v, %t", line, got, ok)
		}
	}
	for _, channel := range []string{"", "news", "__keyspace@x__:a", "__keyspace@-1__:a", "__keyspace@1", "__other@0__:a"} {
		if got, ok := changedKey([]byte(channel), []byte("set")); ok {
			t.Errorf("%q: %v", channel, got)
		}
	}
}

// TestChangedKeysQueue checks that the queue of changed keys returns each key once, in order of arrival, and reports itself as
// incomplete at its size limit until the next pass starts.
func TestChangedKeysQueue(t *testing.T) {
	c := newChanges()
	for i := range 30 {
		c.add(keyName{i % 3 / 2, fmt.Sprint(i % 15)})
	}
	c.drop(0, [][]byte{[]byte("1"), []byte("none")})
	c.add(keyName{0, "1"})
	if n := c.waiting(); n != 15 {
		t.Errorf("%d keys are queued, want 15", n)
	}
	var got []string
	for {
		db, keys := c.take(4)
		if len(keys) == 0 {
			break
		}
		got = append(got, fmt.Sprintf("%d%s", db, keys))
	}
	if want := "0[0 1 3 4] 0[6 7 9 10] 1[2 5 8 11] 0[12 13] 1[14]"; strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if c.waiting() != 0 || c.mu.bytes != 0 || len(c.mu.order) != 0 || c.isIncomplete() {
		t.Errorf("the queue is not empty: %+v", &c.mu)
	}
	for i := 0; !c.isIncomplete(); i++ {
		if i > maxChangesBytes>>20 {
			t.Fatal("the queue grew beyond its limit")
		}
		c.add(keyName{0, fmt.Sprint(i) + strings.Repeat("x", 1<<20)})
	}
	c.beginPass()
	if c.waiting() != 0 || c.isIncomplete() {
		t.Error("a new pass did not reset the queue")
	}
}

func words(text string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for word := range strings.FieldsSeq(text) {
			if !yield([]byte(word)) {
				return
			}
		}
	}
}

// TestFingerprintsIdentifyValues checks that a value's fingerprint does not depend on how it is split into parts, or on the order of a
// set's members, and that different values have different fingerprints.
func TestFingerprintsIdentifyValues(t *testing.T) {
	of := func(kind value.Kind, parts ...string) (p fingerprint) {
		for _, part := range parts {
			p.add(rdb.Object{Kind: kind, Elements: words(part)})
		}
		return p
	}
	if of(value.Set, "a b c") != of(value.Set, "c", "b a") || of(value.List, "a b c") != of(value.List, "a", "b c") {
		t.Error("equal values have different fingerprints")
	}
	scored := func(score float64) fingerprint {
		return fingerprintOf(rdb.Object{Kind: value.ZSet, Scores: func(yield func([]byte, float64) bool) { yield([]byte("m"), score) }})
	}
	if scored(0) != scored(math.Copysign(0, -1)) {
		t.Error("the scores 0 and -0 have different fingerprints")
	}
	timed := func(deadline int64) fingerprint {
		f := value.Field{Name: []byte("f"), Value: []byte("v"), Deadline: deadline}
		return fingerprintOf(rdb.Object{Kind: value.Hash, Timed: slices.Values([]value.Field{f})})
	}
	plain := fingerprintOf(rdb.Object{Kind: value.Hash, Fields: func(yield func(f, v []byte) bool) { yield([]byte("f"), []byte("v")) }})
	if timed(0) != plain {
		t.Error("a field without a TTL has a different fingerprint in a hash with field TTLs")
	}
	stream := func(last uint64, pending ...uint64) fingerprint {
		return fingerprintOf(rdb.Object{Kind: value.Stream, Stream: &rdb.Stream{
			Last: value.EntryID{Ms: last}, Entries: func(func(value.EntryID, [][]byte) bool) {},
			Groups: []rdb.StreamGroup{{Name: []byte("g"), Consumers: []rdb.StreamConsumer{{Name: []byte("c"), Pending: func(yield func(value.EntryID) bool) {
				for _, id := range pending {
					if !yield(value.EntryID{Ms: id}) {
						return
					}
				}
			}}}}},
		}})
	}
	all := []fingerprint{
		{}, of(value.Set, "a b"), of(value.Set, "ab"), of(value.List, "a b"), of(value.List, "b a"), of(value.Set, "a"), scored(1), scored(2),
		timed(1), timed(2), plain, stream(1), stream(2), stream(1, 1), stream(1, 2), fingerprintOf(rdb.Object{Kind: value.String}),
		fingerprintOf(rdb.Object{Kind: value.String, String: []byte("a")}),
	}
	for i, p := range all {
		if at := slices.Index(all, p); at != i {
			t.Errorf("fingerprint %d equals fingerprint %d", i, at)
		}
	}
}

// TestPayloadOfLaterRDBVersionIsReadable checks that withVersion makes a DUMP payload of a later RDB version readable without modifying
// its input, and returns other payloads unchanged.
func TestPayloadOfLaterRDBVersionIsReadable(t *testing.T) {
	payload, err := rdb.AppendDump(nil, rdb.Object{Kind: value.String, String: []byte("value")})
	if err != nil {
		t.Fatal(err)
	}
	if got := withVersion(payload); &got[0] != &payload[0] {
		t.Error("a payload of a known version was copied")
	}
	binary.LittleEndian.PutUint16(payload[len(payload)-10:], 80)
	sum := ^crc64.Update(^uint64(0), crc64.MakeTable(0x95ac9329ac4bc9b5), payload[:len(payload)-8])
	binary.LittleEndian.PutUint64(payload[len(payload)-8:], sum)
	before := string(payload)
	if o, err := rdb.ParseDump(withVersion(payload)); err != nil || string(o.String) != "value" || string(payload) != before {
		t.Errorf("%q, %v", o.String, err)
	}
	if got := withVersion([]byte("short")); string(got) != "short" {
		t.Errorf("%q", got)
	}
}

// TestPartSizeAdaptsToElementSize checks that the number of elements requested from a large value converges so that a reply is near
// partBytes, for any element size.
func TestPartSizeAdaptsToElementSize(t *testing.T) {
	for _, size := range []int{0, 10, 1000, 10 << 20} {
		n := partSize(16)
		for range 10 {
			n.adjust(slices.Repeat([][]byte{make([]byte, size)}, int(n)))
		}
		if want := max(1, min(maxPartElements, partBytes/(size+1))); int(n) > want || int(n) < want/2 {
			t.Errorf("%d elements of %d bytes", n, size)
		}
	}
}

// TestPassDelayGrowsAfterNotification checks that full scans of the source become less frequent once it has sent a notification for a
// write. Notifications of expiry alone do not have that effect.
func TestPassDelayGrowsAfterNotification(t *testing.T) {
	c := newChanges()
	c.addMessage([]byte("__keyspace@0__:a"), []byte("expired"))
	c.addMessage([]byte("__keyevent@0__:expired"), []byte("a"))
	if got := c.passDelay(time.Minute); got != passDelayFactor*time.Minute || c.waiting() != 1 {
		t.Errorf("the delay is %s after a notification of expiry", got)
	}
	c.addMessage([]byte("__keyevent@0__:set"), []byte("a"))
	if got := c.passDelay(time.Minute); got != minNotifiedPassDelay {
		t.Errorf("the delay is %s after a notification of a write", got)
	}
	if got := c.passDelay(minNotifiedPassDelay); got != passDelayFactor*minNotifiedPassDelay {
		t.Errorf("the delay is %s after a long pass", got)
	}
}

// TestEstimateSizesWithoutMemoryUsage checks that key sizes are estimated from types and lengths if the source does not
// support MEMORY USAGE.
func TestEstimateSizesWithoutMemoryUsage(t *testing.T) {
	clientEnd, sourceEnd := net.Pipe()
	source := &conn{Conn: sourceEnd, in: bufio.NewReader(sourceEnd)}
	defer sourceEnd.Close()
	go func() {
		answers := map[string]string{"MEMORY": "-ERR unknown command\r\n", "STRLEN": ":7\r\n", "HLEN": ":3\r\n", "LLEN": ":100000\r\n", "EXISTS": ":0\r\n"}
		for {
			command, err := source.read(maxReplyDepth) // a command is encoded like an array reply
			if err != nil {
				return
			}
			answer := answers[string(command.list[0].text)]
			if answer == "" { // TYPE
				answer = "+" + string(command.list[1].text) + "\r\n"
			}
			if _, err := sourceEnd.Write([]byte(answer)); err != nil {
				return
			}
		}
	}()
	o := &origin{share: 100, conn: &conn{Conn: clientEnd, in: bufio.NewReader(clientEnd), out: bufio.NewWriter(clientEnd)}}
	defer o.disconnect()
	for name, want := range map[string]int64{"string": 7, "hash": minAssumedKeyBytes, "list": 100000 * assumedElementBytes, "none": 0} {
		if got, err := o.estimateSizes(0, [][]byte{[]byte(name)}); err != nil || got[0] != want {
			t.Errorf("%s: %d, %v", name, got, err)
		}
	}
}

// TestParseKeyspaceInfo checks that the counts of keys and of keys with a TTL are parsed for each database in INFO, and that malformed
// lines are ignored.
func TestParseKeyspaceInfo(t *testing.T) {
	got := parseKeyspaceInfo("# Keyspace\r\ndb0:keys=5,expires=0,avg_ttl=0\r\ndb12:keys=70,expires=1,avg_ttl=3,subexpiry=0\r\nother:keys=1\r\ndb1:keys=x\r\n")
	if len(got) != 2 || got[0] != (keyCounts{5, 0}) || got[12] != (keyCounts{70, 1}) {
		t.Errorf("%v", got)
	}
}

// TestFollowingWaitsForAllMasters checks that the import reports "following" only when every master is copied, since users may stop it then.
func TestFollowingWaitsForAllMasters(t *testing.T) {
	quick, slow, step := new(scanner), new(scanner), ""
	shareProgress([]*scanner{quick, slow}, func(sum Scanning) { step = sum.Step })
	quick.totals.update(quick, Scanning{Step: following})
	if step != copying {
		t.Errorf("before the second master has reported, the step is %q", step)
	}
	slow.totals.update(slow, Scanning{Step: following})
	if step != following {
		t.Errorf("when both follow, the step is %q", step)
	}
}

// TestDatabasesAreProbed checks that the databases of a source are found even if its INFO keyspace does not list them.
func TestDatabasesAreProbed(t *testing.T) {
	for name, c := range map[string]struct {
		info          string
		ignoresSelect bool
		want          []int
	}{
		"Redis":   {info: "db1:keys=5,expires=0\r\n", want: []int{1}},
		"Pika":    {info: "db0 Strings_keys=0, expires=0, invalid_keys=0\r\n", want: []int{0, 2}},
		"Kvrocks": {info: "last_dbsize_scan_timestamp:0\r\ndb0:keys=0,expires=0\r\n", ignoresSelect: true, want: []int{0}},
	} {
		selected := 0
		source := startMock(t, func(command string) string {
			word, rest, _ := strings.Cut(command, " ")
			switch {
			case word == "INFO":
				return fmt.Sprintf("$%d\r\n%s\r\n", len(c.info), c.info)
			case word == "SCAN" && selected == 1:
				return "*2\r\n$1\r\n0\r\n" + list()
			case word == "SCAN":
				return "*2\r\n$1\r\n0\r\n" + list("key")
			case word != "SELECT" || c.ignoresSelect:
			case atoiOrZero(rest) > 2:
				return "-ERR DB index is out of range\r\n"
			default:
				selected = atoiOrZero(rest)
			}
			return "+OK\r\n"
		})
		dbs, err := (&origin{share: 100, conn: source.dial(t)}).databases()
		if got := slices.Sorted(maps.Keys(dbs)); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got the databases %v and %v, want %v", name, got, err, c.want)
		}
	}
}
