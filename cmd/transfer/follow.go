package transfer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/psync"
)

// Follow has a server take the place of a running one: it gets all keys, and then every change, until it is told to end.
type Follow struct {
	Import         // Path is the source's name in messages
	From    string // HOST:PORT
	Source  Dialer
	Spool   string // folder for what has come and is not applied yet; empty: that for temporary files
	Command string // what the source calls PSYNC; empty: that
	Room    int64  // bytes of commands that wait there at most; 0: a default
	Within  bool   // the server does it by itself, and so goes on with it by itself
	// Resumes, with Within, only continues an import that the server has stored. It never begins one.
	Resumes bool
	// Stays, with Within, says whether that holds though nothing has come yet. That is so once the caller has had a success.
	Stays func() bool
	// Following, where it is set, is told each second how far behind the server is.
	Following func(Behind)
}

// Behind is how far a server is behind its source.
type Behind struct {
	Late     time.Duration
	Bytes    uint64
	Commands int64 // that were applied so far
	Lost     error // why the source cannot be reached; nil: it can
}

// Followed is what became of a source's data.
type Followed struct {
	Imported
	GoesOn   bool // an earlier run had copied the data, so this one has not
	Commands int64
	Masters  int    // that the source has
	Offset   uint64 // of the source, up to which everything is applied; 0 if it has several masters, and so as many offsets
	LeftOut  string // commands that Larder does not have, a line for each kind
	Aborted  bool   // more had come, and is not applied
	Finished bool   // another process has ended the import (Finish)
	Missed   error  // why something that the source has done may not have come; nil: nothing was missed before the end
}

var (
	// errAnew is what to do when an import cannot go on.
	errAnew = errors.New("the import has to begin anew: empty the server with FLUSHALL and FUNCTION FLUSH, and import again")
	// errGoOn is what to do when it can.
	errGoOn = errors.New("the same command goes on from there" + untilThen)
	// errCopyAgain is what to do when it has ended while it copied.
	errCopyAgain = errors.New("the same command begins anew" + untilThen)
	// errInterrupted is the error of an import that was told to end while it copied.
	errInterrupted = errors.New("interrupted")
)

// WithinMark ends the Source of a Stage whose importer is the server itself.
const WithinMark = "#replicaof"

// Awaits is the first step of a Follow as Progress is told.
const Awaits = "waiting for the source to send"

var (
	errLink  = errors.New("the source cannot be followed now")
	errUnfit = errors.New("the source has done what Larder cannot do")
)

// MayGoOn says of an error whether the same Follow may get on later, though nobody has done anything about it.
func MayGoOn(err error) bool {
	if errors.Is(err, errAnew) || errors.Is(err, errTaken) || errors.Is(err, errUnfit) {
		return false
	}
	return errors.Is(err, errGoOn) || errors.Is(err, errCopyAgain) || errors.Is(err, errLink)
}

const untilThen = "; no key ends by itself until then, unless CONFIG SET import-mode no gives the import up"

// follower is a Follow under way.
type follower struct {
	*Follow
	begun        time.Time
	asked        *Target     // for questions
	importing    Dialer      // its connections are an importer's
	masterList   *masterList // nil: the source is no cluster
	masters      []*master
	stopLinks    context.CancelFunc // stops the goroutines that connect to the masters
	copied       Imported
	stage        Stage  // as the server has it, that of slot 0
	endRequested bool   // larder import finish was called (finish.go)
	before       *Stage // what it had when this run began; nil: nothing
	changes      bool   // this run or an earlier one may have changed keys: somebody has to go on with the import, or begin it anew
	over         bool   // nobody has to any more
	sourceErr    error  // why the source has not answered yet whether it is a cluster
}

