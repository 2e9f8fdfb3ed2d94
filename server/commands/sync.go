package commands

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// Redis's replicas ask for an RDB file first, and for all changes after it (replicas.go). Tools want nothing but the file: redis-cli --rdb, and
// larder export.
//
// A file comes as $EOF:mark, a line break, its bytes, and the mark of 40 letters once more.
func (p *Process) syncRows() []session.Row {
	return []session.Row{
		{Command: command.Command{Name: "SYNC", Arity: 1, Flags: adminRow | command.NoAsyncLoading | command.NoMulti, Group: "server", Since: "1.0.0",
			Summary: "Sends the data as an RDB file."}, Run: syncCommand},
		{Command: command.Command{Name: "PSYNC", Arity: -3, Flags: adminRow | command.NoAsyncLoading | command.NoMulti, Group: "server", Since: "2.8.0",
			Summary: "Sends the data as an RDB file, and to a replica of Redis all changes after it."}, Run: p.psync},
		{Command: command.Command{Name: "REPLCONF", Arity: -1, Flags: adminRow | command.Loading | command.Stale | command.AllowBusy, Group: "server", Since: "3.0.0",
			Summary: "Says what the client takes from SYNC, and how far a replica has come."}, Run: p.replConf},
	}
}

func (p *Process) replConf(c session.Client, args [][]byte, w *resp.Writer) {
	if len(args)%2 == 0 {
		w.Error(reply.Syntax)
		return
	}
	wishes := c.Traits().File
	for i := 1; i < len(args); i += 2 {
		switch name, wish := args[i], args[i+1]; {
		case resp.IsWord(name, "CAPA"):
			wishes.OpenEnd = wishes.OpenEnd || resp.IsWord(wish, "EOF")
		case resp.IsWord(name, "RDB-ONLY"):
			wishes.Alone = string(wish) == "1"
		case resp.IsWord(name, "RDB-FILTER-ONLY"):
			wishes.Functions = resp.IsWord(wish, "FUNCTIONS")
			if !wishes.Functions && len(wish) > 0 {
				w.Error("ERR Unsupported rdb-filter-only option: " + string(resp.Shortened(wish, resp.ShownBytes)))
				return
			}
		case resp.IsWord(name, "LISTENING-PORT"):
			port, ok := value.ParseInt(wish)
			if !ok || port < 0 || port > math.MaxUint16 {
				w.Error(reply.NotInteger)
				return
			}
			wishes.Port = int(port)
		case resp.IsWord(name, "IP-ADDRESS"), resp.IsWord(name, "VERSION"):
		case resp.IsWord(name, "ACK"):
			if offset, ok := value.ParseInt(wish); ok {
				p.replicas.acknowledge(c.ID(), offset)
			}
			return // Redis says nothing to it
		default:
			w.Error("ERR Unrecognized REPLCONF option: " + string(resp.Shortened(name, resp.ShownBytes)))
			return
		}
	}
	c.Traits().File = wishes
	w.Simple(reply.OK)
}

// syncCommand sends the file also to clients that have not said what they take, as redis-cli --cluster backup: those know the mark, and close
// the connection after the file. A replica says more before it asks.
func syncCommand(c session.Client, _ [][]byte, w *resp.Writer) {
	if wishes := &c.Traits().File; *wishes == (session.FileWishes{}) {
		wishes.OpenEnd, wishes.Alone = true, true
	}
	sendFile(c, "", w)
}

// fileMark is 40 hexadecimal digits that no file has by chance.
func fileMark() string {
	return fmt.Sprintf("%016x%016x%08x", node.RandomID(), node.RandomID(), uint32(node.RandomID()))
}

// sendFile sends the file after the words that go before it.
func sendFile(c session.Client, before string, w *resp.Writer) {
	wishes, n := c.Traits().File, c.Host().Node
	if !wishes.OpenEnd || !wishes.Alone {
		w.Error("ERR replicas of Redis have to use PSYNC here; for a file, take redis-cli --rdb of Redis 7.0 or later, or larder export")
		return
	}
	shards := n.Local()
	if n.Clustered {
		shards = n.Routing.Load().Led()
	}
	if len(shards) == 0 {
		w.Error("ERR this node leads no shard: ask the masters")
		return
	}
	owned := make([]*keyspace.SlotTable, len(shards))
	for i, sh := range shards {
		owned[i] = sh.Engine.Keys().Slots()
	}
	closes := func() bool {
		return slices.ContainsFunc(shards, func(sh *node.Shard) bool { return sh.Ctx.Err() != nil })
	}
	stopped := c.Host().Workers.Stopped()
	sends := c.Feed(closes, func(to io.Writer) error {
		if !n.Clustered && !awaitCurrent(shards[0], stopped) {
			_, err := io.WriteString(to, "-"+notCurrent+"\r\n")
			return err
		}
		mark := fileMark()
		if _, err := io.WriteString(to, before+"$EOF:"+mark+"\r\n"); err != nil {
			return err
		}
		if err := writeFile(to, shards, n.Clustered, wishes.Functions); err != nil {
			return err
		}
		for i, sh := range shards {
			if sh.Engine.Keys().Slots() != owned[i] { // their keys may be missing, or in the file twice
				return errSlotsMoved
			}
		}
		_, err := io.WriteString(to, mark)
		return err
	})
	if !sends {
		w.Error("ERR too many clients are being sent files: try again when one of them has its own")
	}
}

const (
	currentTimeout = 30 * time.Second
	currentPoll    = 20 * time.Millisecond
	notCurrent     = "NOMASTERLINK this replica has not caught up with a leader, so the file would lack writes: ask another node, or try again"
)

// awaitCurrent waits until a replica has applied the committed log, and reports whether it has. After a restart, a replica has only its checkpoint
// until a leader is elected.
func awaitCurrent(sh *node.Shard, stopped <-chan struct{}) bool {
	for deadline := time.Now().Add(currentTimeout); !sh.Group.IsCurrent(); {
		select {
		case <-time.After(currentPoll):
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

var errSlotsMoved = errors.New("slots have moved meanwhile")

// writeFile writes what the shards have, each as of one moment.
func writeFile(to io.Writer, shards []*node.Shard, mustLead, functionsOnly bool) error {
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
		if sh.Engine.Keys().TimedFields() && !functionsOnly { // one that comes right now is in the file all the same, and read
			version = rdb.TimedVersion
		}
	}
	f := rdb.NewFileWriter(to, version)
	err := f.Aux("larder-ver", node.Version)
	for _, l := range libraries {
		err = errors.Join(err, f.Library(l.Source))
	}
	for _, sh := range shards {
		if err != nil {
			return err
		}
		if !functionsOnly {
			err = saveShard(f, sh, mustLead)
		}
	}
	if err != nil {
		return err
	}
	return f.Close()
}

func saveShard(f *rdb.FileWriter, sh *node.Shard, mustLead bool) error {
	if !sh.Use() {
		return session.NoLeader
	}
	defer sh.Unuse()
	if !sh.WaitProven() && mustLead { // else a replica sends what it has
		return session.NoLeader
	}
	return command.Save(sh.Engine.Keys(), f)
}
