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
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/psync"
)

// stretch is commands of a source that are applied together.
type stretch struct {
	bytes []byte
	calls []followed
	to    uint64 // the offset behind them
	db    int    // that the source's next commands are for
	asked bool   // the source wants to know when it is reached
	at    uint64 // the offset behind the command that is added
}

// followed is a command of a stretch.
type followed struct {
	db      int
	end     int    // in bytes
	to      uint64 // the offset behind it
	keyless bool   // it names no key, and its source has a part of the keys
}

const (
	stretchBytes = 1 << 20
	stretchCalls = 1000
	// spreadBytes and spreadCalls may go together into a cluster, from all masters: there each slot has a transaction of its own, which
	// costs more than most commands do.
	spreadBytes = 32 * stretchBytes
	spreadCalls = 128 * stretchCalls
)

func (s *stretch) add(db int, args [][]byte) {
	s.bytes = appendCommand(s.bytes, args...)
	s.calls = append(s.calls, followed{db: db, end: len(s.bytes), to: s.at})
}

// begin is where the bytes of a command begin.
func (s *stretch) begin(i int) int {
	if i == 0 {
		return 0
	}
	return s.calls[i-1].end
}

// part is some of the commands.
func (s *stretch) part(from, to int) *stretch {
	if from == 0 && to == len(s.calls) {
		return s
	}
	begin := s.begin(from)
	p := &stretch{bytes: s.bytes[begin:s.begin(to)], calls: slices.Clone(s.calls[from:to])}
	for i := range p.calls {
		p.calls[i].end -= begin
	}
	return p
}

// join appends the commands that follow.
func (s *stretch) join(next *stretch) {
	before := len(s.bytes)
	s.bytes = append(s.bytes, next.bytes...)
	for _, c := range next.calls {
		c.end += before
		s.calls = append(s.calls, c)
	}
	s.to, s.db, s.asked = next.to, next.db, s.asked || next.asked
}

// reset empties the stretch. Of what it has held, not too much is kept.
func (s *stretch) reset() {
	if cap(s.bytes) > 4*stretchBytes {
		s.bytes = nil
	}
	*s = stretch{bytes: s.bytes[:0], calls: s.calls[:0]}
}

// feed cuts what a source sends into stretches: one fills up while another is applied. A transaction of the source is never cut.
type feed struct {
	in       *bufio.Reader
	received *countingReader
	start    uint64
	arrived  func(offset uint64) (time.Time, bool)
	of       *master
	bytes    int // a stretch that has as many, or so many calls, is full
	calls    int
	skips    bool // what Larder does not have is left out, and noted in foreign
	foreign  map[string]*unsupported
	defaults func() filterDefaults

	db      int
	inMulti bool

	changed *sync.Cond // mu
	mu      struct {
		lock.Leaf
		open    stretch
		err     error // what comes after open
		stopped bool
	}
}

// countingReader counts the bytes that are read, and keeps the error that has ended the reading.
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

func newFeed(link *psync.Link, db int, skips bool) *feed {
	return cutFeed(link.Stream(), link.Start(), link.Arrived, db, skips)
}

func cutFeed(stream io.Reader, start uint64, arrived func(uint64) (time.Time, bool), db int, skips bool) *feed {
	f := &feed{received: &countingReader{Reader: stream}, start: start, arrived: arrived, db: db, skips: skips, foreign: map[string]*unsupported{},
		bytes: stretchBytes, calls: stretchCalls, defaults: func() filterDefaults { return nil }}
	f.in = bufio.NewReaderSize(f.received, ioBytes)
	f.changed = sync.NewCond(&f.mu)
	return f
}

// offset is that of the last byte that was taken.
func (f *feed) offset() uint64 { return f.start + f.received.n - uint64(f.in.Buffered()) }

// take returns what is to be applied next, once there is something: s is emptied and filled. io.EOF: there is no more.
func (f *feed) take(s *stretch) error {
	s.reset()
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.mu.open.to == 0 && f.mu.err == nil {
		f.changed.Wait()
	}
	if f.mu.open.to == 0 {
		return f.mu.err
	}
	*s, f.mu.open = f.mu.open, *s
	f.changed.Signal()
	return nil
}

// stop has read end as soon as the stream does.
func (f *feed) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.stopped = true
	f.changed.Signal()
}

var errStopped = errors.New("nobody takes what the source sends")

func (f *feed) full(s *stretch) bool {
	return len(s.bytes) >= f.bytes || len(s.calls) >= f.calls
}

// put hands on commands that belong together.
func (f *feed) put(next *stretch) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for (f.full(&f.mu.open) || f.full(next) && len(f.mu.open.calls) > 0) && !f.mu.stopped { // a large transaction may just fit alone
		f.changed.Wait()
	}
	if f.mu.stopped {
		return errStopped
	}
	if len(f.mu.open.calls) == 0 { // it may be large
		next.asked = next.asked || f.mu.open.asked
		f.mu.open, *next = *next, f.mu.open
	} else {
		f.mu.open.join(next)
	}
	f.changed.Signal()
	return nil
}