// Run copies and follows. Once finish has ended, what has come by then is applied, and that is the end. If abort ends too, so does that.
// An import that has ended otherwise goes on with the next Run. An error that wraps ErrRefused came before any key was changed.
func (o Follow) Run(finish, abort context.Context) (done *Followed, err error) {
	f := &follower{Follow: &o, begun: time.Now(), importing: o.Dialer}
	f.importing.Importing = true
	if o.Existing == Keep {
		return nil, refusal(errors.New("--existing keep is for files: what a running server changes later would meet other values than it had"))
	}
	if f.asked, err = Connect(&o.Dialer, o.To); err != nil {
		return nil, refusal(err)
	}
	defer f.asked.Close()
	err = f.mayFill()
	if f.masterList != nil {
		defer f.masterList.from.Close()
	}
	if err != nil {
		return nil, refusal(err)
	}
	if o.Resumes {
		err = f.resumeImportMode()
	} else {
		err = f.beginImportMode()
	}
	if err != nil {
		return nil, refusal(err)
	}
	defer func() {
		switch {
		case f.over:
			err = errors.Join(err, f.endImport())
		case f.changes || errors.Is(err, errTaken): // it is for the next run, or not this one's
		case o.Within && (abort.Err() != nil || errors.Is(err, errLink) && o.Stays()): // the next leader tries again
		default:
			err = errors.Join(err, f.release())
		}
	}()
	defer func() {
		if done != nil {
			done.Finished = f.endRequested
		}
		if err != nil && done == nil && (finish.Err() != nil || f.endRequested) { // whatever that has brought about
			err = fmt.Errorf("%w: %w", errInterrupted, err)
		}
	}()
	if o.Progress != nil {
		o.Progress(Awaits, 0, 0, 0)
	}
	goesOn := f.before != nil && !f.before.Copies()
	if !goesOn {
		if err := f.claim(finish); err != nil {
			return nil, refusal(err)
		}
	}
	ending := finish
	if !o.Within {
		if err := f.forgetFinish(); err != nil {
			return nil, refusal(err)
		}
		var cancel context.CancelFunc
		ending, cancel = context.WithCancel(finish)
		defer cancel()
		watching, enough := context.WithCancel(context.Background())
		var watch sync.WaitGroup
		watch.Go(func() { f.awaitFinish(watching, cancel) })
		defer watch.Wait()
		defer enough()
	}
	defer f.unlink()
	if err := f.link(ending, goesOn); err != nil {
		return nil, refusal(asError{err, errLink})
	}
	if f.masterList == nil && f.sourceErr != nil { // it is there again, and may have other masters
		return nil, refusal(asError{f.sourceErr, errLink})
	}
	if goesOn {
		err = f.adopt()
	} else {
		err = f.copy(ending)
	}
	if err != nil {
		return nil, err
	}
	return f.follow(abort, goesOn)
}

// beginImportMode switches import-mode on. If that fails for a new import, no node keeps the mode.
func (f *follower) beginImportMode() error {
	err := f.asked.setImportMode(true)
	if err == nil {
		return nil
	}
	var refused ServerError
	if f.before == nil && (!errors.As(err, &refused) || f.asked.isCluster()) { // it may be on somewhere
		err = errors.Join(err, f.asked.setImportMode(false))
	}
	return fmt.Errorf("%w: without it, keys would end there that the source still changes", err)
}

// resumeImportMode switches import-mode on if a restart has reset it, and fails if the import was given up. Both happen in beImporter.
func (f *follower) resumeImportMode() error {
	c, err := f.importing.dial(f.asked.addressOf(0))
	switch {
	case err == nil:
		_ = c.Close()
	case !mayPass(err):
		return err
	}
	return nil // after a temporary error, the next connection tries again
}

// asError gives an error the kind of another one, and keeps its text.
type asError struct {
	error
	kind error
}

func (m asError) Unwrap() []error { return []error{m.error, m.kind} }

// refusal is the error of an import that has not begun.
func refusal(err error) error { return fmt.Errorf("%w; %w", err, ErrRefused) }

// follow has the server do what the source does.
func (f *follower) follow(abort context.Context, goesOn bool) (*Followed, error) {
	all, err := f.appliers()
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, errGoOn)
	}
	for _, a := range all {
		defer a.close()
	}
	err = f.applyAll(abort, all)
	done := &Followed{Imported: f.copied, GoesOn: goesOn, Masters: len(all), Aborted: abort.Err() != nil}
	foreign := map[string]*unsupported{}
	for _, a := range all {
		done.Commands += a.commands.Load()
		if done.Offset = a.offset.Load(); len(all) > 1 {
			done.Offset = 0
		}
		if done.Missed == nil {
			done.Missed = a.of.link.Lost()
		}
		joinForeign(foreign, a.feed.foreign)
	}
	done.LeftOut = (&survey{foreign: foreign}).unsupportedList()
	done.Took = time.Since(f.begun)
	what := errGoOn
	switch {
	case err == nil && !done.Aborted:
		f.over = true
		return done, nil
	case errors.Is(err, errDiffers):
		f.over = true
		what = errAnew
	case errors.Is(err, errTaken):
		return done, fmt.Errorf("%w; %s had been applied", err, done.reached())
	case errors.Is(err, psync.ErrGone) || errors.Is(err, errMoving):
		what = errAnew
	}
	if err == nil {
		return done, nil
	}
	return done, fmt.Errorf("%w; %s is applied, and %w", err, done.reached(), what)
}

// reached says up to where the source's commands are applied.
func (d *Followed) reached() string {
	if d.Masters > 1 {
		return fmt.Sprintf("what the server has noted for each of %d masters", d.Masters)
	}
	return fmt.Sprintf("everything up to offset %d of the source", d.Offset)
}

// name is the source as the server's stage has it.
func (f *follower) name() string {
	switch {
	case f.Within:
		return f.Path + WithinMark
	case f.masterList != nil:
		return f.Path + f.masterList.layout.mark()
	}
	return f.Path
}

