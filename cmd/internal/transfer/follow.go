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
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/psync"
)

// Follow holds the options for importing from a running server by replication: the target receives all keys, and then
// every write until the import is ended.
type Follow struct {
	Import         // Path is the source's name in messages
	From    string // HOST:PORT
	Source  Dialer
	Spool   string // directory for data that is received but not yet applied; empty means the temporary directory
	Command string // name of PSYNC on the source, if it was renamed
	Room    int64  // maximum bytes of commands in the spool directory; 0 means the default
	Within  bool   // the import runs inside the target (REPLICAOF), which also resumes it automatically
	// Resumes, used with Within, only continues an import that the target has stored. It never begins one.
	Resumes bool
	// Stays, used with Within, reports whether to keep the import for a later attempt if the source is unreachable
	// before any data has arrived. That is the case once REPLICAOF has been acknowledged to its caller.
	Stays func() bool
	// NeedsFinish lets only a Finish end the import. Cancelling Run's finish then leaves it resumable.
	NeedsFinish bool
	// Following, if set, is called every second with the replication lag.
	Following func(Behind)
}

// Behind is the replication lag of the target.
type Behind struct {
	// age of the oldest data that is received but not yet applied
	Late time.Duration
	// received but not yet applied
	Bytes    uint64
	Commands int64 // number of commands applied so far
	Lost     error // why the source is unreachable; nil while it is connected
}

// Followed is the result of a Follow.
type Followed struct {
	Imported
	GoesOn   bool // this run resumed an import whose data an earlier run had copied
	Commands int64
	Masters  int    // number of masters of the source
	Offset   uint64 // replication offset up to which the stream is applied; 0 if the source has several masters
	LeftOut  string // skipped unsupported commands, one line per kind
	Aborted  bool   // the import was aborted, so received commands may not have been applied
	Missed   error  // why the last writes of the source may be missing; nil if it was connected at the end
}

var (
	// errStartOver is the advice when an import cannot be resumed.
	errStartOver = errors.New("the import must start over: run larder import cancel, empty its databases with FLUSHDB, then import again")
	// errAbandoned replaces errStartOver if the importer has ended the import itself.
	errAbandoned error = kindError{errors.New("the import has been abandoned, and must start over: empty its databases with FLUSHDB, then import again"), errStartOver}
	// errResumable is the advice when an import can be resumed.
	errResumable = errors.New("run the same command to resume" + expiryNote)
	// errCopyAgain is the advice when an import stopped during the initial copy.
	errCopyAgain = errors.New("run the same command to start over" + expiryNote)
	// errInterrupted means that the import was told to end during the initial copy.
	errInterrupted = errors.New("interrupted")
	// errSuspended means that an import with NeedsFinish was stopped while it followed its source.
	errSuspended = errors.New("interrupted before the switchover, for which larder import finish needs this command to be running")
)

// WithinMark is the suffix of Stage.Source for an import that runs inside the target (REPLICAOF).
const WithinMark = "#replicaof"

// Awaits is the first step that a Follow reports to Progress.
const Awaits = "waiting for the source to send"

var (
	errLink         = errors.New("cannot replicate from the source right now")
	errIncompatible = errors.New("the source uses a feature that Larder does not support")
)

// MayGoOn reports whether a Follow that failed with err may succeed if it is run again, without operator action.
func MayGoOn(err error) bool {
	if errors.Is(err, errStartOver) || errors.Is(err, errImportLost) || errors.Is(err, errIncompatible) {
		return false
	}
	return errors.Is(err, errResumable) || errors.Is(err, errCopyAgain) || errors.Is(err, errLink)
}

const expiryNote = "; until then its databases refuse writes and keep expired keys, unless you abandon it with larder import cancel"

// follower is the state of a running Follow.
type follower struct {
	*Follow
	startTime    time.Time
	target       *Target     // ordinary connections to the target, for queries and routing
	importDialer Dialer      // opens connections in importer mode
	masterList   *masterList // nil unless the source is a cluster
	masters      []*master
	scans        bool                 // the import only uses the claims (scan_claim.go)
	claims       *databaseClaims      // nil if the import has the whole server (plan.go)
	wanted       keyspace.DatabaseSet // the databases that a new copy claims
	ownLibraries []library            // the function libraries that this run has added
	stopLinks    context.CancelFunc   // stops the goroutines that connect to the masters
	copied       Imported
	indexes      *indexTracker
	feeds        []rdb.Feed   // of the snapshots that this run has copied
	fromLarder   bool         // Larder has written those snapshots
	stage        psync.Stage  // the stage of slot 0 as stored on the target
	endRequested atomic.Bool  // larder import finish was called (finish.go)
	initialStage *psync.Stage // the stored stage when this run began; nil if there was none
	keysChanged  bool         // this or an earlier run may have changed keys, so the import must be resumed or restarted
	ended        bool         // the import is complete or cannot be resumed, so its state is to be removed
	sourceErr    error        // why it is not known yet whether the source is a cluster
}