// read cuts the stream until it ends.
func (f *feed) read() {
	var next stretch
	var err error
	for err == nil {
		if err = f.command(&next); err == nil && !f.inMulti {
			next.to, next.db = f.offset(), f.db
			err = f.put(&next)
			next.reset()
		}
	}
	if f.received.err != nil { // the commands end there, and not because of what they say
		err = f.received.err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.err = err
	f.changed.Signal()
}

// command takes the next command of the stream.
func (f *feed) command(next *stretch) error {
	args, err := readCommand(f.in)
	if err != nil {
		return fmt.Errorf("behind offset %d: %w", f.offset(), err)
	}
	switch strings.ToUpper(string(args[0][:min(len(args[0]), 16)])) {
	case "SELECT":
		n, ok := int64(-1), false
		if len(args) == 2 {
			n, ok = value.ParseInt(args[1])
		}
		if !ok || n < 0 || n > 1<<20 {
			return fmt.Errorf("behind offset %d: %w", f.offset(), errLog)
		}
		if n != 0 && f.of != nil && f.of.layout != nil {
			return fmt.Errorf("behind offset %d: %w", f.offset(), errNumbered)
		}
		f.db = int(n)
	case "MULTI":
		f.inMulti = true
	case "EXEC":
		f.inMulti = false
	case "REPLCONF": // GETACK
		next.asked = true
	case "PING", "PUBLISH", "SPUBLISH", "SCRIPT":
	default:
		err = f.data(next, args)
	}
	if len(next.bytes) > transactionBytes {
		return asError{fmt.Errorf("at offset %d, a transaction has more than %d bytes", f.offset(), transactionBytes), errUnfit}
	}
	return err
}

// data takes a command about data.
func (f *feed) data(next *stretch, args [][]byte) error {
	next.at = f.offset()
	if args = withoutStorageHints(args); args == nil {
		return nil
	}
	if args = explicitModuleCommand(args, f.defaults); args == nil {
		return nil
	}
	row := command.Lookup(args[0])
	keyless, err := f.checkSlots(next, row, args)
	if err != nil {
		return err
	}
	args, unknown := restorable(row, args)
	switch {
	case unknown != nil:
		return f.skipUnknown(fmt.Sprintf("value of RESTORE (%v)", unknown), args)
	case row == nil:
		return f.skipUnknown(fmt.Sprintf("command %.30q", args[0]), args)
	case row.Flags&command.RunsScript != 0:
		return asError{fmt.Errorf("at offset %d, the source has sent a script, and not what that has done: CONFIG SET lua-replicate-commands yes there, "+
			"which Redis has since 5.0", f.offset()), errUnfit}
	case row.Resolve(args).Flags&command.Write == 0: // PFCOUNT, which stores its result at the source
	case row.ArityOK(len(args)) && tellsLength(row.Name, args):
		at, known := f.arrived(f.offset())
		if !known {
			at = time.Now()
		}
		for _, c := range engine.Portable(f.db, args, at.UnixMilli(), at.UnixMilli(), 0) {
			next.add(f.db, c.Args)
		}
	default:
		next.add(f.db, args)
		next.calls[len(next.calls)-1].keyless = keyless
	}
	return nil
}

// skipUnknown skips a command that Larder does not have, if the options allow that.
func (f *feed) skipUnknown(name string, args [][]byte) error {
	if !f.skips {
		return asError{fmt.Errorf("at offset %d, the source has sent what Larder does not have: %s; with --skip-unsupported it is left out", f.offset(), name), errUnfit}
	}
	if kind := f.foreign[name]; kind != nil {
		kind.count++
	} else if len(f.foreign) < mostForeign {
		f.foreign[name] = &unsupported{count: 1, first: fmt.Sprintf("%.100q", slices.Concat(args[1:min(len(args), 2)]...))}
	}
	return nil
}

// restorable returns the arguments of a command. Of a RESTORE, whose payload a later version of Redis or Valkey may have written, they have one
// that Larder takes. An error says that there is none, for want of such a type.
func restorable(row *command.Command, args [][]byte) ([][]byte, error) {
	if row == nil || row.Name != "RESTORE" || len(args) < 4 {
		return args, nil
	}
	payload, err := rdb.Portable(args[3])
	if errors.Is(err, rdb.ErrUnknown) {
		return args, err
	}
	if err != nil { // the server says what is wrong
		return args, nil
	}
	args = slices.Clone(args)
	args[3] = payload
	return args, nil
}

// checkSlots checks that a command of one of several masters names only keys in its slots. keyless says that it names none.
func (f *feed) checkSlots(next *stretch, row *command.Command, args [][]byte) (keyless bool, err error) {
	if f.of == nil || f.of.layout == nil || row == nil || row.Resolve(args).Flags&command.Write == 0 {
		return false, nil
	}
	at, err := row.Resolve(args).KeyPositions(args, nil)
	if err != nil {
		return false, fmt.Errorf("at offset %d: %w", next.at, err)
	}
	for _, i := range at {
		if !f.of.has(args[i]) {
			return false, fmt.Errorf("at offset %d, key %.100q is another master's: %w", next.at, args[i], errMoving)
		}
	}
	return len(at) == 0, nil
}

// mostForeign bounds how many names of commands are told apart that Larder does not have.
const mostForeign = 100

// tellsLength says whether a command has a time to live that begins when it is run. Sources have told moments instead since 7.0, but a
// replica passes on what its master sends.
func tellsLength(name string, args [][]byte) bool {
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
