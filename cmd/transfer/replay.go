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
	"github.com/larder-db/larder/server/resp"
)

// A log of commands cannot be sent to a server that lives: a key whose time came after its last command would be gone there before it,
// and a counter begin anew. So the log is replayed here, by an engine whose clock stands at the moment when that began, and as an
// importer's commands, for which no key is due. Times to live that are lengths begin at that moment, as in a redis-server that reads
// its log. The result is written to an RDB file, which is then imported as any other.

// replay is an engine that gets the commands of a log.
type replay struct {
	engine *engine.Engine
	batch  engine.Batch
	out    resp.Writer
	clock  int64 // of all entries, Unix milliseconds
	index  uint64
	since  int // bytes since the last checkpoint
	err    error

	db          int
	queue       [][][]byte // since MULTI
	queued      int        // bytes of it
	inMulti     bool
	foreign     map[string]*unsupported
	unknownKeys map[keyName]bool // keys that unknown commands would have changed
}

// keyName is a key and its database.
type keyName struct {
	db  int
	key string
}

const (
	replayBytes = 1 << 20
	replayCalls = 512
	// replayFront bounds the memory for data, and a checkpoint is taken each so many bytes of commands.
	replayFront      = 1 << 30
	checkpointBytes  = 256 << 20
	transactionBytes = 1 << 30
)

// condense replays logs and writes what they come to. Left says what could not be replayed; cutOff, that the last command was half.
func condense(logs []string, scratch, to string, tell func(step string, read uint64)) (left map[string]*unsupported, cutOff bool, err error) {
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{
		Store: store.Options{Dir: filepath.Join(scratch, "store"), Logger: quiet}, Random: rand.Uint64, Budget: replayFront, Logger: quiet,
	})
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	r := &replay{engine: e, clock: time.Now().UnixMilli(), foreign: map[string]*unsupported{}, unknownKeys: map[keyName]bool{}}
	r.batch.Replies = r
	read := uint64(0)
	for i, path := range logs {
		err := r.file(path, func(n int) {
			read += uint64(n)
			tell("replaying", read)
		})
		if errors.Is(err, errCutOff) && i == len(logs)-1 {
			cutOff, err = true, nil
		}
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", path, err)
		}
	}
	if err := r.drop(); err != nil {
		return nil, false, err
	}
	return r.foreign, cutOff, r.save(to)
}

// save writes the engine's data to a file.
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
	return errors.Join(command.Save(r.engine.Keys(), f), f.Close(), out.Close())
}

// progressReader reads a file and reports how much it has read.
type progressReader struct {
	io.Reader
	tell func(n int)
}

func (c progressReader) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.tell(n)
	return n, err
}

// file replays one file: an RDB file, commands, or the one and then the others.
func (r *replay) file(path string, tell func(n int)) error {
	raw, err := os.Open(path)
	if err != nil {
		return err
	}
	defer raw.Close()
	in := bufio.NewReaderSize(progressReader{raw, tell}, ioBytes)
	r.db = 0
	if first, err := in.Peek(1); err == nil && first[0] != '*' && first[0] != '#' {
		f, err := rdb.NewFile(in)
		if err != nil {
			return err
		}
		if err := r.base(f); err != nil {
			return err
		}
		in = bufio.NewReaderSize(f.Rest(), ioBytes)
	}
	for n := 1; ; n++ {
		args, err := readCommand(in)
		if errors.Is(err, io.EOF) {
			err = nil
			if r.inMulti {
				err = errCutOff
			}
			r.queue, r.inMulti = nil, false
			return errors.Join(r.apply(), err)
		}
		if err == nil {
			err = r.command(args)
		}
		if errors.Is(err, errCutOff) {
			r.queue, r.inMulti = nil, false
			return errors.Join(r.apply(), err)
		}
		if err != nil {
			return fmt.Errorf("command %d: %w", n, err)
		}
	}
}

// base takes in an RDB file.
func (r *replay) base(f *rdb.File) error {
	l := &loader{to: r, existing: Replace, now: func() int64 { return 0 }, exists: func([]byte) {}, taken: func() {}}
	v := survey{foreign: r.foreign}
	for {
		it, err := f.Next()
		switch {
		case errors.Is(err, io.EOF):
			return r.apply()
		case err != nil:
			return err
		case it.Foreign != "":
			v.note(it)
			if it.Key != nil {
				r.unknownKeys[keyName{it.DB, string(it.Key)}] = true
			}
		case it.Key == nil:
			err = r.Send(0, []byte("FUNCTION"), []byte("LOAD"), []byte("REPLACE"), it.Library)
		default:
			err = l.item(it)
		}
		if err != nil {
			return err
		}
	}
}

var (
	errCutOff = errors.New("the log ends in the middle of a command")
	errLog    = errors.New("this is no log of commands")
)

// readCommand reads a command in the form in which clients send it; io.EOF: there is none.
func readCommand(in *bufio.Reader) ([][]byte, error) {
	line, err := in.ReadSlice('\n')
	for err == nil && line[0] == '#' { // a time stamp
		line, err = in.ReadSlice('\n')
	}
	if errors.Is(err, io.EOF) && len(line) == 0 {
		return nil, io.EOF
	}
	n, err := announced(line, err, '*', engine.MaxArgs)
	if err != nil {
		return nil, err
	}
	args := make([][]byte, 0, min(n, 64))
	for range n {
		line, err := in.ReadSlice('\n')
		size, err := announced(line, err, '$', rdb.MaxString)
		if err != nil {
			return nil, err
		}
		arg, err := readArg(in, size+2)
		if err != nil {
			return nil, err
		}
		args = append(args, arg[:size])
	}
	return args, nil
}

