package transfer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/internal/replyio"
)

// chunk is a sequence of commands from a replication stream that are applied together.
type chunk struct {
	// the commands, RESP-encoded
	bytes         []byte
	calls         []chunkCommand
	endOffset     uint64 // replication offset at the end of the chunk
	db            int    // database selected in the stream at the end of the chunk
	ackRequested  bool   // the source sent REPLCONF GETACK, and expects an acknowledgement once the chunk is applied
	commandOffset uint64 // replication offset after the command that is being added
	commandDB     int    // the source's database for that command
	// databases has those that the import must have claimed before the chunk is applied.
	databases keyspace.DatabaseSet
}

// chunkCommand describes one command of a chunk.
type chunkCommand struct {
	db        int    // on the target
	sourceDB  int    // selected in the stream
	end       int    // end of the command in chunk.bytes
	endOffset uint64 // replication offset after the command
	keyless   bool   // the command has no keys, and cannot be part of a transaction; see runOnAllNodes

	indexAction    indexAction // the effect of a search module's command
	flushesIndexes bool
}

const (
	maxChunkBytes       = 1 << 20
	maxChunkCommands    = 1000
	maxTransactionBytes = 1 << 30
	// maxSourceDatabase is the highest database that a stream may select.
	maxSourceDatabase = 1 << 20
	// spreadBytes and spreadCommands replace the limits above if the target is a cluster, and are divided among the
	// source's masters. They are larger because each slot needs its own transaction, which costs more than most
	// commands.
	spreadBytes    = 32 * maxChunkBytes
	spreadCommands = 128 * maxChunkCommands
)

// add appends a command for database db, which ends at s.commandOffset in the stream.
func (s *chunk) add(db int, args [][]byte) {
	s.bytes = replyio.AppendCommand(s.bytes, args...)
	s.calls = append(s.calls, chunkCommand{db: db, sourceDB: s.commandDB, end: len(s.bytes), endOffset: s.commandOffset})
}

// commandStart returns the offset of command i in s.bytes.
func (s *chunk) commandStart(i int) int {
	if i == 0 {
		return 0
	}
	return s.calls[i-1].end
}

// slice returns a chunk with the commands in [from, to). It shares the bytes of s.
func (s *chunk) slice(from, to int) *chunk {
	if from == 0 && to == len(s.calls) {
		return s
	}
	begin := s.commandStart(from)
	p := &chunk{bytes: s.bytes[begin:s.commandStart(to)], calls: slices.Clone(s.calls[from:to])}
	for i := range p.calls {
		p.calls[i].end -= begin
	}
	return p
}

// extend appends the chunk that follows s in the stream.
func (s *chunk) extend(next *chunk) {
	before := len(s.bytes)
	s.bytes = append(s.bytes, next.bytes...)
	for _, c := range next.calls {
		c.end += before
		s.calls = append(s.calls, c)
	}
	s.endOffset, s.db, s.ackRequested = next.endOffset, next.db, s.ackRequested || next.ackRequested
	s.databases = next.databases
}

// reset empties the chunk. It keeps the buffer unless that has grown unusually large.
func (s *chunk) reset() {
	if cap(s.bytes) > 4*maxChunkBytes {
		s.bytes = nil
	}
	*s = chunk{bytes: s.bytes[:0], calls: s.calls[:0]}
}

// feed splits a replication stream into chunks. One chunk fills while the previous one is applied. A transaction of the
// source is never split.
type feed struct {
	in       *bufio.Reader
	received *countingReader
	// replication offset at which the stream starts
	startOffset uint64
	// returns when the byte at an offset was received
	arrivalTime     func(offset uint64) (time.Time, bool)
	master          *master
	scope           *streamScope // nil if the commands apply as they are
	maxBytes        int          // a chunk is full at maxBytes or maxCommands
	maxCommands     int
	skipUnsupported bool // skip unsupported commands instead of failing
	// skipped commands, by description; guarded by mu while the stream is applied
	skipped  map[string]*unsupported
	defaults func() filterDefaults

	db      int
	inMulti bool

	changed *sync.Cond // mu
	mu      struct {
		lock.Leaf
		// the chunk being filled
		pending chunk
		err     error // ends the stream after pending has been taken
		stopped bool
	}
}

