package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/psync"
)

// Another process ends an import by appending finishSuffix to the Source of the stage of slot 0. The importer then
// applies the commands that it has received and deletes the stage. Until then it preserves the suffix in every stage that
// it stores. An importer that fails leaves its stage in place, so that Finish cannot take the failure for a success.

// finishSuffix at the end of Stage.Source asks the importer to finish.
const finishSuffix = "#finish"

const (
	finishPollInterval = 50 * time.Millisecond // short, because clients may be paused until the import ends
	// pauseDuration is how long Finish pauses writes on the source at first. The importer has catchUpTimeout to apply the
	// remaining commands, or else the source is unpaused, and then finishTimeout to stop. Both timeouts together are
	// shorter than the pause.
	pauseDuration  = time.Minute
	catchUpTimeout = 10 * time.Second
	finishTimeout  = 30 * time.Second
)

// clearFinishRequest removes a finishSuffix that was meant for an earlier run.
func (f *follower) clearFinishRequest() error {
	next := f.stage
	if next.Source = strings.TrimSuffix(next.Source, finishSuffix); next == f.stage {
		return nil
	}
	return f.advanceStage(&next, nil)
}

// awaitFinish polls the stage until ctx is cancelled, and calls finish when another process asks the import to end.
func (f *follower) awaitFinish(ctx context.Context, finish func()) {
	f.pollTarget(ctx, finishPollInterval, func(c *conn) (done bool, err error) {
		now, err := c.stage(f.Dialer.location, 0)
		if done = err == nil && now != nil && strings.HasSuffix(now.Source, finishSuffix); done {
			f.endRequested.Store(true)
			finish()
		}
		return done, err
	})
}

// revokeStage turns the stage of slot 0 into that of an initial copy, which can be neither resumed nor finished.
func (f *follower) revokeStage() error {
	return retryBriefly(func() error {
		now, err := f.target.stage()
		if err != nil || now == nil || now.URL() != f.Path {
			return err
		}
		f.stage = *now
		next := *now
		next.Source, next.History = f.stageSource(), ""
		next.Alone = false // otherwise a restarted importer would copy the source again, and diverge again
		if err := f.tryAdvanceStage(&next, nil); !errors.Is(err, errImportLost) {
			return err
		}
		return errWatchAborted // a Finish has just changed the suffix
	})
}

// Finish holds the options for ending an import that another process, or the target itself, is running.
type Finish struct {
	To     string
	Dialer Dialer
	// Import is the import to end. If it is nil, that is the one into the whole server.
	Import *Running
	// Pause first pauses writes on the source and waits until the target has applied all earlier writes, so that none
	// is lost. The source stays paused afterwards.
	Pause bool
	// PausesOthers allows that pause to stop databases that are not imported, and the master of a source that is a replica.
	// It also accepts a source that does not list its clients.
	PausesOthers bool
	From         string // the source's address
	Source       Dialer
	// Interrupted, if not nil, cancels Run, which then unpauses the source.
	Interrupted context.Context
}

var (
	errFinishInterrupted = errors.New("interrupted")
	errImportFailed      = errors.New("the import has failed: see the importer's output")
	errImportGone        = errors.New("another process has ended the import, or it has failed: see the importer's output")
)

func (o *Finish) isInterrupted() bool { return o.Interrupted != nil && o.Interrupted.Err() != nil }

// Run ends the import and returns once the target has taken over. paused reports that the source accepts no more writes;
// with Pause, it is false only if the source is down. After an error before the takeover, the source is unpaused
// immediately, unless it may have been paused before, and the import continues unless it has failed.
func (o Finish) Run() (paused bool, err error) {
	if o.Import != nil {
		o.Dialer.location = o.Import.at
	}
	to, err := Connect(&o.Dialer, o.To)
	if to == nil {
		return false, err
	}
	defer to.Close()
	var stage *psync.Stage
	if err == nil {
		stage, err = to.stage()
	}
	switch {
	case err != nil:
		return false, err
	case stage == nil:
		return false, ErrNoImport
	case isScan(stage):
		return false, errors.New("this import scans its source: stop the writes there, and end the import with Ctrl-C")
	case stage.Copies():
		return false, errors.New("the source is still being copied, or the import has failed: try again when the importer is following it")
	}
	if _, err := o.leaderAddress(to, stage); err != nil { // fail before pausing the source
		return false, err
	}
	if !o.Pause {
		return false, o.takeOver(to, stage)
	}
	all, err := o.dialMasters(stage)
	for _, s := range all {
		defer s.close()
	}
	if isDown(err) && !fromCluster(stage) { // the other nodes of a cluster may accept writes
		quietErr := checkQuiet(to, stage)
		if quietErr == nil {
			return false, o.takeOver(to, stage)
		}
		err = fmt.Errorf("%w; %w", err, quietErr)
	}
	if err != nil {
		return false, fmt.Errorf("the source: %w; %s", err, pauseAdvice)
	}
	if !o.PausesOthers {
		if err := checkPauseScope(all, stage); err != nil {
			return false, err
		}
	}
	if err := o.excludeOtherFinishes(all); err != nil {
		return false, err
	}
	o.probeMasters(all)
	begun := time.Now()
	until := begun.Add(pauseDuration)
	if err = o.pauseAndDrain(to, all, begun.Add(catchUpTimeout)); err == nil {
		err = o.takeOver(to, stage)
	}
	if err != nil {
		return false, unpauseAfterError(all, until, err)
	}
	if err := pauseMasters(all, finalPause, time.Now().Add(catchUpTimeout)); err != nil {
		return false, fmt.Errorf("%w, but the source may accept writes again at %s: shut it down: %w", ErrTakenOver, until.Format(time.TimeOnly), err)
	}
	return true, nil
}

