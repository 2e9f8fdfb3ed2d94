package command

// The oracle runs every command twice, on a real redis-server 7.0 and on our handlers, and compares the bytes of the
// two replies.
//
//	o := newOracle(t)           // starts a redis-server (the test is skipped without one; in CI=true it fails)
//	o.Do("SET", "k", "v")       // both sides; replies must be equal; returns our reply, encoded
//	o.Line(`SET k "a\x00b"`)    // the same for a line with redis-cli's quoting
//	o.Lines("SET k v\nGET k")   // many lines; # begins a comment line; "%list k" is PutList, "%key k" CompareKey,
//	                            // "%newer …" Newer, "%old …" Old
//	o.Table("strings.txt")      // the lines of testdata/strings.txt, in both protocols; tables_test.go runs all tables
//	o.RESP(3)                   // both sides speak RESP3 from here on
//	o.Select(1)                 // both sides use database 1 from here on
//	o.PutList("k")              // k holds a list on both sides: for WRONGTYPE
//	o.Newer("ZRANK z a WITHSCORE => *-1 | _") // for commands that 7.0 lacks: our expected reply, in RESP2 and, if it differs, in RESP3;
//	                            // a space stands for CRLF, _ for a space in an error, and __ for _;
//	                            // a line that begins with ' has Go's escapes, and may be empty
//	o.Old("XSETID s 1-1")       // like Line, with our side at feature level 1, whose log entries must behave as in 7.0
//	o.CompareKey("k")           // value, encoding and rough TTL of one key
//	o.Theirs("DEBUG", …)        // redis-server alone; o.Ours(…) is our side alone
//
// Do compares the events that the command caused as well; see events_test.go.
//
// Both sides use the real clock, but read it at different times. Replies that depend on the time therefore need
//
//	o.DoNear(2000, "PTTL", "k") // equal, but integers may differ by up to 2000
//
// and tests use only TTLs far in the future or the past. Where Redis does not define an order, o.DoSet compares the elements of the
// top-level array as a multiset.
//
// Our side's keyspace is in space_test.go.

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/redistest"
)

type oracle struct {
	t     testing.TB
	redis *redistest.Client
	space *space
	proto int
	db    int

	events eventOracle
	clock  int64 // Unix milliseconds; if 0, began or the real time is used
	began  int64 // without a redis-server, the clock is frozen at this time

	recording *record // if set, it receives the replies of redis-server
	replay    *record // if set, it takes the place of redis-server
}

func (o *oracle) now() int64 {
	if o.clock != 0 {
		return o.clock
	}
	if o.began != 0 {
		return o.began
	}
	return time.Now().UnixMilli()
}

func newOracle(t testing.TB) *oracle {
	t.Helper()
	o := &oracle{t: t, proto: 2, space: newSpace(t)}
	server := startRedis(t)
	o.redis = server.Dial()
	o.listen(server.Dial())
	return o
}

// startRedis starts a redis-server that lives as long as the test.
func startRedis(t testing.TB) *redistest.Server {
	t.Helper()
	return redistest.Start(t, "--enable-debug-command", "yes")
}

// Do runs a command on both sides; the replies must be equal, byte by byte.
func (o *oracle) Do(args ...string) string {
	o.t.Helper()
	if len(args) > 1 && strings.EqualFold(args[0], "OBJECT") && strings.EqualFold(args[1], "ENCODING") && o.space.level == 0 {
		o.space.level = 1 // later entries have the names of Redis 7.2
		defer func() { o.space.level = 0 }()
	}
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if ours != theirs {
		o.t.Errorf("RESP%d %s\n ours   %s\n theirs %s", o.proto, quoteArgs(args), shorten(ours), shorten(theirs))
	}
	o.compareEvents(args)
	return ours
}

// Line is Do for a line with redis-cli's quoting.
func (o *oracle) Line(line string) string {
	o.t.Helper()
	return o.Do(redistest.Words(o.t, line)...)
}

// Lines runs each line with Line. It skips empty lines and comments, and interprets the % directives.
func (o *oracle) Lines(text string) {
	o.t.Helper()
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		word, key, _ := strings.Cut(line, " ")
		switch {
		case line == "" || line[0] == '#':
		case word == "%list":
			o.PutList(key)
		case word == "%key":
			o.CompareKey(key)
		case word == "%near":
			o.DoNear(clockTolerance, redistest.Words(o.t, key)...)
		case word == "%newer":
			o.Newer(key)
		case word == "%old":
			o.Old(key)
		default:
			o.Line(line)
		}
	}
}

// clockTolerance is the allowed difference between times, in milliseconds.
const clockTolerance = 60_000

// Old is like Line for an entry of feature level 1, for commands whose reply changed at later levels.
func (o *oracle) Old(line string) {
	o.t.Helper()
	o.space.level = 1
	defer func() { o.space.level = 0 }()
	o.Line(line)
}

