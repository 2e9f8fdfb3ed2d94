package transfer

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// readStream reads a stream with XINFO, XPENDING and XRANGE, and calls each once. The entries are fetched lazily, as
// each iterates over them.
func (a valueReader) readStream(key []byte, each func(o rdb.Object) error) error {
	info, err := a.call([]byte("XINFO"), []byte("STREAM"), key)
	if err != nil {
		return err
	}
	about := replyMap(info.list)
	s := &rdb.Stream{Added: uint64(max(about["entries-added"].n, about["length"].n, 0))} // entries-added exists since Redis 7.0
	var ok bool
	if s.Last, ok = parseEntryID(about["last-generated-id"].text); !ok {
		return errBadReply
	}
	s.Deleted, _ = parseEntryID(about["max-deleted-entry-id"].text)
	groups, err := a.call([]byte("XINFO"), []byte("GROUPS"), key)
	for i := range groups.list {
		if err == nil {
			var g rdb.StreamGroup
			g, err = a.readGroup(key, replyMap(groups.list[i].list))
			s.Groups = append(s.Groups, g)
		}
	}
	if err != nil {
		return err
	}
	var broken error
	s.Entries = func(yield func(value.EntryID, [][]byte) bool) {
		broken = errors.Join(broken, a.readEntries(key, s.Last, yield))
	}
	err = each(rdb.Object{Kind: value.Stream, Len: int(about["length"].n), Stream: s})
	if broken != nil {
		return broken
	}
	return err
}

// readEntries yields the entries of a stream up to and including the ID last.
func (a valueReader) readEntries(key []byte, last value.EntryID, yield func(value.EntryID, [][]byte) bool) error {
	n := partSize(16)
	for from, more := (value.EntryID{}), true; more && from.Compare(last) <= 0; {
		r, err := a.call([]byte("XRANGE"), key, from.AppendText(nil), last.AppendText(nil), []byte("COUNT"), n.text())
		if err != nil || len(r.list) == 0 {
			return err
		}
		var all [][]byte
		for _, entry := range r.list {
			if len(entry.list) != 2 {
				return errBadReply
			}
			id, ok := parseEntryID(entry.list[0].text)
			if !ok {
				return errBadReply
			}
			fields := texts(entry.list[1].list)
			if !yield(id, fields) {
				return nil
			}
			all = append(all, fields...)
			from = id
		}
		n.adjust(all)
		from, more = from.Next()
	}
	return nil
}

// readGroup reads the consumers and pending entries of a consumer group. about is the group's element of XINFO GROUPS.
func (a valueReader) readGroup(key []byte, about map[string]reply) (g rdb.StreamGroup, err error) {
	g.Name, g.Read = about["name"].text, -1
	if read, is := about["entries-read"]; is && !read.null {
		g.Read = read.n
	}
	var ok bool
	if g.Last, ok = parseEntryID(about["last-delivered-id"].text); !ok {
		return g, errBadReply
	}
	consumers, err := a.call([]byte("XINFO"), []byte("CONSUMERS"), key, g.Name)
	if err != nil {
		return g, err
	}
	var pending []rdb.StreamPending
	by := map[string][]value.EntryID{}
	for from, more := (value.EntryID{}), true; more; {
		r, err := a.call([]byte("XPENDING"), key, g.Name, from.AppendText(nil), []byte("+"), strconv.AppendInt(nil, maxPipelined, 10))
		if err != nil {
			return g, err
		}
		now := time.Now().UnixMilli()
		for _, one := range r.list {
			if len(one.list) != 4 {
				return g, errBadReply
			}
			id, ok := parseEntryID(one.list[0].text)
			if !ok {
				return g, errBadReply
			}
			pending = append(pending, rdb.StreamPending{ID: id, Time: now - one.list[2].n, Count: uint64(max(one.list[3].n, 0))})
			by[string(one.list[1].text)] = append(by[string(one.list[1].text)], id)
			from = id
		}
		if len(r.list) < maxPipelined {
			break
		}
		from, more = from.Next()
	}
	g.Count, g.Pending = len(pending), slices.Values(pending)
	for _, c := range consumers.list {
		name := replyMap(c.list)["name"].text
		ids := by[string(name)]
		g.Consumers = append(g.Consumers, rdb.StreamConsumer{Name: name, Active: -1, Count: len(ids), Pending: slices.Values(ids)})
	}
	return g, nil
}

// replyMap converts an array of alternating names and values to a map.
func replyMap(list []reply) map[string]reply {
	parts := make(map[string]reply, len(list)/2)
	for i := 0; i+1 < len(list); i += 2 {
		parts[string(list[i].text)] = list[i+1]
	}
	return parts
}

// parseEntryID parses a stream entry ID such as 1700000000000-0.
func parseEntryID(text []byte) (id value.EntryID, ok bool) {
	ms, seq, _ := strings.Cut(string(text), "-")
	var msErr, seqErr error
	id.Ms, msErr = strconv.ParseUint(ms, 10, 64)
	id.Seq, seqErr = strconv.ParseUint(seq, 10, 64)
	return id, msErr == nil && seqErr == nil
}
