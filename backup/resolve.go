package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file turns the date of a target into one instant of the cluster's history. After that, a plan uses only log positions.
// It uses these terms:
//
//	date          what the wall clock showed, in Unix milliseconds
//	step          a jump of the wall clock, which repeats or skips dates
//	cluster time  a time of all shards that keeps its pace through steps; the timeline maps log entries to it (timeline.go)
//	instant       a cluster time, with the date that the clock showed then
//	period        the time between two steps, in which dates are ahead of cluster times by a constant shift
//	mistaken      describes a period that began with a step which a later step has undone
//	meaning       an instant that the user may have meant by a date

// AmbiguousError is the error for a date that steps of the clock have repeated or skipped. It wraps ErrNoMoment.
type AmbiguousError struct {
	At      time.Time
	Choices []Choice // oldest first; Target.Choice counts from 1
}

// Choice is one meaning of an ambiguous date.
type Choice struct {
	Description string
	// Mistaken is true if the clock showed the date after a step that was undone later.
	Mistaken bool
}

// Error lists the choices as ParseTime accepts them.
func (e *AmbiguousError) Error() string {
	var text strings.Builder
	text.WriteString("the time is ambiguous, because the cluster's clock has stepped; specify a restore point, or one of these times:")
	for i, c := range e.Choices {
		fmt.Fprintf(&text, "\n  \"%s#%d\": %s", Moment(e.At.UnixMilli()), i+1, c.Description)
	}
	return text.String()
}

// Unwrap returns ErrNoMoment.
func (e *AmbiguousError) Unwrap() error { return ErrNoMoment }

// meaning is an instant that a date may stand for.
type meaning struct {
	instant
	Choice
}

// resolve returns the instant that a target's date stands for. If there is a timeline, it must cover the whole log.
func (h *History) resolve(t Target) (instant, error) {
	date := t.At.UnixMilli()
	isFuture := !t.Now.IsZero() && t.At.After(t.Now)
	meanings, isClear := h.meaningsOf(date, isFuture)
	switch {
	case len(meanings) == 0:
		return instant{}, fmt.Errorf("%w: it is in the future", ErrNoMoment)
	case t.Choice > len(meanings) || t.Choice < 0:
		return instant{}, fmt.Errorf("%w: there is no choice #%d: omit the number", ErrNoMoment, t.Choice)
	case t.Choice > 0:
		return meanings[t.Choice-1].instant, nil
	case isClear:
		return meanings[0].instant, nil
	}
	err := &AmbiguousError{At: t.At}
	for _, m := range meanings {
		err.Choices = append(err.Choices, m.Choice)
	}
	return instant{}, err
}

// meaningsOf returns the instants that a date may stand for, oldest first. isClear reports whether there is one beyond doubt.
// isFuture rules out the time after the end of the stored logs.
func (h *History) meaningsOf(date int64, isFuture bool) (list []meaning, isClear bool) {
	periods := h.timeline.periods()
	if len(periods) == 0 {
		if isFuture {
			return nil, false
		}
		return []meaning{{instant: instant{date, date}}}, true
	}
	s := dateSearch{periods: periods, date: date, start: h.firstBackupTime(), end: periods[len(periods)-1].to}
	s.addOccurrences()
	s.addCorrectedOccurrences()
	occurred := len(s.found) > 0
	if !occurred {
		s.addGuesses()
	}
	guessed := !occurred && len(s.found) > 0
	// The date may have come again in the last period: idle shards log nothing, and the last writes may not be stored.
	last := instant{date - periods[len(periods)-1].shift, date}
	if last.time > s.end && !isFuture {
		s.found = append(s.found, meaning{last, Choice{Description: "after the last stored write"}})
		guessed = guessed || !occurred && s.beforeBackups
	}
	if len(s.found) == 0 && !isFuture {
		return []meaning{{instant: instant{min(last.time, s.start-1), date}}}, true // the plan reports that it precedes all backups
	}
	slices.SortStableFunc(s.found, func(a, b meaning) int { return cmp.Compare(a.time, b.time) })
	return s.found, len(s.found) == 1 && !guessed
}

// firstBackupTime returns the earliest cluster time that an intact backup can restore.
func (h *History) firstBackupTime() int64 {
	for _, b := range h.Backups {
		if b.Whole() {
			return h.timeline.backupTime(b.Manifest)
		}
	}
	return -never
}

// backupTime returns the cluster time of a backup's last snapshot.
func (t timeline) backupTime(m *Manifest) int64 {
	latest := int64(-never)
	for _, s := range m.Shards {
		latest = max(latest, t.clusterTime(s.ID, s.Index, s.Clock))
	}
	return latest
}

// dateSearch collects the meanings of a date.
type dateSearch struct {
	periods    []period
	date       int64
	start, end int64 // the cluster times of the first backup and of the last stored write

	found         []meaning
	beforeBackups bool // the date may also have occurred before the first backup
}

// add adds a cluster time as a meaning, unless it is outside the stored history or nearly equals an earlier one.
func (s *dateSearch) add(at int64, mistaken bool, format string, args ...any) {
	s.beforeBackups = s.beforeBackups || at < s.start
	isKnown := slices.ContainsFunc(s.found, func(m meaning) bool { return distance(m.time, at) <= maxClockSkew })
	if at < s.start || at > s.end || isKnown {
		return
	}
	p := s.periodAt(at)
	date := at + p.shift
	if distance(date, s.date) <= maxClockSkew {
		date = s.date
	}
	text := fmt.Sprintf("%v before the last stored write, %s (shard %d, %s)",
		millis(s.end-at).Round(time.Second), fmt.Sprintf(format, args...), p.shard, p.era.describe())
	s.found = append(s.found, meaning{instant{at, date}, Choice{text, mistaken}})
}

// periodAt returns the last period that includes a cluster time, or else the last one before it.
func (s *dateSearch) periodAt(at int64) period {
	found := s.periods[0]
	for _, p := range s.periods {
		if p.from <= at && (at <= p.to || found.to < at) {
			found = p
		}
	}
	return found
}

// addOccurrences adds the instants at which the cluster's clock showed the date. Shards follow a step with a delay, so the ends
// of a period are not exact.
func (s *dateSearch) addOccurrences() {
	for _, p := range s.periods {
		at := s.date - p.shift
		switch {
		case at < p.from-maxClockSkew || at > p.to+maxClockSkew:
		case p.mistaken:
			s.add(at, true, "by the clock during a step that was undone")
		default:
			s.add(at, false, "by the clock of that time")
		}
	}
}

// addCorrectedOccurrences adds the instants at which the clock would have shown the date without the steps that were undone.
func (s *dateSearch) addCorrectedOccurrences() {
	var right period
	for _, p := range slices.Backward(s.periods) {
		if !p.mistaken {
			right = p
		} else if at := s.date - right.shift; p.from <= at && at <= p.to {
			s.add(at, false, "without the step that was undone")
		}
	}
}

// addGuesses adds the meanings of a date that the clock has never shown. It may have been read from another clock that did not step,
// or the step may have been a pause of the machine.
func (s *dateSearch) addGuesses() {
	for i, p := range s.periods {
		if !p.mistaken {
			s.add(s.date-p.shift, false, "when the clock showed %s", Moment(s.date-p.shift+s.periodAt(s.date-p.shift).shift))
		}
		if i == 0 {
			continue
		}
		before := s.periods[i-1]
		if !p.mistaken && !before.mistaken && p.from+before.shift < s.date && s.date < p.from+p.shift {
			s.add(p.from-1, false, "when the clock skipped this time")
		}
	}
}

// millis converts milliseconds to a duration.
func millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