// countingReader counts the bytes read and records the error of the last read.
type countingReader struct {
	io.Reader
	n   uint64
	err error
}

func (t *countingReader) Read(b []byte) (int, error) {
	n, err := t.Reader.Read(b)
	t.n += uint64(n)
	t.err = err
	return n, err
}

// newFeed returns a feed for the stream of link, which starts with database db selected.
func newFeed(link *psync.Link, db int, skipUnsupported bool) *feed {
	return newFeedFromReader(link.Stream(), link.Start(), link.Arrived, db, skipUnsupported)
}

// newFeedFromReader returns a feed for a stream that starts at offset start with database db selected.
func newFeedFromReader(stream io.Reader, start uint64, arrived func(uint64) (time.Time, bool), db int, skipUnsupported bool) *feed {
	f := &feed{received: &countingReader{Reader: stream}, startOffset: start, arrivalTime: arrived, db: db, skipUnsupported: skipUnsupported, skipped: map[string]*unsupported{},
		maxBytes: maxChunkBytes, maxCommands: maxChunkCommands, defaults: func() filterDefaults { return nil }}
	f.in = bufio.NewReaderSize(f.received, ioBufferBytes)
	f.changed = sync.NewCond(&f.mu)
	return f
}

// offset returns the replication offset of the last byte parsed.
func (f *feed) offset() uint64 { return f.startOffset + f.received.n - uint64(f.in.Buffered()) }

// take waits for the next chunk and stores it in s. After the last chunk it returns the error that ended the stream,
// which is io.EOF for a regular end.
func (f *feed) take(s *chunk) error {
	s.reset()
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.mu.pending.endOffset == 0 && f.mu.err == nil {
		f.changed.Wait()
	}
	if f.mu.pending.endOffset == 0 {
		return f.mu.err
	}
	*s, f.mu.pending = f.mu.pending, *s
	f.changed.Signal()
	return nil
}

// stop tells the feed that no more chunks will be taken, so that read returns instead of waiting for room.
func (f *feed) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.stopped = true
	f.changed.Signal()
}

var errStopped = errors.New("the replication stream is no longer being applied")

func (f *feed) full(s *chunk) bool {
	return len(s.bytes) >= f.maxBytes || len(s.calls) >= f.maxCommands
}

// put appends one command or one whole transaction to the pending chunk. It blocks while that chunk is full, and
// returns errStopped after stop. The caller must reset next before reusing it.
func (f *feed) put(next *chunk) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	// a large transaction gets its own chunk: it may fit only alone
	for (f.full(&f.mu.pending) || f.full(next) && len(f.mu.pending.calls) > 0) && !f.mu.stopped {
		f.changed.Wait()
	}
	if f.mu.stopped {
		return errStopped
	}
	if len(f.mu.pending.calls) == 0 { // swap instead of copying, since next may be large
		next.ackRequested = next.ackRequested || f.mu.pending.ackRequested
		f.mu.pending, *next = *next, f.mu.pending
	} else {
		f.mu.pending.extend(next)
	}
	f.changed.Signal()
	return nil
}

