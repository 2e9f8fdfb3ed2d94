package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var databaseDescriptors = []session.Descriptor{
	{Name: "DB.CONFIG", Arity: -2, Flags: adminFlags | command.NoMulti | command.Tells, Group: "server", Since: "0.5.0",
		Summary: "Returns or changes the size limit, the eviction policy, the redelivery and the backups of a database.", Run: dbConfig,
		Changes: func(args [][]byte) bool { return len(args) > 2 }},
}

// dbConfig implements DB.CONFIG index [MAXBYTES size] [POLICY name] [REDELIVER yes|no|default] [BACKUP yes|no].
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
		replyDatabaseConfig(h.Node, int(index), w)
		return
	}
	var options []string
	for _, a := range args[2:] {
		options = append(options, string(a))
	}
	settings, err := config.ParseDatabaseSettings(options)
	if seen, isEdit := c.Seen(); isEdit && err == nil {
		settings.Expected, err = parseSeenSettings(seen)
	}
	if err != nil {
		w.Error("ERR " + err.Error())
		return
	}
	if settings.NoBackup != nil {
		configureWithBackup(c, args, int(index), settings, w)
		return
	}
	c.Work(func() { err = h.Node.ConfigureDatabase(context.Background(), int(index), settings) }, func(w *resp.Writer) { replyConfigured(w, err) })
}

// parseSeenSettings parses the limit and the policy that the console has shown.
func parseSeenSettings(seen string) (*config.Database, error) {
	s, err := config.ParseDatabaseSettings(strings.Fields(seen))
	if err != nil || s.MaxBytes == nil || s.Policy == nil {
		return nil, errors.New("an edit must name the MAXBYTES and the POLICY that the user has seen")
	}
	return &config.Database{MaxBytes: *s.MaxBytes, Policy: *s.Policy}, nil
}

// configureWithBackup implements a DB.CONFIG that has the option BACKUP, and so waits for a move of the database.
func configureWithBackup(c session.Client, args [][]byte, db int, settings config.DatabaseSettings, w *resp.Writer) {
	n, gone := c.Host().Node, c.Gone()
	if *settings.NoBackup && n.Clustered {
		w.Error("ERR BACKUP no would omit the only database of cluster mode: remove backup-to instead")
		return
	}
	c.Coordinate(args, func(_ [][]byte, w *resp.Writer) {
		err := n.ConfigureDatabase(context.Background(), db, settings)
		if err == nil {
			err = n.AwaitBackupSetting(db, gone)
		}
		replyConfigured(w, err)
	})
}

func replyConfigured(w *resp.Writer, err error) {
	if err != nil {
		w.Error("ERR " + err.Error())
	} else {
		w.Simple(reply.OK)
	}
}

// replyDatabaseConfig writes the settings of a database. It omits the options that have their defaults.
func replyDatabaseConfig(n *node.Node, db int, w *resp.Writer) {
	d, _ := metadata.FindDatabase(n.Databases(), db)
	fields := [][2]string{{"policy", cmp.Or(d.Policy, config.DefaultPolicyName)}}
	if d.Redeliver {
		fields = append(fields, [2]string{"redeliver", "yes"})
	} else if d.NoRedelivery {
		fields = append(fields, [2]string{"redeliver", "no"})
	}
	switch isPending := n.IsBackupSettingPending(db); {
	case isPending && d.NoBackup:
		fields = append(fields, [2]string{"backup", "no (pending)"})
	case isPending:
		fields = append(fields, [2]string{"backup", "yes (pending)"})
	case d.NoBackup:
		fields = append(fields, [2]string{"backup", "no"})
	}
	w.Map(1 + len(fields))
	w.BulkString("maxbytes")
	w.Int(d.MaxBytes)
	for _, field := range fields {
		w.BulkString(field[0])
		w.BulkString(field[1])
	}
}

// infoDatabaseStats writes a line for each database that has keys, settings or traffic.
func infoDatabaseStats(f *infoSnapshot, b *infoText) {
	n := f.host.Node
	configs, flag := n.Databases(), map[bool]int{true: 1}
	for db, u := range n.DatabaseUsage() {
		c, configured := metadata.FindDatabase(configs, db)
		lookups, evicted, expired := f.loops().Lookups[db], n.EvictedIn[db].Load(), n.ExpiredIn[db].Load()
		if !configured && u.Keys+u.Bytes+evicted+expired == 0 && lookups == (stats.Lookups{}) {
			continue
		}
		line := fmt.Sprintf("keys=%d,bytes=%d,estimated=%d,max_bytes=%d,full=%d,policy=%s,hits=%d,misses=%d,evicted_keys=%d,expired_keys=%d",
			u.Keys, u.Bytes, flag[u.Estimated], u.Limit, flag[u.Full], cmp.Or(c.Policy, f.config.MaxMemoryPolicy.String()),
			lookups.Hits, lookups.Misses, evicted, expired)
		if c.Redeliver {
			line += ",redeliver=1"
		} else if c.NoRedelivery {
			line += ",redeliver=0"
		}
		if c.NoBackup {
			line += ",backup=0"
		}
		if o, ok := n.Outlook(db); ok {
			line += describeOutlook(&o, lookups)
		}
		b.text(fmt.Sprint("dbstat_", db), line)
	}
}

// describeOutlook returns the parts of a line of INFO dbstats that show whether a cache is large enough.
func describeOutlook(o *keyspace.Outlook, lookups stats.Lookups) string {
	hits, misses := int64(lookups.Hits), int64(lookups.Misses)
	text := fmt.Sprintf(",evicted_bytes=%d,evicted_idle_seconds=%d,hits_lost_at_half=%d,hits_gained_at_double=%d",
		o.EvictedBytes, o.MedianIdleSeconds(), o.HitsLostAtHalf, o.HitsGainedAtDouble)
	if hits+misses == 0 {
		return text
	}
	rate := func(change int64) float64 { return min(max(float64(hits+change)/float64(hits+misses), 0), 1) }
	return text + fmt.Sprintf(",hit_rate=%.3f,hit_rate_at_half=%.3f,hit_rate_at_double=%.3f",
		rate(0), rate(-o.HitsLostAtHalf), rate(o.HitsGainedAtDouble))
}
