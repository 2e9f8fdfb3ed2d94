package transfer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	enginereply "github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/server/resp"
)

// An append-only log cannot be sent to a live server: a key could expire there before its later commands arrive, so
// that a counter, for example, would restart from zero. The log is therefore replayed locally, in importer mode, in
// which no key expires, by an engine whose clock is fixed at the start of the replay. Relative TTLs count from that
// time, as in a redis-server that loads its log. The result is written to an RDB file, which is then imported like any
// other.

// replay applies the commands of an append-only log to a private engine.
type replay struct {
	engine          *engine.Engine
	batch           engine.Batch
	out             resp.Writer
	clock           int64 // timestamp of all entries, in Unix milliseconds
	index           uint64
	uncheckpointed  int // bytes applied since the last checkpoint
	checkpointBytes int // bytes after which a checkpoint is due
	err             error

	// isFromRedis is set for a log in several files. A single one may come from larder aof export, whose XADD IDMP keep the ID *.
	isFromRedis bool
	db          int
	queue       transactionQueue // commands since MULTI
	inMulti     bool
	skipped     map[string]*unsupported
	indexes     *indexTracker
	feeds       []rdb.Feed       // of the log's snapshot
	unknownKeys map[keyName]bool // keys that unsupported commands may have changed
}

// keyName is a key and its database.
type keyName struct {
	db  int
	key string
}

const (
	replayBatchBytes = 1 << 20
	replayBatchCalls = 512
	// minReplayBudget and maxReplayBudget limit the memory for data.
	minReplayBudget = 8 << 20
	maxReplayBudget = 1 << 30
)

// replayBudget returns the memory for the data of a replay, in a process with the given maxmemory.
func replayBudget(maxMemory int64) int64 {
	if maxMemory == 0 {
		return maxReplayBudget
	}
	return min(max(maxMemory/2, minReplayBudget), maxReplayBudget)
}

// replayToRDB replays logs in the directory scratch, and writes the resulting data to the RDB file rdbPath. skipped
// lists the unsupported data, and truncated reports that the last log ends in an incomplete command or transaction.
// Search indexes are recorded in indexes instead of the file. budget is the memory for data.
func replayToRDB(logs []string, scratch, rdbPath string, budget int64, indexes *indexTracker, progress func(step string, read uint64)) (skipped map[string]*unsupported, truncated bool, err error) {
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store: store.Options{Dir: filepath.Join(scratch, "store"), Logger: quiet}, Random: rand.Uint64, Budget: budget, Logger: quiet,
	})
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	r := &replay{engine: e, clock: time.Now().UnixMilli(), skipped: map[string]*unsupported{}, indexes: indexes, unknownKeys: map[keyName]bool{}}
	r.batch.Replies, r.checkpointBytes = r, int(budget/4)
	if r.queue.file, err = os.Create(filepath.Join(scratch, "transaction")); err != nil {
		return nil, false, err
	}
	defer r.queue.file.Close()
	r.isFromRedis = len(logs) > 1
	read := uint64(0)
	for i, path := range logs {
		err := r.replayFile(path, func(n int) {
			read += uint64(n)
			progress("replaying", read)
		})
		if errors.Is(err, errTruncated) && i == len(logs)-1 {
			truncated, err = true, nil
		}
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", path, err)
		}
	}
	if err := r.deleteUnknownKeys(); err != nil {
		return nil, false, err
	}
	return r.skipped, truncated, r.save(rdbPath)
}

// save writes the engine's data to an RDB file.
func (r *replay) save(path string) error {
	out, err := os.Create(path)
	if err != nil {
		return err
	}
	defer out.Close()
	version := rdb.Version
	if r.engine.Keys().TimedFields() {
		version = rdb.TimedVersion
	}
	f := rdb.NewFileWriter(out, version)
	for _, l := range r.engine.Keys().Libraries().All() {
		if err := f.Library(l.Source); err != nil {
			return err
		}
	}
	return errors.Join(writeFeeds(f, r.feeds), command.Save(r.engine.Keys(), f), f.Close(), out.Close())
}

// progressReader reads a file and reports how much it has read.
type progressReader struct {
	io.Reader
	onRead func(n int)
}

func (c progressReader) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.onRead(n)
	return n, err
}