// ErrTakenOver is wrapped by an error of Finish that occurred after the import had ended.
var ErrTakenOver = errors.New("the import has ended")

// pauseAdvice is the remedy for a source that cannot be paused.
const pauseAdvice = "if the source cannot be paused, stop its writers yourself, and pass --no-pause-source"

// takeOver ends the import.
func (o *Finish) takeOver(to *Target, stage *psync.Stage) error {
	if err := o.stopImporter(to, stage); err != nil && !o.hasEnded() {
		return err
	}
	return nil
}

// unpauseAfterError unpauses the masters that were writable before, and returns err with a description of their state.
func unpauseAfterError(all []pausedMaster, until time.Time, err error) error {
	isGone := errors.Is(err, errImportGone) // another Finish may have taken over, and relies on the pause
	writable := slices.DeleteFunc(slices.Clone(all), func(s pausedMaster) bool { return !s.wasWritable || isGone })
	if !isGone && !errors.Is(err, errImportFailed) {
		err = fmt.Errorf("the import continues: %w", err)
	}
	if len(writable) == len(all) {
		err = fmt.Errorf("%w; the source stays in service", err)
	} else {
		err = fmt.Errorf("%w; the source was not unpaused, because another switchover may have paused it: otherwise its writes resume at %s",
			err, until.Format(time.TimeOnly))
	}
	if lost := callMasters(writable, time.Now().Add(catchUpTimeout), "CLIENT", "UNPAUSE"); lost != nil {
		err = fmt.Errorf("%w; writes on these masters may stay paused until %s, unless you run CLIENT UNPAUSE on them: %w", err, until.Format(time.TimeOnly), lost)
	}
	return err
}

// hasEnded reports whether the target no longer has a stage. The import may have ended without confirmation if a
// connection broke at that time.
func (o *Finish) hasEnded() bool {
	d := o.Dialer
	d.deadline = time.Now().Add(catchUpTimeout)
	to, _ := Connect(&d, o.To) // the slot map may be missing
	if to == nil {
		return false
	}
	defer to.Close()
	stage, err := to.stage()
	return err == nil && stage == nil
}

// pausedMaster is a connection to a source master whose writes Finish pauses.
type pausedMaster struct {
	*conn
	home        uint16 // see master.home
	address     string // as given to dialWriter
	wasWritable bool   // it was not paused before Finish began
	// replica is the source if it replicates this master, and otherwise nil. The importer acknowledges its offset there.
	replica *conn
}

func (s pausedMaster) close() {
	_ = s.Close()
	if s.replica != nil {
		_ = s.replica.Close()
	}
}

// dialMasters connects to all masters of the source. The caller must close the returned connections, even after an
// error.
func (o Finish) dialMasters(stage *psync.Stage) (all []pausedMaster, err error) {
	at := map[uint16]string{0: o.From}
	if mark := layoutTag(stage.Source); mark != "" {
		from, err := Connect(&o.Source, o.From)
		if from != nil {
			defer from.Close()
		}
		if err != nil {
			return nil, err
		}
		var l *layout
		if l, at, err = layoutOf(from.slots()); err != nil {
			return nil, err
		}
		if l.tag() != mark {
			return nil, errSlotsMoved
		}
	}
	for home, address := range at {
		s := pausedMaster{home: home, address: address}
		if s.conn, s.replica, err = o.dialWriter(address); err != nil {
			return all, err
		}
		all = append(all, s)
	}
	return all, nil
}