// mayFill says why the server cannot take the source's place, and finds out whether an earlier run has begun with that.
func (f *follower) mayFill() error {
	if err := f.mayFollow(); err != nil {
		return err
	}
	before, err := f.asked.stage()
	if err != nil {
		return err
	}
	if before == nil && f.Resumes {
		return errTaken
	}
	f.before, f.changes = before, before != nil
	if before != nil && !before.Copies() {
		f.stage = *before
		return f.findStages()
	}
	full := false
	for _, n := range f.asked.masters() {
		keys, err := f.asked.askNode(n, 0, []byte("INFO"), []byte("keyspace"))
		if err != nil {
			return err
		}
		full = full || strings.Contains(string(keys.text), ":keys=")
	}
	f.stage = Stage{Source: f.name(), Alone: !full}
	switch {
	case before != nil && before.Alone && before.URL() == f.Path:
		f.stage.Alone = true
	case f.Existing != Refuse:
	case before != nil:
		return fmt.Errorf("%s has a part of the data of %s: empty it with FLUSHALL, or choose --existing replace", f.To, before.URL())
	case full:
		return fmt.Errorf("%s has keys already, which the source's commands would meet: empty it with FLUSHALL, or choose --existing replace", f.To)
	}
	return nil
}

// mayFollow says why the source cannot be followed, as far as that is known before it is tried.
func (f *follower) mayFollow() error {
	f.masters = []*master{{}}
	from, err := Connect(&f.Source, f.From)
	if err != nil && (from == nil || mayPass(err)) {
		f.sourceErr = err
	}
	if from == nil { // the link says what is wrong
		return nil
	}
	defer func() {
		if f.masterList == nil { // else its slots are watched
			from.Close()
		}
	}()
	if id := historyOf(from); id != "" && id == historyOf(f.asked) {
		return fmt.Errorf("%s is a replica of this very server: REPLICAOF NO ONE there first", f.Path)
	}
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "NOPERM" {
		return fmt.Errorf("%s does not say whether it is a node of a cluster: %w; there, ACL SETUSER name +cluster|slots", f.Path, refused)
	}
	return f.enlist(from)
}

// historyOf names what a server's replicas are sent, which they have from it as well; empty: it does not say.
func historyOf(t *Target) string {
	r, err := t.askNode(t.at(t.seed), 0, []byte("INFO"), []byte("replication"))
	if err != nil {
		return ""
	}
	_, id, _ := strings.Cut(string(r.text), "master_replid:")
	id, _, _ = strings.Cut(id, "\r")
	return id
}

// setImportMode says whether the server lets keys end. That it does again is tried for a while.
func (t *Target) setImportMode(on bool) error {
	word := "no"
	if on {
		word = "yes"
	}
	for _, n := range t.masters() { // one of them would tell the others, but not at once
		if !on && n.control != nil { // it has been idle, perhaps for days
			_ = n.control.Close()
			n.control = nil
		}
		for until := time.Now().Add(patience); ; time.Sleep(pause) {
			_, err := t.askNode(n, 0, []byte("CONFIG"), []byte("SET"), []byte("import-mode"), []byte(word))
			if err == nil {
				break
			}
			if on || time.Now().After(until) {
				return fmt.Errorf("CONFIG SET import-mode %s at %s: %w", word, n.address, err)
			}
		}
	}
	return nil
}

// streamDatabase finds in a file which database the commands behind it begin with. A master selects one first, a replica passes on what it
// gets. It is told in the file's first lines: opcode 250, a name and a value.
func streamDatabase(file io.Reader) int {
	in := bufio.NewReader(file)
	if _, err := in.Discard(len("REDIS0010")); err != nil {
		return 0
	}
	for {
		if opcode, err := in.ReadByte(); err != nil || opcode != 250 {
			return 0
		}
		name, ok := shortString(in)
		if !ok {
			return 0
		}
		text, ok := shortString(in)
		if !ok {
			return 0
		}
		if name == "repl-stream-db" {
			db, _ := strconv.Atoi(text)
			return max(db, 0)
		}
	}
}

// shortString reads a string of an RDB file, if it is short and not compressed. Numbers may be in binary.
func shortString(in *bufio.Reader) (text string, ok bool) {
	first, err := in.ReadByte()
	if err != nil {
		return "", false
	}
	n := int(first & 63)
	switch {
	case first>>6 == 0:
	case first>>6 == 1:
		second, err := in.ReadByte()
		if err != nil {
			return "", false
		}
		n = n<<8 | int(second)
	case first>>6 == 3 && n < 3:
		number := int64(0)
		for i := range 1 << n {
			b, err := in.ReadByte()
			if err != nil {
				return "", false
			}
			number |= int64(b) << (8 * i)
		}
		unused := 64 - 8<<n
		return strconv.FormatInt(number<<unused>>unused, 10), true
	default:
		return "", false
	}
	b := make([]byte, n)
	_, err = io.ReadFull(in, b)
	return string(b), err == nil
}