// replayFile replays one file, which contains an RDB snapshot, commands, or a snapshot followed by commands. It
// discards an incomplete command or transaction at the end, and then returns errTruncated.
func (r *replay) replayFile(path string, onRead func(n int)) error {
	raw, err := os.Open(path)
	if err != nil {
		return err
	}
	defer raw.Close()
	in := bufio.NewReaderSize(progressReader{raw, onRead}, ioBufferBytes)
	r.db = 0
	if first, err := in.Peek(1); err == nil && first[0] != '*' && first[0] != '#' {
		f, err := rdb.NewFile(in)
		if err != nil {
			return err
		}
		if err := r.loadSnapshot(f); err != nil {
			return err
		}
		in = bufio.NewReaderSize(f.Rest(), ioBufferBytes)
	}
	for n := 1; ; n++ {
		args, err := readCommand(in)
		if errors.Is(err, io.EOF) {
			err = nil
			if r.inMulti {
				err = errTruncated
			}
			r.queue.discard()
			r.inMulti = false
			return errors.Join(r.apply(), err)
		}
		if err == nil {
			err = r.handleCommand(args)
		}
		if errors.Is(err, errTruncated) {
			r.queue.discard()
			r.inMulti = false
			return errors.Join(r.apply(), err)
		}
		if err != nil {
			return fmt.Errorf("command %d: %w", n, err)
		}
	}
}

// loadSnapshot loads an RDB snapshot into the engine.
func (r *replay) loadSnapshot(f *rdb.File) error {
	l := &loader{sink: r, existing: Replace, now: func() int64 { return 0 }, onExists: func([]byte) {}, onWritten: func() {}}
	v := survey{skipped: r.skipped}
	for {
		it, err := f.Next()
		switch {
		case errors.Is(err, io.EOF):
			r.indexes.addFile(&f.Search)
			r.feeds = rdb.MergeFeeds(r.feeds, f.Feeds...)
			return r.apply()
		case err != nil:
			return err
		case it.Foreign != "":
			v.recordUnsupported(it)
			if it.Key != nil && !it.Further {
				r.unknownKeys[keyName{it.DB, string(it.Key)}] = true
			}
		case it.Key == nil:
			err = r.Send(0, []byte("FUNCTION"), []byte("LOAD"), []byte("REPLACE"), it.Library)
		default:
			err = l.sendItem(it)
		}
		if err != nil {
			return err
		}
	}
}

var (
	errTruncated  = errors.New("the log ends in the middle of a command")
	errBadCommand = errors.New("invalid command stream")
)

// readCommand reads one RESP-encoded command. It returns io.EOF if the input ends before the command, and errTruncated
// if it ends inside it.
func readCommand(in *bufio.Reader) ([][]byte, error) {
	line, err := in.ReadSlice('\n')
	for err == nil && line[0] == '#' { // skip timestamp annotations
		line, err = in.ReadSlice('\n')
	}
	if errors.Is(err, io.EOF) && len(line) == 0 {
		return nil, io.EOF
	}
	n, err := parseLength(line, err, '*', engine.MaxArgs)
	if err != nil {
		return nil, err
	}
	args := make([][]byte, 0, min(n, 64))
	for range n {
		line, err := in.ReadSlice('\n')
		size, err := parseLength(line, err, '$', rdb.MaxString)
		if err != nil {
			return nil, err
		}
		arg, err := replyio.ReadBulk(in, size)
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = errTruncated
		}
		if err != nil {
			return nil, err
		}
		args = append(args, arg)
	}
	return args, nil
}

// parseLength parses a RESP header line, which consists of prefix and a length of at most limit. err is the error from
// reading the line.
func parseLength(line []byte, err error, prefix byte, limit int) (int, error) {
	if errors.Is(err, io.EOF) {
		return 0, errTruncated
	}
	if err != nil || len(line) < 4 || line[0] != prefix {
		return 0, errors.Join(errBadCommand, err)
	}
	n, err := strconv.Atoi(strings.TrimSuffix(string(line[1:]), "\r\n"))
	if err != nil || n < 0 || n > limit || prefix == '*' && n == 0 {
		return 0, errBadCommand
	}
	return n, nil
}

// handleCommand processes the next command of the log. It tracks SELECT, and queues the commands of a transaction until
// EXEC.
func (r *replay) handleCommand(args [][]byte) error {
	switch name := strings.ToUpper(string(args[0])); name {
	case "SELECT":
		n, ok := int64(-1), false
		if len(args) == 2 {
			n, ok = value.ParseInt(args[1])
		}
		if !ok || n < 0 || n >= keyspace.Databases {
			return fmt.Errorf("%w: SELECT of a database that is out of range", errBadCommand)
		}
		r.db = int(n)
		return nil
	case "MULTI":
		r.inMulti = true
		return nil
	case "EXEC":
		r.inMulti = false
		return r.queue.drain(r.execute)
	case "PING", "PUBLISH", "SPUBLISH", "REPLCONF":
		return nil
	}
	if !r.inMulti {
		return r.execute(r.db, args)
	}
	return r.queue.add(r.db, args)
}

