package integration

import (
	"crypto/sha256"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
)

// listing reads all data of a server, or of the nodes of a sharded cluster. Each key is read from its leader.
type listing struct {
	t     testing.TB
	conns []*respConn
	addrs []string

	isFirstRelease bool // the server lacks field TTLs, functions and users
}

func newListing(t testing.TB, members ...*nodes.Server) *listing {
	t.Helper()
	l := &listing{t: t}
	for _, n := range members {
		l.conns, l.addrs = append(l.conns, connect(t, n)), append(l.addrs, n.Addr())
	}
	l.isFirstRelease = !hasCommand(t, l.conns[0], "HPEXPIRETIME")
	return l
}

// query returns the reply of the node that has the command's key.
func (l *listing) query(args ...string) string {
	l.t.Helper()
	reply := l.conns[0].do(l.t, args...)
	if moved, ok := strings.CutPrefix(reply, "-MOVED "); ok {
		_, addr, _ := strings.Cut(strings.TrimSpace(moved), " ")
		if i := slices.Index(l.addrs, addr); i >= 0 {
			reply = l.conns[i].do(l.t, args...)
		}
	}
	if reply[0] == '-' {
		l.t.Fatalf("%s: %s", quoteArgs(args), reply)
	}
	return reply
}

// forEachKey visits the keys of all databases in order. The key's database is selected during the visit.
func (l *listing) forEachKey(visit func(db int, key, kind string)) {
	l.t.Helper()
	for db := range 16 {
		if len(l.conns) == 1 && l.conns[0].do(l.t, "SELECT", strconv.Itoa(db)) != "+OK\r\n" {
			break // a cluster has only one database
		}
		var keys []string
		for _, n := range l.conns {
			keys = append(keys, l.bulkStrings(n.do(l.t, "KEYS", "*"))...)
		}
		slices.Sort(keys)
		for _, key := range slices.Compact(keys) {
			visit(db, key, strings.Trim(l.query("TYPE", key), "+\r\n"))
		}
		if len(l.conns) > 1 {
			break
		}
	}
}

// String returns one line per key: database, key, type, expiry in Unix milliseconds or -1, and contents. Long contents are replaced with
// their element count and digest.
func (l *listing) String() string {
	l.t.Helper()
	var b strings.Builder
	l.forEachKey(func(db int, key, kind string) {
		expiry := strings.Trim(l.query("PEXPIRETIME", key), ":\r\n")
		fmt.Fprintf(&b, "%d %q %s %s %s\n", db, key, kind, expiry, abbreviate(l.contents(key, kind)))
	})
	if l.isFirstRelease {
		return b.String()
	}
	if libraries := l.query("FUNCTION", "LIST"); libraries != "*0\r\n" {
		fmt.Fprintf(&b, "functions %q\n", libraries)
	}
	if users := l.bulkStrings(l.query("ACL", "LIST")); len(users) > 1 {
		fmt.Fprintf(&b, "users %q\n", users)
	}
	return b.String()
}

// contents returns a key's elements, in their own order for ordered types and sorted otherwise.
func (l *listing) contents(key, kind string) (elements []string) {
	l.t.Helper()
	switch kind {
	case "string":
		return []string{strconv.Quote(bulkText(l.t, l.query("GET", key)))}
	case "hash":
		elements = formatPairs(l.bulkStrings(l.query("HGETALL", key)))
		for i, field := range l.bulkStrings(l.query("HKEYS", key)) {
			if i == maxListedDeadlines || l.isFirstRelease {
				break
			}
			if expiry := l.query("HPEXPIRETIME", key, "FIELDS", "1", field); expiry != "*1\r\n:-1\r\n" {
				elements = append(elements, strconv.Quote(field)+" ends "+strings.Trim(expiry[4:], ":\r\n"))
			}
		}
	case "stream":
		return l.stream(key)
	case "set":
		for _, member := range l.bulkStrings(l.query("SMEMBERS", key)) {
			elements = append(elements, strconv.Quote(member))
		}
	case "zset":
		return formatPairs(l.bulkStrings(l.query("ZRANGE", key, "0", "-1", "WITHSCORES")))
	case "list":
		for _, element := range l.bulkStrings(l.query("LRANGE", key, "0", "-1")) {
			elements = append(elements, strconv.Quote(element))
		}
		return elements
	default:
		if moduleReads[kind] == nil {
			l.t.Fatalf("%q has the type %s, which listings do not support", key, kind)
		}
		for _, read := range moduleReads[kind] {
			elements = append(elements, strconv.Quote(l.query(slices.Insert(strings.Fields(read), 1, key)...)))
		}
	}
	slices.Sort(elements)
	return elements
}

