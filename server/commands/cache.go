package commands

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var cacheRows = []session.Row{
	{Command: command.Command{Name: "CACHE.LIST", Arity: -2, Flags: command.Admin | command.NoScript | command.Tells, Group: "cache", Since: "0.2.0",
		Summary: "Lists who has which lock, which values are being built, or which limits refuse requests."}, Run: cacheList, AtLeader: true},
}

// listedUnlessSaid is how many CACHE.LIST lists.
const listedUnlessSaid = 100

// listed is a line of CACHE.LIST: names with their values, integers or strings.
type listed []any

// cacheList is CACHE.LIST LOCKS|BUILDS|LIMITS [COUNT count]. It tells of the shards that this node leads.
func cacheList(c session.Client, args [][]byte, w *resp.Writer) {
	most := listedUnlessSaid
	if len(args) > 2 {
		var err error
		if len(args) != 4 || !resp.IsWord(args[2], "COUNT") {
			w.Error(reply.Syntax)
			return
		}
		if most, err = strconv.Atoi(string(args[3])); err != nil || most < 1 {
			w.Error(reply.NotInteger)
			return
		}
	}
	var list func(h *session.Host, most int) ([]listed, error)
	switch {
	case resp.IsWord(args[1], "LOCKS"):
		list = listLocks
	case resp.IsWord(args[1], "BUILDS"):
		list = listBuilds
	case resp.IsWord(args[1], "LIMITS"):
		list = listLimits
	default:
		w.Error(reply.Syntax)
		return
	}
	h := c.Host()
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		lines, err := list(h, most)
		if err != nil {
			h.Log.Error("CACHE.LIST met data that cannot be read", "error", err)
			w.Error(session.Unreadable)
			return
		}
		lines = lines[:min(len(lines), most)]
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

func listLocks(h *session.Host, most int) (lines []listed, err error) {
	for _, sh := range h.Node.Local() {
		if !sh.Leads() {
			continue
		}
		locks, err := sh.Engine.Keys().Locks(sh.Group.Now(), most-len(lines))
		if err != nil {
			return nil, err
		}
		for _, l := range locks {
			lines = append(lines, listed{"db", int64(l.DB), "key", string(l.Key.Key), "owner", string(l.Owner), "token", int64(l.Token), "ms-left", l.Left,
				"waiting", int64(sh.Waiters.Waiting(l.DB, l.Key.Key))})
		}
	}
	return lines, nil
}

func listBuilds(h *session.Host, most int) (lines []listed, err error) {
	for _, sh := range h.Node.Local() {
		for _, b := range sh.Leases.List(most - len(lines)) {
			lines = append(lines, listed{"db", int64(b.DB), "key", b.Key, "client", int64(session.IDOf(b.Owner)), "ms-since", b.Since.Milliseconds(),
				"ms-left", b.Left.Milliseconds(), "waiting", int64(b.Waiting)})
		}
	}
	return lines, nil
}

// listLimits begins with the key that has refused a request last.
func listLimits(h *session.Host, _ int) (lines []listed, err error) {
	type place struct {
		db  int
		key string
	}
	together := map[place]session.Refused{}
	for _, list := range session.Ask(h, (*session.Loop).Refused) {
		for _, r := range list {
			at := place{r.DB, r.Key}
			if x, known := together[at]; known {
				r.Count, r.Ago = r.Count+x.Count, min(r.Ago, x.Ago)
			}
			together[at] = r
		}
	}
	all := make([]session.Refused, 0, len(together))
	for _, r := range together {
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b session.Refused) int { return cmp.Or(cmp.Compare(a.Ago, b.Ago), cmp.Compare(a.Key, b.Key)) })
	for _, r := range all {
		lines = append(lines, listed{"db", int64(r.DB), "key", r.Key, "refused", int64(r.Count), "ms-ago", r.Ago.Milliseconds()})
	}
	return lines, nil
}