// Run copies the source and then applies its replication stream. When finish is cancelled, Run applies the commands
// received so far and ends the import. Cancelling abort as well stops it without applying them. An import that stopped
// before it was ended is resumed by the next Run. An error that wraps ErrRefused occurred before any key was changed.
func (o Follow) Run(finish, abort context.Context) (done *Followed, err error) {
	f := &follower{Follow: &o, startTime: time.Now(), importDialer: o.Dialer, indexes: o.newIndexTracker()}
	f.importDialer.Importing = true
	if o.Existing == Keep {
		return nil, wrapRefused(errors.New("--existing keep works only for files: later writes from a running source would be applied to different values"))
	}
	if f.target, err = Connect(&o.Dialer, o.To); err != nil {
		return nil, wrapRefused(err)
	}
	defer f.target.Close()
	err = f.checkPreconditions(finish)
	if f.masterList != nil {
		defer f.masterList.from.Close()
	}
	if err != nil {
		return nil, wrapRefused(err)
	}
	if o.Resumes {
		err = f.resumeImportMode()
	} else {
		err = f.beginImportMode()
	}
	if err != nil {
		return nil, wrapRefused(err)
	}
	defer func() {
		switch {
		case f.ended:
			err = errors.Join(err, f.endImport())
		case f.keysChanged || errors.Is(err, errImportLost): // keep the state for the next run, or for its new owner
		case o.Within && (abort.Err() != nil || errors.Is(err, errLink) && o.Stays()): // the next leader tries again
		default:
			err = errors.Join(err, f.release())
		}
	}()
	defer func() {
		if err != nil && done == nil && (finish.Err() != nil || f.endRequested.Load()) { // the interruption is the root cause
			err = fmt.Errorf("%w: %w", errInterrupted, err)
		}
	}()
	if o.Progress != nil {
		o.Progress(Awaits, 0, 0, 0)
	}
	resumed := f.initialStage != nil && !f.initialStage.Copies()
	if !resumed {
		if err := f.claim(finish); err != nil {
			return nil, wrapRefused(err)
		}
	}
	ending := finish
	if !o.Within {
		if err := f.clearFinishRequest(); err != nil {
			return nil, wrapRefused(err)
		}
		var cancel context.CancelFunc
		ending, cancel = context.WithCancel(finish)
		defer cancel()
		watching, stopWatching := context.WithCancel(finish) // a later request would miss the writes since then
		var watch sync.WaitGroup
		watch.Go(func() { f.awaitFinish(watching, cancel) })
		defer watch.Wait()
		defer stopWatching()
	}
	defer f.closeLinks()
	if err := f.openLinks(ending, resumed); err != nil {
		if resumed && !o.Within && errors.Is(err, psync.ErrGone) && f.initialStage.URL() != f.Path { // probably another server
			return nil, wrapRefused(f.errOccupied(&Running{f.initialStage, f.claims.databases(), f.Dialer.location}))
		}
		return nil, wrapRefused(kindError{err, errLink})
	}
	if f.masterList == nil && f.sourceErr != nil { // the source is reachable again, but may be a cluster with other masters
		return nil, wrapRefused(kindError{f.sourceErr, errLink})
	}
	if resumed {
		err = f.adopt()
	} else {
		err = f.copySnapshots(ending)
	}
	if err != nil {
		return nil, err
	}
	return f.replicate(abort, resumed)
}

// beginImportMode enables import-mode for an import into the whole server. If that fails for a new import, it disables
// the mode again on all nodes.
func (f *follower) beginImportMode() error {
	if f.claims != nil {
		return nil
	}
	err := f.target.setImportMode(true)
	if err == nil {
		return nil
	}
	var refused ServerError
	if f.initialStage == nil && (!errors.As(err, &refused) || f.target.isCluster()) { // some node may have enabled it
		err = errors.Join(err, f.target.setImportMode(false))
	}
	return fmt.Errorf("%w: without import-mode, keys that the source still updates would expire on the target", err)
}

