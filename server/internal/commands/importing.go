package commands

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// While a running server is imported into the whole server, by any importer, the leader reports itself as a replica of that server,
// because dashboards understand that form. The values come from the import progress in the log, so they survive a
// failover.

// importSource describes the server from which data is being imported.
type importSource struct {
	shard   *node.Shard
	host    string
	port    int
	copying bool   // the initial copy is still in progress
	offset  uint64 // the source's replication offset that has been applied
}

// currentImportSource returns the source of the running import, or nil if there is none or cluster mode is on.
func currentImportSource(h *session.Host) *importSource {
	if h.Node.Clustered {
		return nil
	}
	sh := h.Node.Sole()
	if sh == nil {
		return nil
	}
	stage, err := psync.ParseStage(sh.Engine.Keys().ShownProgress())
	if err != nil {
		return nil
	}
	at, err := url.Parse(stage.Source)
	if err != nil {
		return nil
	}
	port, _ := strconv.Atoi(at.Port())
	old := &importSource{shard: sh, host: at.Hostname(), port: port, copying: stage.Copies()}
	if !old.copying {
		old.offset = stage.Offset
	}
	return old
}

// writeRole writes the reply of ROLE during an import.
func (o *importSource) writeRole(w *resp.Writer) {
	state := "connected"
	if o.copying {
		state = "sync"
	}
	w.Array(5)
	w.BulkString("slave")
	w.BulkString(o.host)
	w.Int(int64(o.port))
	w.BulkString(state)
	w.Int(int64(o.offset))
}

// writeInfo writes the replica fields of INFO replication during an import. The link counts as up while an importer is
// connected.
func (o *importSource) writeInfo(f *infoSnapshot, b *infoText) {
	b.text("role", "slave")
	b.text("master_host", o.host)
	b.int("master_port", int64(o.port))
	sh := o.shard
	silent := max(sh.Group.Now()-sh.Engine.Keys().Imported(), 0) / 1000
	link := "down"
	if f.loops().Clients.Importers > 0 {
		link = "up"
	}
	b.text("master_link_status", link)
	b.int("master_last_io_seconds_ago", silent)
	copies := int64(0)
	if o.copying {
		copies = 1
	}
	b.int("master_sync_in_progress", copies)
	b.int("slave_read_repl_offset", int64(o.offset))
	b.int("slave_repl_offset", int64(o.offset))
	if link == "down" {
		b.int("master_link_down_since_seconds", silent)
	}
	b.int("slave_priority", 100)
	b.int("slave_read_only", 1)
	b.int("replica_announced", 1)
}

// writeClaims writes a line of INFO replication for each import that has claimed databases. The node keeps its role, because
// clients of the other databases may check it.
func writeClaims(h *session.Host, b *infoText) {
	h.Node.Each(func(sh *node.Shard) {
		keys := sh.Engine.Keys()
		for db := range keys.Claimed().All() {
			if stage, err := psync.ParseStage(keys.ShownClaim(db)); err == nil && !stage.Copies() {
				fmt.Fprintf(b, "import_db%d:state=following,offset=%d\r\n", db, stage.Offset)
			} else if err == nil {
				fmt.Fprintf(b, "import_db%d:state=copying,offset=0\r\n", db)
			}
		}
	})
}

// beginDatabaseImporter implements CLIENT IMPORT-SOURCE DATABASES. Without import-mode as the operator's consent, it needs the
// permission to claim a database.
func beginDatabaseImporter(c session.Client, w *resp.Writer) {
	claim := [][]byte{[]byte("IMPORT.SET"), []byte(keyspace.ClaimName(0)), nil}
	denied := rights.DeniedCommand
	if e := c.Host().Table.FindOld(claim[0]); e != nil {
		denied, _ = c.Judge(c.User(), e, claim)
	}
	if denied != rights.Allowed {
		w.Error("NOPERM An importer needs the permission to run the 'import.set' command in all databases")
		return
	}
	c.Traits().ImportSource, c.Traits().ClaimsDatabases = true, true
	w.Simple(reply.OK)
}

// replicaOf implements REPLICAOF: it starts replicating from another server, or takes over from it with NO ONE. It does
// not affect the Raft replication among Larder nodes, and is refused on a follower and in cluster mode.
func replicaOf(c session.Client, args [][]byte, w *resp.Writer) {
	if c.Host().Node.Clustered {
		w.Error("ERR REPLICAOF not allowed in cluster mode.")
		return
	}
	ends := resp.IsWord(args[1], "NO") && resp.IsWord(args[2], "ONE")
	if !ends && c.Host().Node.Routing.Load().Sharded() {
		w.Error("ERR REPLICAOF needs a cluster with one shard: use larder import with a file or --by scan, or put all databases on one shard with larder cluster move-database")
		return
	}
	if _, leads := roleShard(c.Host(), c.Host().Topology.Map()); !leads {
		w.Error("ERR this node is a follower: ask the leader, or use FAILOVER there to change the leader") // cmd/internal/transfer matches "ask the leader"
		return
	}
	next := c.Host().Successor
	port, ok := value.ParseInt(args[2])
	switch {
	case ends && next == nil:
		w.Simple(reply.OK)
		return
	case !ends && (!ok || port < 0 || port > 65535):
		w.Error("ERR Invalid master port")
		return
	case next == nil:
		w.Error("ERR this server cannot replicate from another one: use larder import to load the data")
		return
	}
	host := string(args[1])
	c.Slowly(args, func(_ [][]byte, w *resp.Writer) {
		err := error(nil)
		if ends {
			err = next.TakeOver()
		} else {
			err = next.Follow(host, int(port))
		}
		if errors.Is(err, session.ErrFollowed) {
			w.Simple("OK Already connected to specified master")
			return
		}
		if err != nil {
			w.Error("ERR " + strings.NewReplacer("\r", " ", "\n", " ").Replace(err.Error()))
			return
		}
		w.Simple(reply.OK)
	})
}
