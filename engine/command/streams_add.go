package command

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// trimOptions are the trimming options of XADD and XTRIM. With ~, Redis removes only whole nodes, and so may keep extra
// entries. Results here must not depend on the node layout, so ~ trims exactly, and only enables LIMIT.
type trimOptions struct {
	byLength    bool
	byID        bool
	maxLen      int64
	minID       value.EntryID // MINID: the lowest ID to keep
	approximate bool          // ~
	limit       int64         // maximum number of entries to remove; 0 means no limit
	refs        refPolicy
	hasPolicy   bool // KEEPREF, DELREF or ACKED was given
}

// defaultTrimLimit is the LIMIT that ~ implies, as in Redis's default configuration.
const defaultTrimLimit = 10000

// parseOption parses the trimming option at args[i] and returns the position of its last argument. known is false if
// args[i] is not such an option. If the option is invalid, parseOption writes the error and returns ok false.
func (t *trimOptions) parseOption(w reply.Writer, args [][]byte, i int) (last int, known, ok bool) {
	more := len(args) - 1 - i
	if refs, isPolicy := parseRefPolicy(args[i]); isPolicy {
		if t.hasPolicy {
			w.Error(reply.Syntax)
		}
		ok = !t.hasPolicy
		t.refs, t.hasPolicy = refs, true
		return i, true, ok
	}
	switch {
	case more == 0:
		return i, false, true
	case isWord(args[i], "LIMIT"):
		if t.limit, ok = intArg(w, args[i+1]); ok && t.limit < 0 {
			w.Error("ERR The LIMIT argument must be >= 0.")
			ok = false
		}
		return i + 1, true, ok
	case !isWord(args[i], "MAXLEN") && !isWord(args[i], "MINID"):
		return i, false, true
	case t.byLength || t.byID:
		w.Error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
		return i, true, false
	}
	t.byLength = isWord(args[i], "MAXLEN")
	t.byID = !t.byLength
	i++
	if sign := string(args[i]); more > 1 && (sign == "~" || sign == "=") {
		t.approximate = sign == "~"
		i++
	}
	if t.byID {
		t.minID, ok = idArg(w, args[i])
	} else if t.maxLen, ok = intArg(w, args[i]); ok && t.maxLen < 0 {
		w.Error("ERR The MAXLEN argument must be >= 0.")
		ok = false
	}
	return i, true, ok
}

// validate checks the combination of options and applies the default limit. hasLimit is whether LIMIT was given, and
// required is whether MAXLEN or MINID is mandatory. On failure validate writes the error and returns false.
func (t *trimOptions) validate(w reply.Writer, hasLimit, required bool) bool {
	hasStrategy := t.byLength || t.byID
	switch {
	case t.limit > 0 && !hasStrategy:
		w.Error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
	case required && !hasStrategy:
		w.Error("ERR syntax error, XTRIM must be called with a trimming strategy")
	case hasLimit && !t.approximate:
		w.Error("ERR syntax error, LIMIT cannot be used without the special ~ option")
	default:
		if t.approximate && !hasLimit {
			t.limit = defaultTrimLimit
		}
		return true
	}
	return false
}

// apply trims s and returns the number of entries removed.
func (t *trimOptions) apply(tx *keyspace.Tx, s *collection.Stream) int {
	var n, scan int64 // entries to remove, and to examine
	switch {
	case t.byLength:
		scan = int64(s.Len())
		n = scan - t.maxLen
	case t.byID:
		n = int64(s.Before(t.minID))
		scan = n
	}
	if t.limit > 0 {
		n, scan = min(n, t.limit), min(scan, t.limit)
	}
	switch {
	case n <= 0:
		return 0
	case t.refs == keepRefs:
		return s.Trim(int(n))
	}
	if t.refs == onlyAcked { // bound the entries that ACKED skips, each of which costs a check of every group
		scan = min(scan, n+defaultTrimLimit)
	}
	refs := newGroupRefs(s)
	refs.skipsRuns = t.refs == onlyAcked && t.approximate && tx.Level() >= levelPendingRuns
	return refs.trim(int(n), int(scan), t.refs)
}

func xTrim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var t trimOptions
	limited := false
	for i := 2; i < len(args); i++ {
		limited = limited || isWord(args[i], "LIMIT")
		last, known, ok := t.parseOption(w, args, i)
		if !ok {
			return
		}
		if !known {
			w.Error(reply.Syntax)
			return
		}
		i = last
	}
	if !t.validate(w, limited, true) {
		return
	}
	s, ok := openStream(tx, args[1], w)
	switch {
	case !ok:
	case s == nil:
		w.Int(0)
	default:
		removed := t.apply(tx, s)
		tx.CountChanges(int(removed))
		w.Int(int64(removed))
	}
}

// xAddArgs holds the parsed arguments of XADD.
type xAddArgs struct {
	trim       trimOptions
	noMkStream bool // NOMKSTREAM
	id         value.EntryID
	autoID     bool // the ID is *
	autoSeq    bool // the ID is ms-*
	fields     [][]byte

	message  []byte // the idempotent ID that the producer assigned
	producer []byte // the producer ID; nil without IDMP or IDMPAUTO
	hashed   bool   // IDMPAUTO: the idempotent ID is a hash of the fields
}

