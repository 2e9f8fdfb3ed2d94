package history

import (
	"fmt"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Verdict is the result of checking a history.
type Verdict struct {
	Violations []string
	// Undecided lists the keys for which porcupine timed out. Their invariants were still checked.
	Undecided []string
	Keys      int
	Tally     Tally

	failedKeys []failedKey
}

// failedKey is a key with violations, and the data for its visualization.
type failedKey struct {
	kind Kind
	key  string
	info porcupine.LinearizationInfo
}

// searchTimeout limits the search for one key's linearization.
const searchTimeout = 20 * time.Second

// maxFailedKeys limits the number of keys that are visualized.
const maxFailedKeys = 8

// Check checks each key's operations for linearizability and for the invariants of the key's kind. Recorded anomalies also count
// as violations.
func (h *History) Check() *Verdict {
	setDeadlines(h.Ops(), clockFaultIntervals(h.Events()), slices.ContainsFunc(h.Events(), Event.movesSlots))
	periods := h.timeline()
	byKey := map[string][]*Op{}
	var keys []string
	for _, o := range h.Ops() {
		if byKey[o.Key] == nil {
			keys = append(keys, o.Key)
		}
		byKey[o.Key] = append(byKey[o.Key], o)
	}
	v := &Verdict{Keys: len(keys), Tally: Tally{}}
	v.Violations = append(v.Violations, h.Anomalies()...)
	v.Violations = append(v.Violations, checkAnswered(h.Ops(), periods, v.Tally)...)
	tallyClocks(h.Ops(), v.Tally)
	var mu sync.Mutex
	var workers sync.WaitGroup
	next := make(chan string)
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for key := range next {
				violations, undecided, failure := checkKey(byKey[key])
				violations = append(violations, checkWaiters(byKey[key], periods)...)
				mu.Lock()
				tallyKey(byKey[key], undecided, periods, v.Tally)
				for _, f := range violations {
					v.Violations = append(v.Violations, key+": "+f)
				}
				if undecided {
					v.Undecided = append(v.Undecided, key)
				}
				if failure != nil && len(v.failedKeys) < maxFailedKeys {
					v.failedKeys = append(v.failedKeys, *failure)
				}
				mu.Unlock()
			}
		})
	}
	for _, key := range keys {
		next <- key
	}
	close(next)
	workers.Wait()
	if err := v.Tally.Err(); err != nil {
		v.Violations = append(v.Violations, err.Error())
	}
	slices.Sort(v.Violations)
	return v
}

// checkWaiters checks one key's operations for the guarantees that hold only in stable periods.
func checkWaiters(ops []*Op, periods timeline) []string {
	switch ops[0].Kind {
	case Lock:
		return append(checkLockFairness(ops, periods), checkIdleWaits(ops, periods, (*Op).timedOutOnFreeLock)...)
	case Tasks, Jobs:
		return checkRepeats(ops, periods)
	case Cached:
		return append(checkSingleBuilder(ops, periods), checkIdleWaits(ops, periods, timedOutWithoutBuilder(ops))...)
	}
	return nil
}

// tallyKey counts the operations that checkKey and checkWaiters have covered.
func tallyKey(ops []*Op, undecided bool, periods timeline, tally Tally) {
	for _, o := range ops {
		if undecided || o.Outcome == Unknown {
			tally.count("linearizability", exempt)
		} else {
			tally.count("linearizability", checked)
		}
		if o.Outcome == OK && (o.Kind == Lock || o.Kind == Cached) {
			tally.count("waiters and builders", periods.stability(o.Call, o.Return))
		}
	}
}

// checkKey sorts one key's operations by call time and checks them. undecided reports that the search timed out.
func checkKey(ops []*Op) (violations []string, undecided bool, failure *failedKey) {
	slices.SortStableFunc(ops, func(a, b *Op) int { return int(a.Call - b.Call) })
	kind := ops[0].Kind
	violations = checkInvariants(kind, ops)
	known := toPorcupine(ops)
	switch porcupine.CheckOperationsTimeout(model(kind), known, searchTimeout) {
	case porcupine.Unknown:
		return violations, true, nil
	case porcupine.Ok:
		if len(violations) == 0 {
			return nil, false, nil
		}
	default:
		violations = append(violations, fmt.Sprintf("its %d operations are not linearizable", len(ops)))
	}
	_, info := porcupine.CheckOperationsVerbose(model(kind), known, searchTimeout)
	return violations, false, &failedKey{kind, ops[0].Key, info}
}

// toPorcupine converts operations for porcupine. It omits those that have neither an effect nor a result, and makes those with an
// unknown outcome return after all others.
func toPorcupine(ops []*Op) (all []porcupine.Operation) {
	var end time.Duration
	for _, o := range ops {
		end = max(end, o.Return+1)
	}
	for _, o := range ops {
		if o.Outcome == Failed || o.Outcome == Unknown && (readOnlyOps[o.Name] || endedBeforeExec(o)) {
			continue
		}
		p := porcupine.Operation{ClientId: o.Client, Input: o, Call: int64(o.Call), Output: o, Return: int64(o.Return)}
		if o.Outcome == Unknown {
			p.Return = int64(end)
		}
		all = append(all, p)
	}
	return all
}

// endedBeforeExec reports whether o is a WATCH transaction that has not recorded its reads. With an unknown outcome, such a
// transaction never reached EXEC and has no effect.
func endedBeforeExec(o *Op) bool {
	return o.Name == "cas" && len(o.In) < 2 || o.Name == "watched" && len(o.In) < 5
}

var unsafeFileNameChars = regexp.MustCompile(`[^a-z0-9]+`)

// writeVisualizations writes an HTML page for each failed key, with its operations, its longest partial linearizations and the
// faults.
func (v *Verdict) writeVisualizations(dir string, events []Event) error {
	var notes []porcupine.Annotation
	for _, e := range events {
		notes = append(notes, porcupine.Annotation{Tag: "faults", Start: int64(e.From), End: int64(e.To), Description: e.Description, BackgroundColor: "#efaefc"})
	}
	for _, w := range v.failedKeys {
		w.info.AddAnnotations(notes)
		path := filepath.Join(dir, strings.Trim(unsafeFileNameChars.ReplaceAllString(w.key, "-"), "-")+".html")
		if err := porcupine.VisualizePath(model(w.kind), w.info, path); err != nil {
			return err
		}
	}
	return nil
}
