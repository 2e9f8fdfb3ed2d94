package commands

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/internal/work"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// syncDescriptors returns the descriptors of SYNC, PSYNC and REPLCONF. Redis replicas request an RDB file and then all later
// changes (psync.go). Tools such as redis-cli --rdb and larder export request only the file.
//
// A file is framed as "$EOF:", a 40-character mark, CRLF, the file's bytes, and the mark again.
func (p *Process) syncDescriptors() []session.Descriptor {
	return []session.Descriptor{
		{Name: "SYNC", Arity: 1, Flags: adminFlags | command.NoAsyncLoading | command.NoMulti, Group: "server", Since: "1.0.0",
			Summary: "Sends a snapshot of the data as an RDB file.", Run: syncCommand},
		{Name: "PSYNC", Arity: -3, Flags: adminFlags | command.NoAsyncLoading | command.NoMulti, Group: "server", Since: "2.8.0",
			Summary: "Sends an RDB snapshot and then streams all changes to a Redis replica, or resumes that stream.", Run: p.psync},
		{Name: "REPLCONF", Arity: -1, Flags: adminFlags | command.Loading | command.Stale | command.AllowBusy, Group: "server", Since: "3.0.0",
			Summary: "Sets options for SYNC and PSYNC, or acknowledges a replica's offset.", Run: p.replConf},
	}
}

func (p *Process) replConf(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args)%2 == 0 {
		w.Error(reply.Syntax)
		return
	}
	options := c.Traits().File
	for i := 1; i < len(args); i += 2 {
		switch name, arg := args[i], args[i+1]; {
		case resp.IsWord(name, "CAPA"):
			options.OpenEnd = options.OpenEnd || resp.IsWord(arg, "EOF")
		case resp.IsWord(name, "RDB-ONLY"):
			options.Alone = string(arg) == "1"
		case resp.IsWord(name, "RDB-FILTER-ONLY"):
			options.Functions = resp.IsWord(arg, "FUNCTIONS")
			if !options.Functions && len(arg) > 0 {
				w.Error("ERR Unsupported rdb-filter-only option: " + string(resp.Shortened(arg, resp.ShownBytes)))
				return
			}
		case resp.IsWord(name, "LISTENING-PORT"):
			port, ok := value.ParseInt(arg)
			if !ok || port < 0 || port > math.MaxUint16 {
				w.Error(reply.NotInteger)
				return
			}
			options.Port = int(port)
		case resp.IsWord(name, "RDB-SHARD"):
			shard, ok := value.ParseInt(arg)
			if !ok || shard < 0 || shard > math.MaxUint32 {
				w.Error(reply.NotInteger)
				return
			}
			options.Shard = uint32(shard)
		case resp.IsWord(name, "RDB-DATABASES"):
			databases, err := keyspace.ParseDatabaseSet(string(arg))
			if err != nil {
				w.Error(reply.DBOutOfRange)
				return
			}
			options.Databases = databases
		case resp.IsWord(name, "IP-ADDRESS"), resp.IsWord(name, "VERSION"):
		case resp.IsWord(name, "ACK"):
			if offset, ok := value.ParseInt(arg); ok {
				p.replicas.acknowledge(c.ID(), offset)
			}
			return // Redis does not reply to ACK
		default:
			w.Error("ERR Unrecognized REPLCONF option: " + string(resp.Shortened(name, resp.ShownBytes)))
			return
		}
	}
	c.Traits().File = options
	w.Simple(reply.OK)
}

// syncCommand implements SYNC. It also serves clients that have sent no REPLCONF, such as redis-cli --cluster backup:
// they understand the end mark and disconnect after the file. A replica always sends REPLCONF first.
func syncCommand(c session.Client, _ [][]byte, w *resp.Writer) {
	if wishes := &c.Traits().File; *wishes == (session.FileWishes{}) {
		wishes.OpenEnd, wishes.Alone = true, true
	}
	sendRDB(c, "", w)
}

// randomHexID returns 40 random hexadecimal digits, for a replication ID or the end mark of a file.
func randomHexID() string {
	return fmt.Sprintf("%016x%016x%08x", node.RandomID(), node.RandomID(), uint32(node.RandomID()))
}

// sendRDB streams preamble and an RDB file to a client that wants only the file. In cluster mode, the file covers the
// shards that this node leads. Errors that occur before the transfer starts are written to w.
func sendRDB(c session.Client, preamble string, w *resp.Writer) {
	options, n := c.Traits().File, c.Host().Node
	if !options.OpenEnd || !options.Alone {
		w.Error("ERR Redis replicas must use PSYNC; to get an RDB file, use redis-cli --rdb from Redis 7.0 or later, or larder export")
		return
	}
	shards, errText := shardsForRDB(n, options.Shard)
	if errText != "" {
		w.Error(errText)
		return
	}
	before, mustLead := slotTablesOf(shards), n.Clustered || options.Shard != 0
	closes := func() bool {
		return slices.ContainsFunc(shards, func(sh *node.Shard) bool { return sh.Ctx.Err() != nil })
	}
	stopped := c.Host().Workers.Stopped()
	sends := c.Feed(closes, func(to io.Writer) error {
		if !mustLead && slices.ContainsFunc(shards, func(sh *node.Shard) bool { return !awaitCaughtUp(sh, stopped) }) {
			_, err := io.WriteString(to, "-"+notCaughtUp+"\r\n")
			return err
		}
		mark := randomHexID()
		if _, err := io.WriteString(to, preamble+"$EOF:"+mark+"\r\n"); err != nil {
			return err
		}
		task := n.NewViewTask(work.RDBExport)
		if err := writeRDB(task.Writer(to), n.Member.ID.Cluster, shards, mustLead, options); err != nil {
			return err
		}
		if !slices.Equal(before, slotTablesOf(shards)) { // keys of moved slots may be missing or duplicated
			return errSlotsMoved
		}
		_, err := io.WriteString(to, mark)
		return err
	})
	if !sends {
		w.Error("ERR too many RDB transfers are running: try again when one has finished")
	}
}

