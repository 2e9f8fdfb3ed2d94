package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// MIGRATE copies keys to another server and then deletes them locally. Other clients may write the keys in the
// meantime, so a key is deleted only if it has not changed since it was read:
//
//	read     Each key is watched before it is read.
//	send     The keys are sent to the target as RESTORE commands, in batches.
//	delete   The keys that the target accepted are deleted in a transaction that aborts if any of them was modified.
//
// After any failure, each key exists on this server, on the target, or on both. If the target is this server itself,
// its RESTORE counts as a modification, so the key stays.

// migrationPool runs the goroutines of MIGRATE. They wait for other servers, so they do not use the shared workers.
type migrationPool struct {
	*workers.Pools
	ctx  context.Context
	stop context.CancelFunc
}

func newMigrationPool() *migrationPool {
	c := &migrationPool{Pools: workers.New()}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// close cancels all running migrations and waits for them.
func (c *migrationPool) close() {
	c.stop()
	c.Pools.Close()
}

// A batch ends with the key that reaches one of these limits. The size includes key names.
const (
	maxMigrateBatchBytes = 1 << 20
	maxMigrateBatchKeys  = 256
)

// keyMigration is one execution of MIGRATE.
type keyMigration struct {
	migrateOptions
	host     *session.Host
	shard    *node.Shard
	resets   uint64       // Keyspace.Anew at the admission
	sourceDB int          // the source database
	target   *migrateConn // nil until there is a key to send
	removed  bool         // keys were deleted locally
	err      error        // the first error, as the text of the reply
	aborted  bool         // an error prevents any further progress
}

// migratingKey is a key that is being migrated, with its serialized value.
type migratingKey struct {
	key     []byte
	payload []byte
	expire  int64         // Unix milliseconds, or 0 without a TTL
	watcher *node.Watcher // nil with COPY
	removed bool
}

// recordError records an error that does not stop the migration of other keys. Only the first error is kept.
func (c *keyMigration) recordError(err error) {
	if c.err == nil {
		c.err = err
	}
}

// abort records an error that stops the migration.
func (c *keyMigration) abort(err error) {
	c.recordError(err)
	c.aborted = true
}

// run migrates all keys, and leaves the first error in c.err. Keys that the target accepted are deleted locally even if
// others failed.
func (c *keyMigration) run(ctx context.Context) {
	if !c.shard.WaitProven() {
		c.abort(session.NoLeader)
	}
	for rest := c.keys; len(rest) > 0 && !c.aborted; {
		batch, n := c.readBatch(rest)
		rest = rest[n:]
		if len(batch) > 0 {
			c.deleteMigrated(ctx, c.sendBatch(ctx, batch))
		}
		c.unwatch(batch...)
	}
	if c.target != nil {
		c.target.close() // all replies have been read
	}
}

// readBatch reads keys until a batch is full, skipping those that do not exist. n is the number of keys consumed. On an
// error it aborts the migration, and returns the keys read so far.
func (c *keyMigration) readBatch(keys [][]byte) (batch []*migratingKey, n int) {
	if !c.shard.Use() {
		c.abort(session.TryAgain)
		return nil, 0
	}
	defer c.shard.Unuse()
	for size := 0; n < len(keys) && n < maxMigrateBatchKeys && size < maxMigrateBatchBytes; n++ {
		p := &migratingKey{key: keys[n]}
		exists, err := c.readKey(p)
		if err != nil {
			c.unwatch(p)
			c.abort(err)
			return batch, n
		}
		if !exists {
			c.unwatch(p)
			continue
		}
		batch = append(batch, p)
		size += len(p.key) + len(p.payload)
	}
	return batch, n
}

// readKey watches p's key, unless COPY was given, and reads its payload and expiry time. It reports whether the key
// exists.
func (c *keyMigration) readKey(p *migratingKey) (exists bool, err error) {
	if !c.copy {
		if err = c.watch(p); err != nil {
			return false, err
		}
	}
	desc := command.Packed(func(payload []byte, expire int64) { p.payload, p.expire, exists = payload, expire, true })
	w := &resp.Writer{}
	_, err = c.shard.ReadSince(c.resets, engine.Call{Descriptor: desc, DB: c.sourceDB, Args: [][]byte{[]byte(desc.Name), p.key}}, engine.ReadOptions{Past: true}, w)
	var refusal engine.Refusal
	switch {
	case errors.As(err, &refusal), err == node.ErrShardGone:
		return false, session.TryAgain
	case err != nil:
		return false, c.unreadable(err)
	}
	if w.Errors() > 0 {
		return false, errors.New(strings.TrimSpace(string(w.Buf[1:])))
	}
	return exists, nil
}

// unreadable logs a read error and returns the error for the client.
func (c *keyMigration) unreadable(err error) error {
	c.host.Log.Error("MIGRATE failed: stored data is unreadable", "error", err)
	return errors.New(session.Unreadable)
}

// watch starts watching p's key for modifications. It fails if the key's stored data is unreadable.
func (c *keyMigration) watch(p *migratingKey) error {
	sh := c.shard
	p.watcher = sh.Watch(sh.Group.LeaderTerm())
	p.watcher.Whole = true
	keys := []keyspace.Key{{DB: c.sourceDB, Key: p.key}}
	_, err := sh.Engine.Keys().States(keys, sh.Group.Now(), true, func(states []keyspace.KeyState) { sh.Watches.Add(p.watcher.Watcher, keys, states) })
	if err != nil {
		return c.unreadable(err)
	}
	return nil
}

func (c *keyMigration) unwatch(list ...*migratingKey) {
	for _, p := range list {
		if p.watcher != nil {
			p.watcher.Unwatch()
			p.watcher = nil
		}
	}
}

// sendBatch sends a RESTORE for each key, connecting first if necessary, and returns the keys that the target accepted.
// It records the error of a rejected key, and aborts the migration after a connection error.
func (c *keyMigration) sendBatch(ctx context.Context, batch []*migratingKey) (arrived []*migratingKey) {
	if c.target == nil {
		var err error
		if c.target, err = c.connect(ctx); err != nil {
			c.abort(err)
			return nil
		}
	}
	for _, p := range batch {
		ttl := int64(0)
		if p.expire != 0 {
			ttl = max(p.expire-c.shard.Group.Now(), 1)
		}
		args := [][]byte{[]byte("RESTORE"), p.key, fmt.Append(nil, ttl), p.payload}
		if c.replace {
			args = append(args, []byte("REPLACE"))
		}
		c.target.bufferCommand(args)
		p.payload = nil
	}
	if c.target.out.Flush() != nil {
		c.abort(errWriting) // keys that the target has already received exist on both servers
		return nil
	}
	for _, p := range batch {
		switch answer, err := c.target.readLine(); {
		case err != nil:
			c.abort(errReading)
			return arrived
		case answer == okLine:
			arrived = append(arrived, p)
		default:
			c.recordError(targetError(answer))
		}
	}
	return arrived
}

const okLine = "+" + reply.OK

// maxBatchDeleteAttempts limits the attempts to delete a batch in one transaction. After that, keys are deleted one by
// one, so that keys which expire or are written constantly do not hold back the others.
const maxBatchDeleteAttempts = 8

// deleteMigrated deletes the keys that the target accepted, and records an error for those that were modified since
// they were read. Any other failure aborts the migration. With COPY it does nothing. It runs WATCH, MULTI, DEL and EXEC
// over an internal connection to this server, so that all checks for ordinary clients apply.
func (c *keyMigration) deleteMigrated(ctx context.Context, arrived []*migratingKey) {
	if c.copy || len(arrived) == 0 {
		return
	}
	here, there := net.Pipe()
	c.host.Net.Adopt(there)
	own := newMigrateConn(ctx, here, 0)
	defer own.close()
	err := own.expectReply(okLine, origin.Command, "db", strconv.Itoa(c.sourceDB))
	for tries := range maxBatchDeleteAttempts + len(arrived) {
		list := c.unmodified(arrived)
		if err != nil || len(list) == 0 {
			break
		}
		if tries >= maxBatchDeleteAttempts {
			list = list[:1]
		}
		if err = own.expectReply(okLine, commandWithKeys("WATCH", list)...); err != nil {
			break
		}
		if len(c.unmodified(list)) < len(list) { // modified before the WATCH took effect
			err = own.expectReply(okLine, "UNWATCH")
			continue
		}
		var done bool
		done, err = own.deleteWatched(list)
		c.removed = c.removed || done
	}
	if err != nil {
		c.abort(err)
		return
	}
	for _, p := range arrived {
		if !p.removed && !c.hasExpired(p) {
			c.recordError(changedError(p.key))
		}
	}
}

// unmodified returns the keys that are not yet deleted, expired or modified.
func (c *keyMigration) unmodified(arrived []*migratingKey) (list []*migratingKey) {
	for _, p := range arrived {
		if !p.removed && !c.hasExpired(p) && !p.watcher.Spoilt(false) {
			list = append(list, p)
		}
	}
	return list
}

// commandWithKeys returns the command name followed by the keys of list.
func commandWithKeys(name string, list []*migratingKey) []string {
	words := []string{name}
	for _, p := range list {
		words = append(words, string(p.key))
	}
	return words
}

// hasExpired reports whether the key has expired since it was read.
func (c *keyMigration) hasExpired(p *migratingKey) bool {
	return p.expire != 0 && c.shard.Group.Now() > p.expire
}

// targetError returns the client's error for a reply of the target other than OK.
func targetError(answer string) error {
	return errors.New("ERR Target instance replied with error: " + strings.TrimPrefix(answer, "-"))
}

var (
	errConnecting = errors.New("IOERR error or timeout connecting to the client")
	errWriting    = errors.New("IOERR error or timeout writing to target instance")
	errReading    = errors.New("IOERR error or timeout reading to target instance")
)

// migrateConn is a minimal RESP client connection, to the target of MIGRATE or to this server. It is closed when its
// context ends, which interrupts any pending I/O.
type migrateConn struct {
	conn    net.Conn
	in      *bufio.Reader
	out     *bufio.Writer // errors are sticky
	timeout time.Duration // for each write and each reply; 0 means none
	release func() bool   // detaches the connection from the context
}

func newMigrateConn(ctx context.Context, conn net.Conn, timeout time.Duration) *migrateConn {
	g := &migrateConn{conn: conn, in: bufio.NewReader(conn), timeout: timeout}
	g.out = bufio.NewWriterSize(chunkedWriter{g}, writeChunkBytes)
	g.release = context.AfterFunc(ctx, func() { _ = conn.Close() }) // pending reads and writes fail
	return g
}

func (g *migrateConn) close() {
	g.release()
	_ = g.conn.Close() // all relevant replies have been read
}

// connect dials the target, authenticates and selects the database. It waits for each reply, so that no key is sent
// before these steps have succeeded.
func (c *keyMigration) connect(ctx context.Context) (*migrateConn, error) {
	dialling, cancel := context.WithTimeout(ctx, c.timeout)
	conn, err := c.host.Net.Dial(dialling, "tcp", net.JoinHostPort(c.toHost, c.port))
	cancel()
	var failed net.Error
	var unknown *net.DNSError
	switch {
	case errors.As(err, &failed) && failed.Timeout(), errors.As(err, &unknown):
		return nil, errConnecting
	case err != nil: // Redis reports a refused connection as a write error
		return nil, errWriting
	}
	g := newMigrateConn(ctx, conn, c.timeout)
	commands := [][][]byte{{[]byte("SELECT"), c.db}}
	if c.login != nil {
		commands = append([][][]byte{c.login}, commands...)
	}
	for _, args := range commands {
		if err = g.sendCommand(args); err != nil {
			err = errWriting
			break
		}
		answer, failed := g.readLine()
		if failed != nil {
			err = errReading
			break
		}
		if answer != okLine {
			err = targetError(answer)
			break
		}
	}
	if err != nil {
		g.close()
		return nil, err
	}
	return g, nil
}

// bufferCommand appends a command to the output buffer, which may send it before the next Flush. Large arguments are
// not copied.
func (g *migrateConn) bufferCommand(args [][]byte) {
	_, _ = fmt.Fprintf(g.out, "*%d\r\n", len(args)) // Flush returns any error
	for _, a := range args {
		_, _ = fmt.Fprintf(g.out, "$%d\r\n", len(a))
		_, _ = g.out.Write(a)
		_, _ = g.out.WriteString("\r\n")
	}
}

// sendCommand writes a command and flushes the output.
func (g *migrateConn) sendCommand(args [][]byte) error {
	g.bufferCommand(args)
	return g.out.Flush()
}

// chunkedWriter writes to a migrateConn in chunks. The timeout applies to each chunk, so a large value may take longer
// in total.
type chunkedWriter struct{ *migrateConn }

const writeChunkBytes = 64 << 10

func (g chunkedWriter) Write(b []byte) (n int, err error) {
	for n < len(b) {
		if g.timeout > 0 {
			if err := g.conn.SetWriteDeadline(time.Now().Add(g.timeout)); err != nil {
				return n, err
			}
		}
		wrote, err := g.conn.Write(b[n:min(len(b), n+writeChunkBytes)])
		if n += wrote; err != nil {
			return n, err
		}
	}
	return n, nil
}

// readLine reads one reply line and returns it without the line ending.
func (g *migrateConn) readLine() (string, error) {
	if g.timeout > 0 {
		if err := g.conn.SetReadDeadline(time.Now().Add(g.timeout)); err != nil {
			return "", err
		}
	}
	line, err := replyio.ReadLine(g.in) // a line longer than the buffer is an error; RESTORE never replies with one
	return string(line), err
}

// expectReply sends a command to this server and returns an error unless the reply line is want: the error reply if
// there is one, and otherwise errNotRemoved.
func (g *migrateConn) expectReply(want string, args ...string) error {
	words := make([][]byte, len(args))
	for i, a := range args {
		words[i] = []byte(a)
	}
	if err := g.sendCommand(words); err != nil {
		return errNotRemoved
	}
	answer, err := g.readLine()
	switch {
	case err == nil && answer == want:
		return nil
	case err == nil && answer != "" && answer[0] == '-':
		return errors.New(answer[1:])
	}
	return errNotRemoved
}

// errNotRemoved reports that migrated keys could not be deleted because this node lost the leadership or is shutting
// down.
var errNotRemoved = errors.New("CLUSTERDOWN the shard has no leader: the keys that reached the target also remain on this server")

// deleteWatched deletes keys in a transaction and marks them as removed. The caller must have sent WATCH for them. If a
// key was modified since then, done is false and err is nil.
func (g *migrateConn) deleteWatched(list []*migratingKey) (done bool, err error) {
	if err = g.expectReply(okLine, "MULTI"); err != nil {
		return false, err
	}
	if err = g.expectReply("+QUEUED", commandWithKeys("DEL", list)...); err != nil {
		return false, err
	}
	if err = g.sendCommand([][]byte{[]byte("EXEC")}); err != nil {
		return false, errNotRemoved
	}
	unknown := errors.New(strings.TrimSpace(string(session.IndeterminateReply[1:])))
	switch answer, err := g.readLine(); {
	case err != nil || answer == "":
		return false, unknown
	case answer == "*-1":
		return false, nil
	case answer[0] == '-':
		return false, errors.New(answer[1:])
	case answer != "*1":
		return false, errNotRemoved
	}
	if answer, err := g.readLine(); err != nil || answer == "" || answer[0] != ':' {
		return false, unknown
	}
	for _, p := range list {
		p.removed = true
	}
	return true, nil
}
