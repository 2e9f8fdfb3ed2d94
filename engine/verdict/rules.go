package verdict

// Progress describes a long script that has reached its end, or a point at which it can be stopped.
type Progress struct {
	ID
	Steps  int64
	Passed int64 // the steps at the previous such point, or 0
	Ended  bool
	Exempt bool // its entry is below Level, so it has no verdict, and can only be abandoned
}

// Replica is what a replica knows when its script asks how to go on.
type Replica struct {
	Stage    Stage
	StopAt   int64 // of a committed verdict
	Leads    bool
	MaxSteps int64 // the node's present limit; 0 if it has none
}

// Stage is how far the verdict on a script has come.
type Stage uint8

const (
	Absent    Stage = iota
	Pending         // it is proposed or stored
	Committed       // and it is the first on its script
)

// Action is the next thing that a script's replica does.
type Action uint8

const (
	Continue Action = iota
	Wait            // and then ask again
	Propose         // the verdict that Progress.Verdict returns, and then wait
	Stop            // the script fails
	Abandon         // the entry fails with ErrAbandoned
)

// Next applies the rules V2 to V4.
func Next(p Progress, r Replica) Action {
	switch {
	case p.Exempt:
		return Continue
	case r.Stage == Committed:
		return obey(p, r.StopAt)
	case r.Stage == Pending, !r.Leads:
		return Wait
	case p.Ended, Exceeds(p.Steps, r.MaxSteps):
		return Propose
	}
	return Continue
}

// obey returns the action under a committed verdict.
func obey(p Progress, stopAt int64) Action {
	switch {
	case stopAt == 0:
		return Continue
	case p.Passed >= stopAt:
		return Abandon
	case p.Steps >= stopAt:
		return Stop
	}
	return Continue
}

// Exceeds reports whether steps are beyond a limit, which may be 0 for none.
func Exceeds(steps, limit int64) bool { return limit > 0 && steps > limit }

// Verdict returns the verdict that ends the script where it is.
func (p Progress) Verdict() Verdict {
	if p.Ended {
		return Verdict{ID: p.ID}
	}
	return Verdict{ID: p.ID, StopAt: p.Steps}
}
