package commands

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/coordinator"
	"github.com/larder-db/larder/server/internal/work"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// A Redis server that runs REPLICAOF receives a snapshot as an RDB file, followed by all later changes:
//
//	← PSYNC ? -1
//	→ +FULLRESYNC <replication ID> <offset>, and the file in $EOF:mark framing
//	← REPLCONF ACK <offset>             once it has loaded the file; it accepts no commands before that
//	→ commands (replicationBacklog), indefinitely; the replica acknowledges them every second
//
// A client that has not sent REPLCONF capa eof gets the file's length in place of the marks (psync_sized.go), and the commands
// right after the file.
//
// The offset corresponds exactly to the snapshot, because recording starts while writes are excluded. A replica that
// reconnects sends its replication ID and offset, and resumes from there if the backlog still covers it.

const (
	replicaTimeout = time.Minute // an online replica that is unresponsive for this long is disconnected
	// replicaLoadTimeout replaces replicaTimeout after the snapshot was sent. Redis sends nothing while it receives the
	// file, of which megabytes may still be in transit, and then flushes its old data before loading.
	replicaLoadTimeout = 10 * time.Minute
	replicaTick        = time.Second
)

const (
	replicaNeedsOneShard = "ERR Larder cannot serve Redis replicas in cluster mode or with several shards: use larder export to get RDB files"
	importInProgress     = "NOMASTERLINK Can't SYNC while not connected with my master"
)

var (
	errShuttingDown     = errors.New("the server is shutting down")
	errReplicaTimeout   = errors.New("the replica has been unresponsive for a minute")
	errLoadTimeout      = errors.New("the replica has been unresponsive for ten minutes after receiving the snapshot")
	errTooManyFieldTTLs = errors.New("too many hash fields have a TTL")
)

// psync implements PSYNC. It starts a full or partial resynchronization, or sends only the RDB file if the client has
// set rdb-only.
func (p *Process) psync(c session.Client, args [][]byte, w *resp.Writer) {
	options, n := c.Traits().File, c.Host().Node
	if options.Alone {
		sendRDB(c, fmt.Sprintf("+FULLRESYNC %s 0\r\n", randomHexID()), w)
		return
	}
	shards := n.Local()
	switch {
	case n.Clustered || len(shards) != 1 || n.Routing.Load().Sharded():
		w.Error(replicaNeedsOneShard)
		return
	case shards[0].Engine.Keys().Importing() || !n.Claimed().IsZero():
		// The caller may be the source of the import. A full resynchronization would make it drop its data, whereas
		// this error does not.
		w.Error(importInProgress)
		return
	}
	host, _, _ := net.SplitHostPort(c.Addr())
	settings := c.Host().Config
	r := &redisReplica{client: c.ID(), host: host, port: options.Port, wakeup: make(chan struct{}, 1),
		limit: func() config.OutputLimit { return settings.Load().OutputLimits[config.ClassReplica] }}
	f := replicaSender{backlog: &p.replicas, replica: r, shard: shards[0], stopped: c.Host().Workers.Stopped(),
		logger: c.Host().Log.With("client", c.ID(), "addr", c.Addr())}
	if !options.OpenEnd {
		f.spoolDir = settings.Load().Dir
	}
	if next, ok := value.ParseInt(args[2]); ok && next > 0 {
		r.id = string(args[1])
		f.resumes = p.replicas.resume(r, shards[0].Engine.Keys(), next-1)
	}
	if !f.resumes {
		r.id = randomHexID()
	}
	closes := func() bool {
		_, lost := p.replicas.replicaStatus(r)
		return lost != nil || f.shard.Ctx.Err() != nil
	}
	if !c.Follow(closes, f.send) {
		p.replicas.detach(r)
		w.Error("ERR too many replicas are connected")
	}
}

// replicaSender is the state of the goroutine that streams to one Redis replica.
type replicaSender struct {
	backlog *replicationBacklog
	replica *redisReplica
	shard   *node.Shard
	stopped <-chan struct{} // closed when the server shuts down
	// a partial resynchronization, without a snapshot
	resumes        bool
	snapshotSentAt time.Time // when the snapshot was sent; zero unless the replica is loading it
	stream         *session.Stream
	logger         *slog.Logger
	spoolDir       string // directory for a sizedSnapshot; "" if the replica accepts end marks
}

// send performs the resynchronization and then streams the backlog, until an error occurs or the replica is dropped.
func (f *replicaSender) send(to *session.Stream) (err error) {
	defer func() {
		if _, lost := f.backlog.replicaStatus(f.replica); lost != nil {
			err = lost
		}
		f.backlog.detach(f.replica)
	}()
	f.stream = to
	if f.resumes {
		_, err = fmt.Fprintf(to, "+CONTINUE %s\r\n", f.replica.id)
	} else {
		err = f.fullResync()
	}
	if err != nil {
		return err
	}
	for {
		b, err := f.backlog.peek(f.replica)
		if err == nil && len(b) == 0 {
			err = f.waitForEvent()
		} else if err == nil {
			b = b[:min(len(b), backlogChunkBytes)]
			_, err = to.Write(b)
			f.backlog.advance(f.replica, len(b))
		}
		if err != nil {
			return err
		}
	}
}