// shardsForRDB returns the shards that an RDB file covers, or an error text. only is session.FileWishes.Shard.
func shardsForRDB(n *node.Node, only uint32) (shards []*node.Shard, errText string) {
	switch shards = n.Local(); {
	case only != 0:
		if sh := n.Shard(only); sh != nil && sh.Leads() {
			return []*node.Shard{sh}, ""
		}
		return nil, fmt.Sprintf("ERR this node does not lead shard %d: try again", only)
	case n.Clustered:
		shards = n.Routing.Load().Led()
	case n.Routing.Load().Sharded():
		d := n.Routing.Load().View.Metadata
		if len(d.Migrations) > 0 {
			return nil, "ERR a database is moving between shards: try again when larder cluster status shows no migration"
		}
		if slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool { return n.Shard(s.ID) == nil }) {
			return nil, "ERR this node lacks replicas of some shards: use larder export, which reads each shard from its leader"
		}
	}
	if len(shards) == 0 {
		return nil, "ERR this node leads no shard: connect to a master"
	}
	return shards, ""
}

func slotTablesOf(shards []*node.Shard) (tables []*keyspace.Ownership) {
	for _, sh := range shards {
		tables = append(tables, sh.Engine.Keys().Ownership())
	}
	return tables
}

const (
	catchUpTimeout      = 30 * time.Second
	catchUpPollInterval = 20 * time.Millisecond
	notCaughtUp         = "NOMASTERLINK this replica has not caught up with a leader, so the file would lack writes: ask another node, or try again"
)

// awaitCaughtUp waits until a replica has applied the committed log, and reports whether it did so before the timeout
// or a shutdown. After a restart, a replica has only its checkpoint until a leader is elected.
func awaitCaughtUp(sh *node.Shard, stopped <-chan struct{}) bool {
	for deadline := time.Now().Add(catchUpTimeout); !sh.Group.IsCurrent(); {
		select {
		case <-time.After(catchUpPollInterval):
		case <-sh.Ctx.Done():
			return false
		case <-stopped:
			return false
		}
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

var errSlotsMoved = errors.New("slots were migrated during the transfer")

// writeRDB writes an RDB file with the shards' index definitions, function libraries and, unless functionsOnly is set, a
// point-in-time snapshot of each shard. It uses the oldest RDB version that can hold the data. With mustLead, it fails
// unless this node leads every shard.
func writeRDB(to io.Writer, cluster string, shards []*node.Shard, mustLead bool, options session.FileWishes) error {
	functionsOnly := options.Functions
	var libraries []*keyspace.Library
	names := map[string]bool{}
	for _, sh := range shards {
		for _, l := range sh.Engine.Keys().Libraries().All() {
			if name := strings.ToLower(l.Name); !names[name] {
				names[name] = true
				libraries = append(libraries, l)
			}
		}
	}
	version := rdb.FileVersion
	if len(libraries) > 0 || !functionsOnly && slices.ContainsFunc(shards, func(sh *node.Shard) bool { return sh.Engine.Keys().HasStreams() }) {
		version = rdb.Version
	}
	for _, sh := range shards {
		if sh.Engine.Keys().TimedFields() && !functionsOnly { // a field TTL set after this check is still written, and can be read
			version = rdb.TimedVersion
		}
	}
	f := rdb.NewFileWriter(to, version)
	err := f.Origin(node.Version, cluster)
	indexed := slices.DeleteFunc(slices.Clone(shards), func(sh *node.Shard) bool { // the definitions of the others may be outdated
		o := sh.Engine.Keys().Ownership()
		return o.ByDatabase() && !o.Of(keyspace.IndexedDB).OwnsAny()
	})
	for _, d := range coordinator.Definitions(indexed...) {
		err = errors.Join(err, f.Index(d.Spec))
	}
	for _, l := range libraries {
		err = errors.Join(err, f.Library(l.Source))
	}
	for _, sh := range shards {
		if err != nil {
			return err
		}
		if !functionsOnly {
			err = errors.Join(saveFeeds(f, sh.Engine.Keys().Feeds()), saveShard(f, sh, options.Databases.OrAll(), mustLead))
		}
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// saveShard writes the keys of one shard to f. It returns session.NoLeader if the shard is closed, or if mustLead is
// set and this node cannot confirm that it leads the shard.
func saveShard(f *rdb.FileWriter, sh *node.Shard, databases keyspace.DatabaseSet, mustLead bool) error {
	if !sh.Use() {
		return session.NoLeader
	}
	defer sh.Unuse()
	if !sh.WaitProven() && mustLead { // without mustLead, a follower sends the data that it has
		return session.NoLeader
	}
	return errors.Join(command.SaveIn(sh.Engine.Keys(), databases, f), sh.Engine.CheckIntact())
}
