package transfer

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Another process ends an import by appending finishSuffix to the Source of the stage of slot 0. The importer then
// applies the commands that it has received and stops, as it does when interrupted. Until then it preserves the suffix
// in every stage that it stores.

// finishSuffix at the end of Stage.Source asks the importer to finish.
const finishSuffix = "#finish"

const (
	finishPollInterval = 50 * time.Millisecond // short, because clients may be paused until the import ends
	// pauseDuration is how long Finish pauses writes on the source. The importer has catchUpTimeout to apply the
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
		now, err := c.stage()
		if done = err == nil && now != nil && strings.HasSuffix(now.Source, finishSuffix); done {
			f.endRequested = true
			finish()
		}
		return done, err
	})
}

// Finish holds the options for ending an import that another process, or the target itself, is running.
type Finish struct {
	To     string
	Dialer Dialer
	// Pause first pauses writes on the source and waits until the target has applied all earlier writes, so that none
	// is lost.
	Pause  bool
	From   string // the source's address
	Source Dialer
	// Interrupted, if not nil, cancels Run, which then unpauses the source.
	Interrupted context.Context
}

var errFinishInterrupted = errors.New("interrupted")

func (o *Finish) isInterrupted() bool { return o.Interrupted != nil && o.Interrupted.Err() != nil }

// errNoImport means that the target has no import to finish.
var errNoImport = errors.New("no import from a running server is in progress on the target")

// Run ends the import and returns once the target has taken over. If the source was paused, until is the time at which
// it accepts writes again; it must be shut down before then. After an error the source is unpaused immediately and the
// import continues.
func (o Finish) Run() (until time.Time, err error) {
	to, err := Connect(&o.Dialer, o.To)
	if to == nil {
		return until, err
	}
	defer to.Close()
	var stage *Stage
	if err == nil {
		stage, err = to.stage()
	}
	switch {
	case err != nil:
		return until, err
	case stage == nil:
		return until, errNoImport
	case stage.Copies():
		return until, errors.New("the source is still being copied: try again later")
	}
	if _, err := o.leaderAddress(to, stage); err != nil { // fail before pausing the source
		return until, err
	}
	var all []pausedMaster
	if o.Pause {
		all, err = o.dialMasters(stage)
		for _, s := range all {
			defer s.Close()
		}
		if err != nil {
			return until, fmt.Errorf("the source: %w", err)
		}
		begun := time.Now()
		until = begun.Add(pauseDuration)
		if err := o.pauseAndDrain(to, all, begun.Add(catchUpTimeout)); err != nil {
			return time.Time{}, unpauseAfterError(all, until, err)
		}
	}
	if err = o.stopImporter(to, stage); err == nil || o.hasEnded() {
		return until, nil
	}
	if !o.Pause {
		return until, err
	}
	return time.Time{}, unpauseAfterError(all, until, err)
}

// unpauseAfterError unpauses the masters, and returns err with a description of their state.
func unpauseAfterError(all []pausedMaster, until time.Time, err error) error {
	err = fmt.Errorf("the import continues, and the source stays in service: %w", err)
	if lost := callMasters(all, time.Now().Add(catchUpTimeout), "CLIENT", "UNPAUSE"); lost != nil {
		err = fmt.Errorf("%w; writes on these masters may stay paused until %s, unless you run CLIENT UNPAUSE on them: %w", err, until.Format(time.TimeOnly), lost)
	}
	return err
}

// hasEnded reports whether the target no longer has a stage. The import may have ended without confirmation if a
// connection broke at that time.
func (o *Finish) hasEnded() bool {
	d := o.Dialer
	d.deadline = time.Now().Add(catchUpTimeout)
	stage, err := Underway(&d, o.To)
	return err == nil && stage == nil
}

// pausedMaster is a connection to a source master whose writes Finish pauses.
type pausedMaster struct {
	*conn
	home uint16 // see master.home
}

// dialMasters connects to all masters of the source. The caller must close the returned connections, even after an
// error.
func (o Finish) dialMasters(stage *Stage) (all []pausedMaster, err error) {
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
		c, err := o.Source.dial(address)
		if err != nil {
			return all, err
		}
		all = append(all, pausedMaster{c, home})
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

var errBehind = fmt.Errorf("the importer did not catch up within %s", catchUpTimeout)

// pauseAndDrain pauses writes on all masters, and waits until the importer has applied all earlier writes or the
// deadline passes.
func (o *Finish) pauseAndDrain(to *Target, all []pausedMaster, deadline time.Time) error {
	if err := callMasters(all, deadline, "CLIENT", "PAUSE", strconv.FormatInt(pauseDuration.Milliseconds(), 10), "WRITE"); err != nil {
		return err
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
			return errors.New("the source is a replica, and its master still accepts writes: import from the master, or pause the master manually")
		}
		if want < 0 {
			want = numberAfter(string(r.text), "master_repl_offset:")
		}
		stage, err := to.slotStage(s.home)
		if err != nil {
			return err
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
func (o Finish) stopImporter(to *Target, stage *Stage) error {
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
	for ; time.Now().Before(end) && !o.isInterrupted(); time.Sleep(retryDelay / 10) {
		now, err := as.stage()
		// not requested yet, or the importer's own update won the race
		if err == nil && now != nil && !strings.HasSuffix(now.Source, finishSuffix) {
			err = as.setStageSource(now.Source + finishSuffix)
		}
		if err != nil || now == nil {
			return err
		}
	}
	as.deadline = time.Now().Add(catchUpTimeout)
	if o.isInterrupted() {
		return errors.Join(errFinishInterrupted, as.setStageSource(strings.TrimSuffix(stage.Source, finishSuffix)))
	}
	return errors.Join(fmt.Errorf("the importer did not stop within %s: is it running? Resume it with larder import %s, and end it with Ctrl-C",
		finishTimeout, stage.URL()), as.setStageSource(strings.TrimSuffix(stage.Source, finishSuffix)))
}

// setStageSource replaces the Source of the stored stage. It does nothing if the importer updates the stage
// concurrently.
func (c *conn) setStageSource(source string) error {
	now, err := c.watchStage([]byte(stageKey()))
	if err != nil || now == nil {
		return err
	}
	now.Source = source
	var q commandBatch
	q.add([]byte("MULTI"))
	q.add([]byte("IMPORT.SET"), []byte(stageKey()), []byte(now.String()))
	q.add([]byte("EXEC"))
	return c.callBatch(&q, func(_ int, _ reply, refused ServerError) error {
		if refused != "" {
			return refused
		}
		return nil
	})
}