// moduleReads are the commands, without their key, whose replies stand for the contents of the other types.
var moduleReads = map[string][]string{
	"ReJSON-RL": {"JSON.GET"},
	"MBbloom--": {"BF.CARD", "BF.MEXISTS item:0 item:299 later absent"},
	"MBbloomCF": {"CF.MEXISTS item:0 item:1 item:299 later absent"},
	"CMSk-TYPE": {"CMS.QUERY item:1 item:299 later absent"},
	"TopK-TYPE": {"TOPK.LIST WITHCOUNT"},
	"TDIS-TYPE": {"TDIGEST.QUANTILE 0 0.1 0.5 0.99 1"},
}

// maxListedDeadlines limits the number of a hash's fields whose deadlines are listed.
const maxListedDeadlines = 20

// stream lists a stream's entries, counters, groups, consumers and pending entries. It ignores fields that later releases may add.
func (l *listing) stream(key string) (elements []string) {
	l.t.Helper()
	entries := l.queryParsed("XRANGE", key, "-", "+")
	for _, e := range entries.Elements {
		elements = append(elements, formatReply(e))
	}
	info := fieldsOf(l.queryParsed("XINFO", "STREAM", key, "FULL", "COUNT", "0"))
	for _, name := range []string{"length", "last-generated-id", "max-deleted-entry-id", "entries-added", "recorded-first-entry-id"} {
		elements = append(elements, name+"="+formatReply(info[name]))
	}
	for _, g := range info["groups"].Elements {
		group := fieldsOf(g)
		for _, name := range []string{"name", "last-delivered-id", "entries-read", "pel-count", "pending"} {
			elements = append(elements, name+"="+formatReply(group[name]))
		}
		for _, c := range group["consumers"].Elements {
			consumer := fieldsOf(c)
			elements = append(elements, "consumer="+formatReply(consumer["name"])+formatReply(consumer["pel-count"])+formatReply(consumer["pending"]))
		}
	}
	return elements
}

// queryParsed is like query, but parses nested arrays.
func (l *listing) queryParsed(args ...string) nodes.Reply {
	l.t.Helper()
	for _, addr := range l.addrs {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			l.t.Fatal(err)
		}
		c := nodes.NewConn(conn)
		replies, err := c.Do(waitTimeout, args)
		_ = c.Close()
		if err != nil {
			l.t.Fatal(err)
		}
		if !replies[0].IsError() {
			return replies[0]
		}
	}
	l.t.Fatalf("all nodes returned an error for %s", quoteArgs(args))
	return nodes.Reply{}
}

// fieldsOf returns an array of names and values as a map.
func fieldsOf(r nodes.Reply) map[string]nodes.Reply {
	fields := map[string]nodes.Reply{}
	for i := 0; i+1 < len(r.Elements); i += 2 {
		fields[r.Elements[i].Text] = r.Elements[i+1]
	}
	return fields
}

// formatReply formats a reply as text.
func formatReply(r nodes.Reply) string {
	if len(r.Elements) == 0 {
		return strconv.Quote(r.Text)
	}
	parts := make([]string, len(r.Elements))
	for i, e := range r.Elements {
		parts[i] = formatReply(e)
	}
	return "[" + strings.Join(parts, " ") + "]"
}

// bulkStrings returns the strings of an aggregate reply.
func (l *listing) bulkStrings(reply string) (all []string) {
	l.t.Helper()
	if reply[0] != '*' {
		l.t.Fatalf("got %s, want an array", shorten(reply))
	}
	for rest := reply[strings.Index(reply, "\r\n")+2:]; rest != ""; {
		length, _, _ := strings.Cut(rest[1:], "\r\n")
		n, err := strconv.Atoi(length)
		if err != nil || rest[0] != '$' {
			l.t.Fatalf("got %s, want a bulk string", shorten(rest))
		}
		rest = rest[1+len(length)+2:]
		all, rest = append(all, rest[:n]), rest[n+2:]
	}
	return all
}

func formatPairs(texts []string) (all []string) {
	for i := 0; i+1 < len(texts); i += 2 {
		all = append(all, strconv.Quote(texts[i])+"="+strconv.Quote(texts[i+1]))
	}
	return all
}

func abbreviate(elements []string) string {
	all := strings.Join(elements, " ")
	if len(all) <= 200 {
		return all
	}
	return fmt.Sprintf("%d elements, sha256 %x", len(elements), sha256.Sum256([]byte(all)))
}

// wantSameListing reports the first lines that differ between two listings.
func wantSameListing(t testing.TB, when, want, got string) {
	t.Helper()
	if want == got {
		return
	}
	reported := 0
	report := func(what string, lines, others string) {
		known := make(map[string]bool)
		for line := range strings.Lines(others) {
			known[line] = true
		}
		for line := range strings.Lines(lines) {
			if !known[line] && reported < 20 {
				reported++
				t.Errorf("%s: %s %s", when, what, line)
			}
		}
	}
	report("missing", want, got)
	report("unexpected", got, want)
}