// resumeImportMode enables import-mode if a restart has reset it, and fails if the import was abandoned. Both happen in
// enterImporterMode.
func (f *follower) resumeImportMode() error {
	c, err := f.importDialer.dial(f.target.addressOf(0))
	switch {
	case err == nil:
		_ = c.Close()
	case !isRetryable(err):
		return err
	}
	return nil // after a temporary error, the next connection tries again
}

// kindError has the text of the embedded error, and also matches kind in errors.Is.
type kindError struct {
	error
	kind error
}

func (m kindError) Unwrap() []error { return []error{m.error, m.kind} }

// wrapRefused wraps ErrRefused into the error of an import that has not changed anything.
func wrapRefused(err error) error { return fmt.Errorf("%w; %w", err, ErrRefused) }

// replicate applies the masters' replication streams until they end, and returns the result. An error includes advice
// on how to continue. resumed is true if an earlier run copied the data.
func (f *follower) replicate(abort context.Context, resumed bool) (*Followed, error) {
	all, err := f.newAppliers()
	if err != nil {
		return nil, fmt.Errorf("%w; %w", err, errResumable)
	}
	for _, a := range all {
		defer a.close()
	}
	if resumed { // the warnings of earlier runs are not stored
		f.indexes.compare(&f.Source, f.From, f.target)
	}
	if err = f.applyAll(abort, all); err == nil && abort.Err() == nil {
		err = f.claims.checkNotSpread()
	}
	done := &Followed{Imported: f.copied, GoesOn: resumed, Masters: len(all), Aborted: abort.Err() != nil}
	foreign := map[string]*unsupported{}
	for _, a := range all {
		done.Commands += a.commands.Load()
		if done.Offset = a.offset.Load(); len(all) > 1 {
			done.Offset = 0
		}
		if done.Missed == nil {
			done.Missed = a.master.link.Lost()
		}
		mergeUnsupported(foreign, a.feed.skipped)
	}
	done.LeftOut = (&survey{skipped: foreign}).unsupportedList()
	f.indexes.addTo(&done.Imported)
	done.Took = time.Since(f.startTime)
	if err == nil && f.NeedsFinish && !f.endRequested.Load() {
		err = errSuspended
	}
	advice := errResumable
	switch {
	case err == nil && !done.Aborted:
		f.ended = true
		f.createFeeds(done)
		return done, nil
	case errors.Is(err, errDiverged) && f.Within:
		f.ended = true
		advice = errAbandoned
	case errors.Is(err, errDiverged):
		err = errors.Join(err, f.revokeStage())
		advice = errStartOver
	case errors.Is(err, errImportLost):
		return done, fmt.Errorf("%w; %s had been applied", err, done.describeProgress())
	case errors.Is(err, psync.ErrGone) || errors.Is(err, errSlotsMoved) || errors.Is(err, errLeavesMap) || errors.Is(err, errSpread):
		advice = errStartOver
	}
	if err == nil {
		return done, nil
	}
	return done, fmt.Errorf("%w; %s has been applied; %w", err, done.describeProgress(), advice)
}

// describeProgress describes, for an error message, how much of the stream has been applied.
func (d *Followed) describeProgress() string {
	if d.Masters > 1 {
		return fmt.Sprintf("everything up to the offsets that the target has stored for the %d masters", d.Masters)
	}
	return fmt.Sprintf("everything up to offset %d of the source", d.Offset)
}

// stageSource returns the value of Stage.Source for this import.
func (f *follower) stageSource() string {
	switch {
	case f.Within:
		return f.Path + WithinMark
	case f.scans:
		return f.Path + scanMark
	case f.masterList != nil:
		return f.Path + f.masterList.layout.tag()
	}
	return f.Path
}

// checkPreconditions returns an error if the source cannot be imported into the target. It also loads the state of an
// earlier run, or prepares f.stage for a new copy.
func (f *follower) checkPreconditions(ctx context.Context) error {
	if err := f.checkSource(); err != nil {
		return err
	}
	if err := f.locate(func() (map[int]keyCounts, error) { return f.sourceDatabases(ctx) }); err != nil {
		return err
	}
	if err := f.checkPlacement(); err != nil {
		return err
	}
	before := f.initialStage
	f.keysChanged = before != nil
	if before != nil && !before.Copies() {
		f.stage = *before
		return f.loadStages()
	}
	return f.prepareCopy()
}