// readArg reads so many bytes. Where that is much, memory is taken as they come.
func readArg(in *bufio.Reader, size int) (arg []byte, err error) {
	if size <= ioBytes {
		arg = make([]byte, size)
		_, err = io.ReadFull(in, arg)
	} else if arg, err = io.ReadAll(io.LimitReader(in, int64(size))); err == nil && len(arg) < size {
		err = errCutOff
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errCutOff
	}
	return arg, err
}

// announced reads the number in a line that begins with a mark.
func announced(line []byte, err error, mark byte, most int) (int, error) {
	if errors.Is(err, io.EOF) {
		return 0, errCutOff
	}
	if err != nil || len(line) < 4 || line[0] != mark {
		return 0, errors.Join(errLog, err)
	}
	n, err := strconv.Atoi(strings.TrimSuffix(string(line[1:]), "\r\n"))
	if err != nil || n < 0 || n > most || mark == '*' && n == 0 {
		return 0, errLog
	}
	return n, nil
}

// command takes the next one of the log.
func (r *replay) command(args [][]byte) error {
	switch name := strings.ToUpper(string(args[0])); name {
	case "SELECT":
		n, ok := int64(-1), false
		if len(args) == 2 {
			n, ok = value.ParseInt(args[1])
		}
		if !ok || n < 0 || n >= keyspace.Databases {
			return fmt.Errorf("%w: SELECT of a database that Larder does not have", errLog)
		}
		r.db = int(n)
		return nil
	case "MULTI":
		r.inMulti = true
		return nil
	case "EXEC":
		list := r.queue
		r.queue, r.queued, r.inMulti = nil, 0, false
		for _, args := range list {
			if err := r.do(args); err != nil {
				return err
			}
		}
		return nil
	case "PING", "PUBLISH", "SPUBLISH", "REPLCONF":
		return nil
	}
	if !r.inMulti {
		return r.do(args)
	}
	for _, a := range args {
		r.queued += len(a)
	}
	if r.queued > transactionBytes {
		return fmt.Errorf("a transaction has more than %d bytes", transactionBytes)
	}
	r.queue = append(r.queue, args)
	return nil
}

func (r *replay) do(args [][]byte) error {
	if args = withoutStorageHints(args); args == nil {
		return nil
	}
	if args = explicitModuleCommand(args, func() filterDefaults { return nil }); args == nil {
		return nil
	}
	row := command.Lookup(args[0])
	args, unknown := restorable(row, args)
	if unknown == nil && row != nil && row.Resolve(args).Flags&command.Write != 0 && !row.BySHA() {
		return r.Send(r.db, args...)
	}
	if unknown == nil && row != nil && row.Flags&command.RunsScript == 0 {
		return nil // it reads
	}
	name := "command " + strings.ToUpper(string(args[0][:min(len(args[0]), 30)]))
	if unknown != nil {
		name = fmt.Sprintf("value of RESTORE (%v)", unknown)
	}
	if r.foreign[name] == nil {
		r.foreign[name] = &unsupported{first: `""`}
	}
	r.foreign[name].count++
	r.addUnknown(r.db, args)
	return nil
}

// addUnknown records the keys of an unknown command, whose values differ from the log's from then on. Its first two arguments may be keys.
func (r *replay) addUnknown(db int, args [][]byte) {
	for _, a := range args[1:min(len(args), 3)] {
		r.unknownKeys[keyName{db, string(a)}] = true
	}
}

// drop deletes what is not what the log says.
func (r *replay) drop() error {
	for name := range r.unknownKeys {
		if err := r.Send(name.db, []byte("DEL"), []byte(name.key)); err != nil {
			return err
		}
	}
	return r.apply()
}

// Send implements sink.
func (r *replay) Send(db int, args ...[]byte) error {
	row, args := command.ForLog(command.Lookup(args[0]), args)
	r.batch.Add(engine.Call{Row: row, DB: db, Importer: true}, args)
	if r.batch.EntrySize() < replayBytes && len(r.batch.Calls()) < replayCalls {
		return nil
	}
	return r.apply()
}

// Ask implements sink.
func (r *replay) Ask(db int, _ bool, args ...[]byte) (reply, bool, error) {
	return reply{}, false, r.Send(db, args...)
}

// AskAll implements sink.
func (r *replay) AskAll(db int, _ []byte, calls [][][]byte, _ func(ServerError) bool) error {
	for _, args := range calls {
		if err := r.Send(db, args...); err != nil {
			return err
		}
	}
	return nil
}

// apply has the engine run what was sent.
func (r *replay) apply() error {
	if len(r.batch.Calls()) == 0 {
		return r.err
	}
	r.index++
	entry := r.batch.Seal(engine.Header{Level: engine.FeatureLevel, Clock: r.clock, Seed: r.index})
	r.since += len(entry)
	if err := r.engine.Apply(r.index, 1, entry, &r.batch); err != nil {
		return err
	}
	r.batch.Reset(2 * replayBytes)
	if r.since < checkpointBytes || r.err != nil {
		return r.err
	}
	r.since = 0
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

// End implements engine.Replies. The log's commands succeeded once, so an error means that something is missing here.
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
	if why := encodedDivergence(r.out.Buf); why != "" {
		r.err = fmt.Errorf("%.100q cannot be replayed: %s", args, why)
	}
}