// execute sends a write command to the engine, ignores a read-only command, and records any other command as
// unsupported.
func (r *replay) execute(db int, args [][]byte) error {
	if r.indexes.replayCommand(db, args) {
		return nil
	}
	if isIdempotencyRecord(args) || r.isFromRedis && isRejectedDuplicate(args) {
		return nil
	}
	if args = withoutStorageHints(args); args == nil {
		return nil
	}
	if args = explicitModuleCommand(args, func() filterDefaults { return nil }); args == nil {
		return nil
	}
	desc := command.Lookup(args[0])
	if desc != nil && hasUnknownForm(desc, args) {
		r.skip(describeUnknownOption(args), db, args)
		return nil
	}
	args, unknown := restorable(desc, args)
	if unknown == nil && desc != nil && desc.Resolve(args).Flags&command.Write != 0 && !desc.BySHA() {
		return r.Send(db, args...)
	}
	if unknown == nil && desc != nil && desc.Flags&command.RunsScript == 0 {
		return nil // a read-only command
	}
	name := "command " + strings.ToUpper(string(args[0][:min(len(args[0]), 30)]))
	if unknown != nil {
		name = fmt.Sprintf("value of RESTORE (%v)", unknown)
	}
	r.skip(name, db, args)
	return nil
}

// skip records an unsupported command under a name.
func (r *replay) skip(name string, db int, args [][]byte) {
	if r.skipped[name] == nil {
		r.skipped[name] = &unsupported{first: `""`}
	}
	r.skipped[name].count++
	r.addUnknown(db, args)
}

// addUnknown marks the first two arguments of a skipped command, which may be keys, as having unknown values.
func (r *replay) addUnknown(db int, args [][]byte) {
	for _, a := range args[1:min(len(args), 3)] {
		r.unknownKeys[keyName{db, string(a)}] = true
	}
}

// deleteUnknownKeys deletes the keys whose values are unknown because a command was skipped.
func (r *replay) deleteUnknownKeys() error {
	for name := range r.unknownKeys {
		if err := r.Send(name.db, []byte("DEL"), []byte(name.key)); err != nil {
			return err
		}
	}
	return r.apply()
}

// Send implements commandSink.
func (r *replay) Send(db int, args ...[]byte) error {
	desc, args := command.ForLog(command.Lookup(args[0]), args)
	r.batch.Add(engine.Call{Descriptor: desc, DB: db, Importer: true}, args)
	if r.batch.EntrySize() < replayBatchBytes && len(r.batch.Calls()) < replayBatchCalls {
		return nil
	}
	return r.apply()
}

// Ask implements commandSink. The reply is always empty.
func (r *replay) Ask(db int, _ bool, args ...[]byte) (reply, bool, error) {
	return reply{}, false, r.Send(db, args...)
}

// AskAll implements commandSink.
func (r *replay) AskAll(db int, _ []byte, calls [][][]byte, _ func(ServerError) bool) error {
	for _, args := range calls {
		if err := r.Send(db, args...); err != nil {
			return err
		}
	}
	return nil
}

// apply applies the pending batch to the engine, and takes a checkpoint if one is due. It also returns the error that
// End has recorded for a failed command.
func (r *replay) apply() error {
	if len(r.batch.Calls()) == 0 {
		return r.err
	}
	r.index++
	entry := r.batch.Seal(engine.Header{Level: engine.FeatureLevel, Clock: r.clock, Seed: r.index})
	r.uncheckpointed += len(entry)
	if err := r.engine.Apply(r.index, 1, entry, &r.batch); err != nil {
		return err
	}
	r.batch.Reset(2 * replayBatchBytes)
	if r.uncheckpointed < r.checkpointBytes || r.err != nil {
		return r.err
	}
	r.uncheckpointed = 0
	c, err := r.engine.BeginCheckpoint()
	if err == nil {
		err = c.Commit(r.index, 1, nil, 0)
	}
	for err == nil && r.engine.Keys().Upkeep() {
	}
	return err
}

// Begin implements engine.Replies.
func (r *replay) Begin(int) enginereply.Writer {
	r.out.Buf = r.out.Buf[:0]
	r.out.ResetErrors()
	return &r.out
}

// End implements engine.Replies. The log's commands succeeded on the source, so an error reply fails the replay, unless
// the source had the same error, or the command uses an unknown option or a key with an unknown value.
func (r *replay) End(i int) {
	if r.out.Errors() == 0 || r.err != nil {
		return
	}
	args, db := r.batch.Args(i), r.batch.Calls()[i].DB
	args = args[:min(len(args), 3)]
	for _, a := range args[1:] {
		if r.unknownKeys[keyName{db, string(a)}] {
			r.addUnknown(db, args)
			return
		}
	}
	switch why := encodedDivergence(r.out.Buf); {
	case isUnknownOption(why):
		r.skip(describeUnknownOption(args), db, args)
	case why != "":
		r.err = fmt.Errorf("%.100q cannot be replayed: %s", args, why)
	}
}
