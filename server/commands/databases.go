package commands

import (
	"cmp"
	"context"
	"fmt"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var databaseRows = []session.Row{
	{Command: command.Command{Name: "DB.CONFIG", Arity: -2, Flags: adminFlags | command.NoMulti, Group: "server", Since: "0.5.0",
		Summary: "Returns or changes the size limit, the eviction policy and the redelivery of a database."}, Run: dbConfig},
}

// dbConfig implements DB.CONFIG index [MAXBYTES size] [POLICY name] [REDELIVER yes|no].
func dbConfig(c session.Client, args [][]byte, w *resp.Writer) {
	h := c.Host()
	index, ok := value.ParseInt(args[1])
	switch {
	case !ok:
		w.Error("ERR value is not an integer or out of range")
		return
	case index < 0 || index >= int64(h.Config.Load().Databases) || index > 0 && h.Node.Clustered:
		w.Error("ERR DB index is out of range")
		return
	case len(args) == 2:
		d, _ := cluster.FindDatabase(h.Node.Databases(), int(index))
		if d.Redeliver {
			w.Map(3)
		} else {
			w.Map(2)
		}
		w.BulkString("maxbytes")
		w.Int(d.MaxBytes)
		w.BulkString("policy")
		w.BulkString(cmp.Or(d.Policy, config.DefaultPolicyName))
		if d.Redeliver {
			w.BulkString("redeliver")
			w.BulkString("yes")
		}
		return
	}
	var options []string
	for _, a := range args[2:] {
		options = append(options, string(a))
	}
	settings, err := config.ParseDatabaseSettings(options)
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	c.Work(func() { err = h.Node.ConfigureDatabase(context.Background(), int(index), settings) }, func(w *resp.Writer) {
		if err != nil {
			w.Error("ERR " + err.Error())
		} else {
			w.Simple(reply.OK)
		}
	})
}

// infoDatabaseStats writes a line for each database that has keys, settings or traffic.
func infoDatabaseStats(f *infoSnapshot, b *infoText) {
	n := f.host.Node
	configs, flag := n.Databases(), map[bool]int{true: 1}
	for db, u := range n.DatabaseUsage() {
		c, configured := cluster.FindDatabase(configs, db)
		lookups, evicted, expired := f.loops.Lookups[db], n.EvictedIn[db].Load(), n.ExpiredIn[db].Load()
		if !configured && u.Keys+u.Bytes+evicted+expired == 0 && lookups == (session.Lookups{}) {
			continue
		}
		line := fmt.Sprintf("keys=%d,bytes=%d,estimated=%d,max_bytes=%d,full=%d,policy=%s,hits=%d,misses=%d,evicted_keys=%d,expired_keys=%d",
			u.Keys, u.Bytes, flag[u.Estimated], u.Limit, flag[u.Full], cmp.Or(c.Policy, f.config.MaxMemoryPolicy.String()),
			lookups.Hits, lookups.Misses, evicted, expired)
		if c.Redeliver {
			line += ",redeliver=1"
		}
		b.text(fmt.Sprint("dbstat_", db), line)
	}
}