// callMasters runs a command on all masters concurrently, so that an unresponsive master does not delay the others.
func callMasters(all []pausedMaster, deadline time.Time, words ...string) error {
	errs := make([]error, len(all))
	var running sync.WaitGroup
	for i, s := range all {
		s.deadline = deadline
		running.Go(func() {
			if _, err := s.callStrings(words...); err != nil {
				errs[i] = fmt.Errorf("%s at %s: %w", strings.Join(words[:2], " "), s.RemoteAddr(), err)
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

var errBehind = fmt.Errorf("the importer did not catch up within %s, or is not running", catchUpTimeout)

// pauseAndDrain pauses writes on all masters, and waits until the importer has applied all earlier writes or the
// deadline passes.
func (o *Finish) pauseAndDrain(to *Target, all []pausedMaster, deadline time.Time) error {
	if err := pauseMasters(all, pauseDuration, deadline); err != nil {
		return fmt.Errorf("%w; %s", err, pauseAdvice)
	}
	to.setDeadline(deadline)
	for _, s := range all {
		if err := s.drain(to, deadline, o.isInterrupted); err != nil {
			return err
		}
	}
	if time.Now().After(deadline) { // this process may have been suspended, and the pauses may have expired
		return errBehind
	}
	return nil
}

// drain waits until the importer reaches the replication offset that the master has when drain starts. It checks both
// the offset that the importer acknowledges to the master every second, and the stage stored with each transaction on
// the target.
func (s *pausedMaster) drain(to *Target, deadline time.Time, interrupted func() bool) error {
	for want := int64(-1); time.Now().Before(deadline); time.Sleep(retryDelay / 10) {
		if interrupted() {
			return errFinishInterrupted
		}
		r, err := s.callStrings("INFO", "replication")
		if err != nil {
			return err
		}
		if strings.Contains(string(r.text), "role:slave") {
			return errors.New("the paused master has become a replica: try again")
		}
		if want < 0 {
			want = numberAfter(string(r.text), "master_repl_offset:")
		}
		if s.replica != nil {
			s.replica.deadline = deadline
			if r, err = s.replica.callStrings("INFO", "replication"); err != nil {
				return err
			}
		}
		stage, err := to.slotStage(s.home)
		if err != nil {
			return err
		}
		if s.home == 0 && stage == nil {
			return errImportGone
		}
		if stage != nil && stage.Copies() {
			return errImportFailed
		}
		if importerOffset(string(r.text)) >= want || stage != nil && int64(stage.Offset) >= want {
			return nil
		}
	}
	return errBehind
}

// importerOffset returns the importer's acknowledged offset from the source's INFO replication, or -1 if it is not
// listed. The importer appears as a replica with port 0. Other tools may do so too, so the lowest such offset is
// returned.
func importerOffset(info string) (at int64) {
	at = -1
	for line := range strings.Lines(info) {
		if strings.HasPrefix(line, "slave") && strings.Contains(line, ",port=0,") {
			_, rest, _ := strings.Cut(line, ",")
			if is := numberAfter(rest, "offset="); at < 0 || is < at {
				at = is
			}
		}
	}
	return at
}

// numberAfter returns the integer that follows name in text, or -1 if there is none.
func numberAfter(text, name string) int64 {
	_, rest, _ := strings.Cut(text, name)
	if i := strings.IndexAny(rest, ",\r\n"); i >= 0 {
		rest = rest[:i]
	}
	n, err := strconv.ParseInt(rest, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// stopImporter asks the importer to finish, and waits for up to finishTimeout until the stage is gone. After a timeout
// or an interruption it withdraws the request.
func (o Finish) stopImporter(to *Target, stage *psync.Stage) error {
	end := time.Now().Add(finishTimeout)
	to.setDeadline(end)
	if strings.HasSuffix(stage.Source, WithinMark) {
		return o.stopReplication(to, stage, end)
	}
	importing := o.Dialer
	importing.Importing, importing.deadline = true, end
	as, err := importing.dial(to.addressOf(0))
	if err != nil {
		return err
	}
	defer as.Close()
	at := o.Dialer.location
	for ; time.Now().Before(end) && !o.isInterrupted(); time.Sleep(retryDelay / 10) {
		now, err := as.stage(at, 0)
		if err == nil && now != nil && now.Copies() {
			return errImportFailed
		}
		// not requested yet, or the importer's own update won the race
		if err == nil && now != nil && !strings.HasSuffix(now.Source, finishSuffix) {
			err = as.setStageSource(at, now.Source+finishSuffix)
		}
		if err != nil || now == nil {
			return err
		}
	}
	as.deadline = time.Now().Add(catchUpTimeout)
	if o.isInterrupted() {
		return errors.Join(errFinishInterrupted, as.setStageSource(at, strings.TrimSuffix(stage.Source, finishSuffix)))
	}
	return errors.Join(fmt.Errorf("the importer did not stop within %s: is it running? Resume it with larder import %s, and try again",
		finishTimeout, resumeArguments(stage)), as.setStageSource(at, strings.TrimSuffix(stage.Source, finishSuffix)))
}

// resumeArguments returns the arguments with which larder import resumes an import.
func resumeArguments(stage *psync.Stage) string {
	if stage.Databases == "" {
		return stage.URL()
	}
	return stage.URL() + " --db " + stage.Databases
}

// setStageSource replaces the Source of the stored stage. It does nothing if the importer has revoked the stage, or
// updates it concurrently.
func (c *conn) setStageSource(at stageLocation, source string) error {
	now, err := c.watchStage(at, 0)
	if err != nil || now == nil || now.Copies() {
		return err
	}
	now.Source = source
	var q commandBatch
	q.add([]byte("MULTI"))
	q.add([]byte("IMPORT.SET"), at.name(0), []byte(now.String()))
	q.add([]byte("EXEC"))
	return c.callBatch(&q, func(_ int, _ reply, refused ServerError) error {
		if refused != "" {
			return refused
		}
		return nil
	})
}
