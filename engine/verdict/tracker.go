package verdict

// Judge connects a state machine to the verdicts of its log.
type Judge interface {
	// Decide returns any action but Propose. It returns Wait only after it has blocked for a short time.
	Decide(p Progress) Action
	// MaxSteps returns Replica.MaxSteps.
	MaxSteps() int64
}

// Tracker follows the long scripts of the entry that a state machine is applying. Only the applying goroutine may use it.
type Tracker struct {
	// Judge decides on the entries of the state machine's own log. It is nil if there is no such log, and must not change during an entry.
	Judge Judge

	entry trackedEntry
}

type trackedEntry struct {
	judge     Judge      // nil if the entry carries its verdicts
	stops     *[]Verdict // those that it carries, or nil; a pointer keeps the type comparable
	script    ID         // the running or the next long script
	passed    int64      // see Progress
	exempt    bool       // see Progress
	abandoned bool
}

// Begin starts an entry of the Judge's log, which has the given feature level.
func (t *Tracker) Begin(index uint64, level uint8) {
	t.entry = trackedEntry{judge: t.Judge, script: ID{Index: index}, exempt: level < Level}
}

// BeginDecided starts an entry that carries its verdicts in its extension (V5).
func (t *Tracker) BeginDecided(extension []byte) {
	t.entry = trackedEntry{}
	if stops := decodeFields(extension); len(stops) > 0 {
		t.entry.stops = new(stops)
	}
}

// Check returns what a long script does at a point where it can be stopped, or at its end. The result is never Propose. After
// Wait, the caller repeats the call.
func (t *Tracker) Check(steps int64, ended bool) Action {
	e := &t.entry
	action := e.decide(Progress{ID: e.script, Steps: steps, Passed: e.passed, Ended: ended, Exempt: e.exempt})
	switch {
	case action == Wait:
	case action == Abandon:
		e.abandoned = true
	case action == Stop, ended:
		e.script.Script++
		e.passed = 0
	default:
		e.passed = steps
	}
	return action
}

func (e *trackedEntry) decide(p Progress) Action {
	if e.judge != nil {
		return e.judge.Decide(p)
	}
	if e.stops == nil {
		return Continue
	}
	for _, v := range *e.stops {
		if v.Script == p.Script {
			return obey(p, v.StopAt)
		}
	}
	return Continue
}

// NextScript returns the number of the long scripts that have ended in the current entry.
func (t *Tracker) NextScript() uint64 { return t.entry.script.Script }

// SkipTo accounts for a script that does not run again. next is the result of NextScript after it had run.
func (t *Tracker) SkipTo(next uint64) { t.entry.script.Script = next }

// StopsRead reports whether a read-only script within the entry must stop. No other replica depends on it, so it needs no verdict.
func (t *Tracker) StopsRead(steps int64) bool {
	return t.entry.judge != nil && Exceeds(steps, t.entry.judge.MaxSteps())
}

// Abandoned reports whether Check has returned Abandon for the current entry.
func (t *Tracker) Abandoned() bool { return t.entry.abandoned }