// Newer compares our reply to a line with the one that newer versions are documented to give.
func (o *oracle) Newer(text string) {
	o.t.Helper()
	line, want, ok := strings.Cut(text, " => ")
	if !ok {
		o.t.Fatalf("no reply in %q", text)
	}
	want, want3, differs := strings.Cut(want, " | ")
	if differs && o.proto == 3 {
		want = want3
	}
	parts := strings.Split(want, " ")
	for i, part := range parts {
		if strings.HasPrefix(part, "-") || strings.HasPrefix(part, "+") {
			parts[i] = strings.NewReplacer("__", "_", "_", " ").Replace(part)
		} else if escaped, ok := strings.CutPrefix(part, "'"); ok {
			parts[i] = redistest.Words(o.t, `"`+escaped+`"`)[0]
		}
	}
	want = strings.Join(parts, "\r\n")
	if ours := o.Ours(redistest.Words(o.t, line)...); ours != want+"\r\n" {
		o.t.Errorf("RESP%d %s\n ours   %s\n wanted %q", o.proto, line, shorten(ours), want)
	}
}

// Table is Lines for a file in testdata, once in each protocol, each time from an empty database.
func (o *oracle) Table(file string) {
	o.t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", file))
	if err != nil {
		o.t.Fatal(err)
	}
	for _, version := range []int{2, 3} {
		o.Flush()
		o.RESP(version)
		o.Lines(string(text))
	}
}

// Flush empties both sides.
func (o *oracle) Flush() {
	o.Theirs("FLUSHALL")
	o.space.write(o.now(), 0, func(tx *keyspace.Tx) {
		for db := range keyspace.Databases {
			tx.Flush(db)
		}
	})
}

// DoNear is Do, but integers may differ by up to slack.
func (o *oracle) DoNear(slack int64, args ...string) string {
	o.t.Helper()
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if !nearlyEqual(ours, theirs, slack) {
		o.t.Errorf("RESP%d %s\n ours   %s\n theirs %s (may differ by %d)",
			o.proto, quoteArgs(args), shorten(ours), shorten(theirs), slack)
	}
	return ours
}

// DoSet is like Do, but the elements of an array may be in any order.
func (o *oracle) DoSet(args ...string) string {
	o.t.Helper()
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if !slices.Equal(sortedElements(o.t, ours), sortedElements(o.t, theirs)) {
		o.t.Errorf("RESP%d %s (in any order)\n ours   %s\n theirs %s",
			o.proto, quoteArgs(args), shorten(ours), shorten(theirs))
	}
	return ours
}

// RESP switches both sides to a version of the protocol.
func (o *oracle) RESP(version int) {
	o.Theirs("HELLO", strconv.Itoa(version))
	o.proto = version
}

// Select switches both sides to a database.
func (o *oracle) Select(db int) {
	o.Theirs("SELECT", strconv.Itoa(db))
	o.db = db
}

// PutList makes key a list of one element on both sides.
func (o *oracle) PutList(key string) {
	o.Theirs("DEL", key)
	o.Theirs("RPUSH", key, "x")
	o.space.write(o.now(), o.db, func(tx *keyspace.Tx) {
		tx.Delete(o.db, []byte(key))
		tx.List(o.db, []byte(key)).Insert(0, []byte("x"))
	})
}

// CompareKey compares a key's type and digest, a string's value and encoding, and the TTL to within a few seconds.
func (o *oracle) CompareKey(key string) {
	o.t.Helper()
	var found bool
	var e keyspace.Entry
	now := o.now()
	o.space.write(now, o.db, func(tx *keyspace.Tx) {
		if e, found = tx.Peek(o.db, []byte(key)); found {
			e.Value = bytes.Clone(tx.Whole(o.db, []byte(key), e))
		}
	})
	ttl := int64(-2)
	switch {
	case found && e.Expire != 0:
		ttl = e.Expire - now
	case found:
		ttl = -1
	}
	if theirs := o.Theirs("PTTL", key); !nearlyEqual(fmt.Sprintf(":%d\r\n", ttl), theirs, 5000) {
		o.t.Errorf("%q: TTL %d, theirs %s", key, ttl, shorten(theirs))
	}
	o.CompareDigest(key)
	if !found || e.Kind != value.String {
		o.Do("TYPE", key)
		return
	}
	if theirs := o.Theirs("GET", key); theirs != string(o.encodeBulk(e.Value)) {
		o.t.Errorf("%q holds %s, theirs %s", key, shorten(string(e.Value)), shorten(theirs))
	}
	if theirs := o.Theirs("OBJECT", "ENCODING", key); theirs != string(o.encodeBulk([]byte(expectedEncoding(e)))) {
		o.t.Errorf("%q is %s, theirs %s; holds %s", key, expectedEncoding(e), shorten(theirs), shorten(string(e.Value)))
	}
}

// CompareDigest compares the digests of a key's value, whatever its kind.
func (o *oracle) CompareDigest(key string) {
	o.t.Helper()
	var ours Digest
	o.space.write(o.now(), o.db, func(tx *keyspace.Tx) {
		ours = Digest{}
		if e, ok := tx.Peek(o.db, []byte(key)); ok {
			ours = DigestValue(tx, o.db, []byte(key), e)
		}
	})
	if theirs := o.Theirs("DEBUG", "DIGEST-VALUE", key); theirs != "*1\r\n+"+ours.String()+"\r\n" {
		o.t.Errorf("%q: digest %s, theirs %s", key, ours, shorten(theirs))
	}
}