// waitForEvent waits until the replica is woken or replicaTick has passed. It returns an error if the stream must end.
func (f *replicaSender) waitForEvent() error {
	tick := time.NewTimer(replicaTick)
	defer tick.Stop()
	select {
	case <-f.replica.wakeup:
		return nil
	case <-f.stream.Gone():
		return session.ErrGone
	case <-f.stopped:
		return errShuttingDown
	case <-f.shard.Ctx.Done():
		return f.shard.Ctx.Err()
	case now := <-tick.C:
		f.backlog.pingIfDue(now)
		heard, err := f.stream.Heard()
		if err == nil {
			err = checkReplicaTimeout(now, heard, f.snapshotSentAt)
		}
		return err
	}
}

// checkReplicaTimeout returns an error if a replica whose last input arrived at heard has timed out. sent is
// replicaSender.snapshotSentAt.
func checkReplicaTimeout(now, heard, sent time.Time) error {
	switch {
	case sent.IsZero() && now.Sub(heard) > replicaTimeout:
		return errReplicaTimeout
	case !sent.IsZero() && now.Sub(sent) > replicaLoadTimeout && now.Sub(heard) > replicaLoadTimeout:
		return errLoadTimeout
	}
	return nil
}

// fullResync sends the snapshot, waits until the replica has loaded it, and then sends the TTLs of hash fields.
func (f *replicaSender) fullResync() error {
	f.logger.Info("a Redis replica has connected: sending a full snapshot")
	var deadlines fieldTTLCommands
	if err := f.writeSnapshot(&deadlines); err != nil {
		return err
	}
	if len(deadlines.commands) == 0 {
		f.backlog.allowResume(f.replica)
	}
	if f.spoolDir != "" {
		f.backlog.acknowledge(f.replica.client, 0)
	}
	f.snapshotSentAt = time.Now()
	for {
		online, err := f.backlog.replicaStatus(f.replica)
		if err == nil && !online {
			err = f.waitForEvent()
		}
		if err != nil {
			return err
		}
		if online {
			break
		}
	}
	f.snapshotSentAt = time.Time{}
	f.logger.Info("a Redis replica has loaded the snapshot and is online")
	if len(deadlines.commands) == 0 {
		return nil
	}
	f.backlog.setExtraBytes(f.replica, len(deadlines.commands))
	_, err := f.stream.Write(deadlines.commands)
	if err == nil {
		f.backlog.allowResume(f.replica)
	}
	return err
}

// writeSnapshot attaches the replica to the backlog and sends +FULLRESYNC and the RDB file. It collects the TTLs of
// hash fields in deadlines.
func (f *replicaSender) writeSnapshot(deadlines *fieldTTLCommands) error {
	if f.spoolDir == "" {
		mark := randomHexID()
		err := f.writeRDB(f.stream, "$EOF:"+mark+"\r\n", deadlines)
		if err == nil {
			_, err = io.WriteString(f.stream, mark)
		}
		return err
	}
	sized, err := newSizedSnapshot(f.stream, f.spoolDir)
	if err != nil {
		return err
	}
	defer sized.file.Close()
	if err := f.writeRDB(sized, "", deadlines); err != nil {
		return err
	}
	return sized.send()
}

// writeRDB attaches the replica to the backlog, sends +FULLRESYNC and header, and writes the RDB file to file.
func (f *replicaSender) writeRDB(file io.Writer, header string, deadlines *fieldTTLCommands) error {
	if !f.shard.Use() {
		return session.NoLeader
	}
	defer f.shard.Unuse()
	keys := f.shard.Engine.Keys()
	indexes := coordinator.Definitions(f.shard)
	coordinator.WarnNotReplicated(f.logger, indexes)
	return command.SaveForReplica(keys, func() { f.backlog.attach(f.replica, keys) }, func() (*rdb.FileWriter, error) {
		if _, err := fmt.Fprintf(f.stream, "+FULLRESYNC %s %d\r\n%s", f.replica.id, f.replica.sentOffset, header); err != nil {
			return nil, err
		}
		version := rdb.FileVersion
		if keys.HasStreams() || len(keys.Libraries().All()) > 0 {
			version = rdb.Version
		}
		task := f.shard.Node.NewViewTask(work.RDBExport)
		out := rdb.NewFileWriter(task.Writer(file), version)
		err := out.Origin(node.Version, f.shard.Node.Member.ID.Cluster)
		for _, d := range indexes { // for larder import; Redis ignores them
			err = errors.Join(err, out.Index(d.Spec))
		}
		return out, errors.Join(err, saveFeeds(out, keys.Feeds()))
	}, deadlines.add)
}

// fieldTTLCommands collects the encoded commands that set the TTLs of hash fields. They are sent after the snapshot,
// because Redis 7.0 would reject an RDB file with such TTLs.
type fieldTTLCommands struct {
	commands []byte
	db       int
}

// maxFieldTTLBytes limits the size of fieldTTLCommands.
const maxFieldTTLBytes = 256 << 20

// add appends a command for database db. It fails once the commands exceed maxFieldTTLBytes.
func (t *fieldTTLCommands) add(db int, args [][]byte) error {
	if len(t.commands) == 0 || t.db != db {
		t.commands, t.db = appendSelect(t.commands, db), db
	}
	if t.commands = replyio.AppendCommand(t.commands, args...); len(t.commands) > maxFieldTTLBytes {
		return errTooManyFieldTTLs
	}
	return nil
}