// parse parses the arguments of XADD. On failure it writes the error and returns false. An importer may combine IDMP
// with an explicit entry ID, the one that the source assigned.
func (e *xAddArgs) parse(args [][]byte, importer bool, w reply.Writer) bool {
	limited := false
	i := 2
	for ; i < len(args); i++ {
		if e.autoID = string(args[i]) == "*"; e.autoID {
			break
		}
		last, known, ok := e.trim.parseOption(w, args, i)
		if !ok {
			return false
		}
		if known {
			limited = limited || isWord(args[i], "LIMIT")
			i = last
			continue
		}
		if isWord(args[i], "NOMKSTREAM") {
			e.noMkStream = true
			continue
		}
		if used, ok := e.parseIdempotency(args[i:], w); !ok {
			return false
		} else if used > 0 {
			i += used - 1
			continue
		}
		if e.id, e.autoSeq, ok = parseID(args[i], 0); !ok {
			w.Error(errInvalidID)
			return false
		}
		break
	}
	if e.producer != nil && !e.autoID && !importer {
		w.Error("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
		return false
	}
	if !e.trim.validate(w, limited, false) {
		return false
	}
	if i+1 < len(args) {
		e.fields = args[i+1:]
	}
	if len(e.fields) == 0 || len(e.fields)%2 != 0 {
		w.Error("ERR wrong number of arguments for 'xadd' command")
		return false
	}
	if !e.autoID && !e.autoSeq && e.id == (value.EntryID{}) {
		w.Error("ERR The ID specified in XADD must be greater than 0-0")
		return false
	}
	return true
}

// parseIdempotency parses an IDMP or IDMPAUTO option at the start of args, and returns the number of arguments
// consumed, or 0 if there is no such option. On failure it writes the error and returns false.
func (e *xAddArgs) parseIdempotency(args [][]byte, w reply.Writer) (used int, ok bool) {
	hashed := isWord(args[0], "IDMPAUTO")
	if !hashed && !isWord(args[0], "IDMP") || len(args) < 3 {
		return 0, true
	}
	switch {
	case e.producer != nil:
		w.Error("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
		return 0, false
	case len(args[1]) == 0 && hashed:
		w.Error("ERR syntax error, IDMPAUTO requires a non-empty producer ID")
		return 0, false
	case len(args[1]) == 0:
		w.Error("ERR syntax error, IDMP requires a non-empty producer ID")
		return 0, false
	case len(args[2]) == 0 && !hashed:
		w.Error("ERR syntax error, IDMP requires a non-empty idempotent ID")
		return 0, false
	}
	if e.producer, e.hashed = args[1], hashed; hashed {
		return 2, true
	}
	e.message = args[2]
	return 3, true
}

// idempotentID returns the ID by which duplicates of the message are detected. With IDMPAUTO, that is a hash of the
// fields.
func (e *xAddArgs) idempotentID() []byte {
	if e.hashed && e.message == nil {
		h := sha256.New()
		for _, f := range e.fields {
			h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(f))))
			h.Write(f)
		}
		e.message = h.Sum(nil)[:16]
	}
	return e.message
}

// nextID returns the ID for the new entry, given the stream's last ID. ok is false if the requested ID is not greater
// than last.
func (e *xAddArgs) nextID(last value.EntryID, now int64) (id value.EntryID, ok bool) {
	switch {
	case e.autoID && uint64(now) > last.Ms:
		return value.EntryID{Ms: uint64(now)}, true
	case e.autoID:
		return last.Next()
	case e.autoSeq && e.id.Ms == last.Ms:
		id, ok = last.Next()
		return id, ok && id.Ms == last.Ms
	}
	return e.id, e.id.Compare(last) > 0
}

func xAdd(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var e xAddArgs
	if !e.parse(args, tx.Importer(), w) {
		return
	}
	if e.producer != nil && tx.Level() < levelIdempotentXAdd {
		w.Error(errInvalidID)
		return
	}
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	if s != nil && e.producer != nil && e.autoID {
		if id, known := s.Message(e.producer, e.idempotentID(), streamClock(tx, s).now); known {
			replyID(id, w)
			return
		}
	}
	if s == nil {
		if e.noMkStream {
			w.Null()
			return
		}
		s = tx.Stream(tx.DB(), args[1])
	}
	last := s.Past().Last
	if last == value.LastEntryID {
		w.Error("ERR The stream has exhausted the last possible ID, unable to add more items")
		return
	}
	id, ok := e.nextID(last, tx.Date(tx.Now()))
	if !ok && e.autoSeq && e.id.Ms == last.Ms && tx.Level() < levelStrictArguments {
		w.Error("ERR Elements are too large to be stored") // Redis 7.0's error when a millisecond has no sequence numbers left
		return
	}
	if !ok {
		w.Error("ERR The ID specified in XADD is equal or smaller than the target stream top item")
		return
	}
	s.Append(id, e.fields)
	if e.producer != nil {
		tx.StoresLater()
		s.AddMessage(e.producer, e.idempotentID(), id, streamClock(tx, s).now)
	}
	replyID(id, w)
	tx.Tell(tx.DB(), args[1], eventXAdd)
	if e.trim.apply(tx, s) > 0 {
		tx.Tell(tx.DB(), args[1], eventXTrim)
	}
}