// expectedEncoding returns the expected OBJECT ENCODING of a string.
func expectedEncoding(e keyspace.Entry) string {
	_, isInt := value.ParseInt(e.Value)
	switch {
	case e.Enc == value.Raw:
		return "raw"
	case e.Enc == value.Natural && isInt:
		return "int"
	case len(e.Value) <= 44:
		return "embstr"
	default:
		return "raw"
	}
}

// Ours runs a command on our side alone and returns the encoded reply.
func (o *oracle) Ours(args ...string) string {
	o.t.Helper()
	o.events.ours = o.events.ours[:0]
	desc, name := Lookup([]byte(args[0])), args[0]
	if desc != nil && desc.Sub != nil && len(args) > 1 {
		desc, name = desc.Subcommand([]byte(args[1])), name+"|"+args[1]
	}
	if desc == nil {
		o.t.Fatalf("unknown command %s", name)
	}
	w := &respWriter{proto: o.proto}
	if desc.Arity > 0 && len(args) != desc.Arity || len(args) < -desc.Arity {
		w.Error("ERR wrong number of arguments for '" + strings.ToLower(name) + "' command")
		return string(w.out)
	}
	raw := make([][]byte, len(args))
	for i, a := range args {
		raw[i] = []byte(a)
	}
	now, do := o.now(), func(tx *keyspace.Tx) {
		w.out = w.out[:0]
		desc.Run(tx, raw, w)
	}
	switch {
	case desc.Flags&Write != 0:
		o.space.write(now, o.db, do)
	case desc.Flags&LongRead != 0:
		o.space.detached(now, o.db, o.keysOf(desc, raw), len(desc.Keys) == 0, do)
	default:
		o.space.read(now, o.db, do)
	}
	if replies, err := redistest.Split(string(w.out)); err != nil || len(replies) != 1 {
		o.t.Errorf("%s: got %s, want exactly one complete reply", quoteArgs(args), shorten(string(w.out)))
	}
	return string(w.out)
}

// Theirs runs a command on redis-server alone and returns the bytes of the reply.
func (o *oracle) Theirs(args ...string) string {
	o.t.Helper()
	if o.replay != nil {
		e := o.replay.next(o.t, args)
		o.events.theirs = e.events
		return e.reply
	}
	command := redistest.Encode(args...)
	if o.events.fenced() {
		command += fence
	}
	o.redis.Send(command)
	var out bytes.Buffer
	if err := redistest.ReadReply(o.redis.In, &out); err != nil {
		o.t.Fatalf("from redis-server, %s: %v", quoteArgs(args), err)
	}
	o.readFence()
	if o.recording != nil {
		o.recording.add(args, out.String(), o.events.theirs)
	}
	return out.String()
}

// keysOf returns the keys that a command's descriptor declares. It returns none for invalid arguments, which the handler rejects too.
func (o *oracle) keysOf(desc *Command, args [][]byte) (keys []keyspace.Key) {
	positions, err := desc.KeyPositions(args, nil)
	if err != nil {
		return nil
	}
	for _, at := range positions {
		keys = append(keys, keyspace.Key{DB: o.db, Key: args[at]})
	}
	return keys
}

func (o *oracle) encodeBulk(b []byte) []byte {
	w := respWriter{proto: o.proto}
	w.Bulk(b)
	return w.out
}

// nearlyEqual compares replies line by line; integers may differ by slack, if they have the same sign.
func nearlyEqual(a, b string, slack int64) bool {
	as, bs := strings.Split(a, "\r\n"), strings.Split(b, "\r\n")
	return slices.EqualFunc(as, bs, func(x, y string) bool {
		if x == y {
			return true
		}
		if !strings.HasPrefix(x, ":") || !strings.HasPrefix(y, ":") {
			return false
		}
		n, err := strconv.ParseInt(x[1:], 10, 64)
		m, err2 := strconv.ParseInt(y[1:], 10, 64)
		return err == nil && err2 == nil && (n < 0) == (m < 0) && max(n-m, m-n) <= slack
	})
}

// sortedElements returns an aggregate's header followed by its sorted elements. It returns any other reply unchanged.
func sortedElements(t testing.TB, reply string) []string {
	if reply[0] != '*' && reply[0] != '~' {
		return []string{reply}
	}
	head, _, _ := strings.Cut(reply, "\r\n")
	elements := redistest.Parts(t, reply)
	slices.Sort(elements)
	return append([]string{head}, elements...)
}

func quoteArgs(args []string) string {
	var b strings.Builder
	for i, a := range args {
		if i > 0 {
			b.WriteByte(' ')
		}
		if strings.ContainsFunc(a, func(r rune) bool { return r <= ' ' || r > '~' }) || a == "" {
			a = strconv.Quote(a)
		}
		b.WriteString(a)
	}
	return shorten(b.String())
}

func shorten(s string) string {
	const maxLen = 600
	if len(s) > maxLen {
		return fmt.Sprintf("%q… (%d bytes)", s[:maxLen], len(s))
	}
	return strconv.Quote(s)
}