// read parses the stream into chunks until the stream ends or is invalid, and records the error for take.
func (f *feed) read() {
	var next chunk
	var err error
	for err == nil {
		if err = f.parseCommand(&next); err == nil && !f.inMulti {
			next.endOffset, next.db = f.offset(), f.db
			if f.scope != nil {
				next.databases = f.scope.used
			}
			err = f.put(&next)
			next.reset()
		}
	}
	if f.received.err != nil { // a read error takes precedence over the parse error that it caused
		err = f.received.err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.err = err
	f.changed.Signal()
}

// parseCommand reads the next command of the stream. It adds a data command to next, and handles SELECT, MULTI, EXEC
// and REPLCONF itself.
func (f *feed) parseCommand(next *chunk) error {
	args, err := readCommand(f.in)
	if err != nil {
		return fmt.Errorf("after offset %d: %w", f.offset(), err)
	}
	switch strings.ToUpper(string(args[0][:min(len(args[0]), 16)])) {
	case "SELECT":
		n, ok := int64(-1), false
		if len(args) == 2 {
			n, ok = value.ParseInt(args[1])
		}
		if !ok || n < 0 || n > maxSourceDatabase {
			return fmt.Errorf("after offset %d: %w", f.offset(), errBadCommand)
		}
		if n != 0 && f.master != nil && f.master.layout != nil {
			return fmt.Errorf("after offset %d: %w", f.offset(), errClusterDatabases)
		}
		f.db = int(n)
	case "MULTI":
		f.inMulti = true
	case "EXEC":
		f.inMulti = false
	case "REPLCONF": // GETACK
		next.ackRequested = true
	case "PING", "PUBLISH", "SPUBLISH", "SCRIPT":
	default:
		err = f.addInScope(next, args)
	}
	if len(next.bytes) > maxTransactionBytes {
		return kindError{fmt.Errorf("at offset %d, a transaction is larger than %d bytes", f.offset(), maxTransactionBytes), errIncompatible}
	}
	return err
}

// addInScope calls addDataCommand for the commands that the import makes of one of the source.
func (f *feed) addInScope(next *chunk, args [][]byte) error {
	next.commandOffset, next.commandDB = f.offset(), f.db
	if f.scope == nil {
		return f.addDataCommand(next, f.db, args)
	}
	return f.scope.translate(f.db, args, func(db int, args [][]byte) error { return f.addDataCommand(next, db, args) })
}

// addDataCommand rewrites a command for database db of the target into a form that Larder accepts and adds it to next. It drops commands that write
// nothing, and makes relative TTLs absolute, based on the time at which the command arrived. It passes unsupported
// commands to skipUnknown, and fails for a script or a key of another master.
func (f *feed) addDataCommand(next *chunk, db int, args [][]byte) error {
	if action := classifyIndexCommand(f.db, args); action != notIndexCommand {
		if f.scope != nil && action != ignoreChange && (f.db != keyspace.IndexedDB || db != f.db) {
			action = changeSearch // the target's indexes belong to another database
		}
		if action != ignoreChange {
			next.add(db, args)
			next.calls[len(next.calls)-1].indexAction = action
		}
		return nil
	}
	if isIdempotencyRecord(args) || isRejectedDuplicate(args) {
		return nil
	}
	if args = withoutStorageHints(args); args == nil {
		return nil
	}
	if args = explicitModuleCommand(args, f.defaults); args == nil {
		return nil
	}
	desc := command.Lookup(args[0])
	if desc != nil && hasUnknownForm(desc, args) {
		return f.skipUnknown(describeUnknownOption(args), args)
	}
	keyless, err := f.checkSlots(next, desc, args)
	if err != nil {
		return err
	}
	args, unknown := restorable(desc, args)
	switch {
	case unknown != nil:
		return f.skipUnknown(fmt.Sprintf("value of RESTORE (%v)", unknown), args)
	case desc == nil:
		return f.skipUnknown(fmt.Sprintf("command %.30q", args[0]), args)
	case desc.Flags&command.RunsScript != 0:
		return kindError{fmt.Errorf("at offset %d, the source replicated a script instead of its effects: run CONFIG SET lua-replicate-commands yes on the source "+
			"(the default since Redis 5.0)", f.offset()), errIncompatible}
	case desc.Resolve(args).Flags&command.Write == 0: // PFCOUNT is replicated because the source caches its result
	case desc.ArityOK(len(args)) && hasRelativeTTL(desc.Name, args):
		at, known := f.arrivalTime(f.offset())
		if !known {
			at = time.Now()
		}
		for _, c := range engine.Portable(db, args, at.UnixMilli(), at.UnixMilli(), 0) {
			next.add(db, c.Args)
		}
	default:
		next.add(db, args)
		added := &next.calls[len(next.calls)-1]
		added.keyless, added.flushesIndexes = keyless, flushesIndexes(db, args)
		if f.scope != nil && f.scope.guardsLibraries && desc.Name == "FUNCTION" {
			added.keyless = true
		}
	}
	return nil
}

// skipUnknown records and skips an unsupported command if f.skipUnsupported is set, and returns an error otherwise.
func (f *feed) skipUnknown(name string, args [][]byte) error {
	if !f.skipUnsupported {
		return kindError{fmt.Errorf("at offset %d, the source sent data that Larder does not support: %s; use --skip-unsupported to skip it", f.offset(), name), errIncompatible}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if kind := f.skipped[name]; kind != nil {
		kind.count++
	} else if len(f.skipped) < maxUnsupportedKinds {
		f.skipped[name] = &unsupported{count: 1, first: fmt.Sprintf("%.100q", slices.Concat(args[1:min(len(args), 2)]...))}
	}
	return nil
}

// restorable converts the payload of a RESTORE command, which a newer Redis or Valkey may have written, to a version
// that Larder accepts. In other commands it caps the deadlines of fields. It returns an error only if the value's type is unknown.
func restorable(desc *command.Command, args [][]byte) ([][]byte, error) {
	if desc == nil || len(args) < 4 {
		return args, nil
	}
	if desc.Name != "RESTORE" {
		return withCappedDeadline(desc.Name, args), nil
	}
	payload, err := rdb.Portable(args[3])
	if errors.Is(err, rdb.ErrUnknown) {
		return args, err
	}
	if err != nil { // let the target report the problem
		return args, nil
	}
	args = slices.Clone(args)
	args[3] = payload
	return args, nil
}

// checkSlots verifies that a write from a master of a source cluster uses only keys in that master's slots. keyless
// reports that such a write has no keys.
func (f *feed) checkSlots(next *chunk, desc *command.Command, args [][]byte) (keyless bool, err error) {
	if f.master == nil || f.master.layout == nil || desc == nil || desc.Resolve(args).Flags&command.Write == 0 {
		return false, nil
	}
	at, err := desc.Resolve(args).KeyPositions(args, nil)
	if err != nil {
		return false, fmt.Errorf("at offset %d: %w", next.commandOffset, err)
	}
	for _, i := range at {
		if !f.master.ownsKey(args[i]) {
			return false, fmt.Errorf("at offset %d, key %.100q belongs to another master: %w", next.commandOffset, args[i], errSlotsMoved)
		}
	}
	return len(at) == 0, nil
}

// maxUnsupportedKinds limits the number of distinct unsupported commands that a feed records.
const maxUnsupportedKinds = 100

// hasRelativeTTL reports whether a command sets a TTL relative to the time at which it runs. Redis has replicated
// absolute times since 7.0, but a replica forwards whatever its master sends.
func hasRelativeTTL(name string, args [][]byte) bool {
	has := func(from int, options ...string) bool {
		return slices.ContainsFunc(args[from:], func(arg []byte) bool {
			return len(arg) <= len("ABSTTL") && slices.Contains(options, strings.ToUpper(string(arg)))
		})
	}
	switch name {
	case "EXPIRE", "PEXPIRE", "SETEX", "PSETEX":
		return true
	case "SET":
		return len(args) > 3 && has(3, "EX", "PX")
	case "GETEX":
		return has(2, "EX", "PX")
	case "RESTORE":
		return !has(4, "ABSTTL")
	}
	return false
}