// sourceDatabases implements the type of that name.
func (f *follower) sourceDatabases(ctx context.Context) (map[int]keyCounts, error) {
	if f.masterList != nil {
		return nil, nil // only database 0 can be replicated
	}
	c, err := f.Source.dial(f.From)
	if err == nil {
		defer c.Close()
		var r reply
		if r, err = c.callStrings("INFO", "keyspace"); err == nil {
			return parseKeyspaceInfo(string(r.text)), nil
		}
	}
	defer f.closeLinks()
	if err := f.openLinks(ctx, false); err != nil { // its errors name the remedy
		return nil, kindError{err, errLink}
	}
	return nil, fmt.Errorf("cannot list the databases of %s: %w; name them with --db", f.Path, err)
}

// checkSource discovers the source's masters, and returns an error if it is already clear that they cannot be
// replicated. An unreachable source is recorded in f.sourceErr instead.
func (f *follower) checkSource() error {
	f.masters = []*master{{}}
	from, err := Connect(&f.Source, f.From)
	if err != nil && (from == nil || isRetryable(err)) {
		f.sourceErr = err
	}
	if from == nil { // the replication link will report the error
		return nil
	}
	defer func() {
		if f.masterList == nil { // otherwise the connection is kept to watch the slots
			from.Close()
		}
	}()
	if isKvrocks(from) {
		return fmt.Errorf("%w: Kvrocks has a protocol of its own", psync.ErrForbidden)
	}
	if id := replicationID(from); id != "" && id == replicationID(f.target) {
		return fmt.Errorf("%s is a replica of the target: run REPLICAOF NO ONE on it first", f.Path)
	}
	var refused ServerError
	if errors.As(err, &refused) && refused.code() == "NOPERM" {
		return fmt.Errorf("cannot determine whether %s is a cluster node: %w; grant the permission on the source with ACL SETUSER name +cluster|slots", f.Path, refused)
	}
	return f.discoverMasters(from)
}

// isKvrocks reports whether a server is Kvrocks, whose PSYNC is not that of Redis.
func isKvrocks(t *Target) bool {
	r, err := t.callNode(t.nodeAt(t.seed), 0, []byte("INFO"), []byte("server"))
	return err == nil && infoField(string(r.text), "kvrocks_version") != ""
}

// replicationID returns a server's master_replid, which it shares with its replicas, or "" if the ID is not available.
func replicationID(t *Target) string {
	r, err := t.callNode(t.nodeAt(t.seed), 0, []byte("INFO"), []byte("replication"))
	if err != nil {
		return ""
	}
	_, id, _ := strings.Cut(string(r.text), "master_replid:")
	id, _, _ = strings.Cut(id, "\r")
	return id
}

// setImportMode sets import-mode, which suspends key expiry, on all masters. Disabling it is retried for up to
// retryTimeout.
func (t *Target) setImportMode(on bool) error {
	word := "no"
	if on {
		word = "yes"
	}
	for _, n := range t.masters() { // one node would propagate the setting, but not immediately
		if !on && n.control != nil { // reconnect: the connection may have been idle for days
			_ = n.control.Close()
			n.control = nil
		}
		for until := time.Now().Add(retryTimeout); ; time.Sleep(retryDelay) {
			_, err := t.callNode(n, 0, []byte("CONFIG"), []byte("SET"), []byte("import-mode"), []byte(word))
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

// streamDatabase returns the database that is selected at the start of the replication stream after an RDB snapshot, or
// 0. A master begins its stream with SELECT, but a replica only forwards what it receives. The database is in the
// repl-stream-db field of the file's header; each such field is opcode 250, a name and a value.
func streamDatabase(file io.Reader) int {
	in := bufio.NewReader(file)
	if _, err := in.Discard(len("REDIS0010")); err != nil {
		return 0
	}
	for {
		if opcode, err := in.ReadByte(); err != nil || opcode != 250 {
			return 0
		}
		name, ok := readShortString(in)
		if !ok {
			return 0
		}
		text, ok := readShortString(in)
		if !ok {
			return 0
		}
		if name == "repl-stream-db" {
			db, _ := strconv.Atoi(text)
			return max(db, 0)
		}
	}
}

// readShortString reads an RDB string that is uncompressed and shorter than 16 KiB, or encoded as an integer. ok is
// false for any other encoding.
func readShortString(in *bufio.Reader) (text string, ok bool) {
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
