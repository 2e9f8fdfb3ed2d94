package commands

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

func (p *Process) cacheDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{Name: "CACHE.LIST", Arity: -2, Flags: command.Admin | command.NoScript | command.Tells, Group: "cache", Since: "0.2.0",
			Summary: "Lists held locks, values being built, or rate limits that are refusing requests.", Run: p.cacheList},
		{Name: "CACHE.PURGE", Arity: -3, Flags: command.Write | command.NoScript | command.NoMulti, Traits: command.FreesSpace,
			Group: "cache", Since: "0.6.0", Summary: "Deletes the keys with a prefix, and their leases, stale values and negative entries, with a cursor.",
			Syntax: "cursor prefix [LIKE shape] [COUNT count] [CLUSTER]", Complexity: "O(N)", Extra: "keyspace",
			Tips: []string{"nondeterministic_output", "request_policy:special", "response_policy:special"}, Run: cachePurge},
	}
}

// The default and the maximum number of keys that one CACHE.PURGE examines.
const (
	defaultPurgeCount = 1000
	maxPurgeCount     = 10_000
)

// cachePurge implements CACHE.PURGE cursor prefix [LIKE shape …] [COUNT count] [CLUSTER].
func cachePurge(c session.Client, args [][]byte, w *resp.Writer) {
	step, errText := parsePurge(args)
	if limits := c.Limits(); errText == "" && limits != "" && !rights.ReadLimits([]byte(limits)).AllowsPrefix("cache.purge", args, string(args[2]), rights.Write) {
		errText = fmt.Sprintf("NOPERM CACHE.PURGE needs permission to write all keys with the prefix %.100q", args[2])
	}
	if errText != "" {
		w.Error(errText)
		return
	}
	c.Purge(args, step)
}

// parsePurge parses the arguments of CACHE.PURGE. errText is the error reply, or "" on success.
func parsePurge(args [][]byte) (step session.PurgeStep, errText string) {
	cursor, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return step, "ERR invalid cursor"
	}
	if len(args[2]) == 0 {
		return step, "ERR the prefix is empty: use FLUSHDB to delete all keys"
	}
	step = session.PurgeStep{Cursor: cursor, Prefix: args[2], Count: defaultPurgeCount}
	for i := 3; i < len(args); i++ {
		switch {
		case resp.IsWord(args[i], "CLUSTER"):
			step.AllNodes = true
		case resp.IsWord(args[i], "LIKE") && i+1 < len(args):
			i++
			step.Shapes = append(step.Shapes, string(args[i]))
		case resp.IsWord(args[i], "COUNT") && i+1 < len(args):
			i++
			count, err := strconv.Atoi(string(args[i]))
			if err != nil {
				return step, reply.NotInteger
			}
			if count < 1 {
				return step, reply.Syntax
			}
			step.Count = min(count, maxPurgeCount)
		default:
			return step, reply.Syntax
		}
	}
	return step, ""
}

// defaultCacheListCount is the number of items that CACHE.LIST returns without COUNT.
const defaultCacheListCount = 100

// cacheListItem is one item of CACHE.LIST: alternating field names and values, which are strings or int64s.
type cacheListItem = []any

// cacheList implements CACHE.LIST LOCKS|BUILDS|LIMITS [COUNT count] for all shards, or in cluster mode for those that this node leads.
func (p *Process) cacheList(c session.Client, args [][]byte, w *resp.Writer) {
	limit := defaultCacheListCount
	if len(args) > 2 {
		var err error
		if len(args) != 4 || !resp.IsWord(args[2], "COUNT") {
			w.Error(reply.Syntax)
			return
		}
		if limit, err = strconv.Atoi(string(args[3])); err != nil || limit < 1 {
			w.Error(reply.NotInteger)
			return
		}
	}
	kind := strings.ToUpper(string(args[1]))
	if cacheListers[kind] == nil {
		w.Error(reply.Syntax)
		return
	}
	list := p.coordinator.CacheLister
	if c.Host().Node.Routing.Load().Sharded() {
		list = p.coordinator.ListCache
	}
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		lines, err := list(kind, limit)
		if err != nil {
			w.Error(err.Error())
			return
		}
		lines = lines[:min(len(lines), limit)]
		w.Array(len(lines))
		for _, l := range lines {
			w.Map(len(l) / 2)
			for _, v := range l {
				switch v := v.(type) {
				case string:
					w.BulkString(v)
				case int64:
					w.Int(v)
				}
			}
		}
	})
}

var cacheListers = map[string]func(h *session.Host, limit int) ([]cacheListItem, error){"LOCKS": listLocks, "BUILDS": listBuilds, "LIMITS": listLimits}

// listCache implements coordinator.CacheLister. The text of its error is the reply.
func listCache(h *session.Host, kind string, limit int) ([]cacheListItem, error) {
	list := cacheListers[kind]
	if list == nil { // a node of a later release has asked
		return nil, nil
	}
	lines, err := list(h, limit)
	if err != nil {
		h.Log.Error("CACHE.LIST failed: stored data is unreadable", "error", err)
		return nil, session.DenialText(session.Unreadable)
	}
	return lines[:min(len(lines), limit)], nil
}

// listLocks returns up to limit held locks of the shards that this node leads. It fails if stored data is unreadable.
func listLocks(h *session.Host, limit int) (lines []cacheListItem, err error) {
	for _, sh := range h.Node.Local() {
		if !sh.Leads() {
			continue
		}
		locks, err := sh.Engine.Keys().Locks(sh.Group.Now(), limit-len(lines))
		if err != nil {
			return nil, err
		}
		for _, l := range locks {
			lines = append(lines, cacheListItem{"db", int64(l.DB), "key", string(l.Key.Key), "owner", string(l.Owner), "token", int64(l.Token), "ms-left", l.Left,
				"waiting", int64(sh.Waiters.Waiting(l.DB, l.Key.Key))})
		}
	}
	return lines, nil
}

// listBuilds returns up to limit cache values that clients are building under a lease.
func listBuilds(h *session.Host, limit int) (lines []cacheListItem, err error) {
	for _, sh := range h.Node.Local() {
		for _, b := range sh.Leases.List(limit - len(lines)) {
			lines = append(lines, cacheListItem{"db", int64(b.DB), "key", b.Key, "client", int64(session.IDOf(b.Owner)), "ms-since", b.Since.Milliseconds(),
				"ms-left", b.Left.Milliseconds(), "waiting", int64(b.Waiting)})
		}
	}
	return lines, nil
}

// listLimits returns all keys whose rate limits have refused requests, most recent first. It must not be called on a
// loop.
func listLimits(h *session.Host, _ int) (lines []cacheListItem, err error) {
	type dbKey struct {
		db  int
		key string
	}
	merged := map[dbKey]session.Refused{}
	for _, list := range session.Ask(h, (*session.Loop).Refused) {
		for _, r := range list {
			at := dbKey{r.DB, r.Key}
			if x, known := merged[at]; known {
				r.Count, r.Ago = r.Count+x.Count, min(r.Ago, x.Ago)
			}
			merged[at] = r
		}
	}
	all := make([]session.Refused, 0, len(merged))
	for _, r := range merged {
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b session.Refused) int { return cmp.Or(cmp.Compare(a.Ago, b.Ago), cmp.Compare(a.Key, b.Key)) })
	for _, r := range all {
		lines = append(lines, cacheListItem{"db", int64(r.DB), "key", r.Key, "refused", int64(r.Count), "ms-ago", r.Ago.Milliseconds()})
	}
	return lines, nil
}
