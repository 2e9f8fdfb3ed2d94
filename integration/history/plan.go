package history

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// Step is one fault in a plan.
type Step struct {
	At       time.Duration // since the start of the plan
	Duration time.Duration // until the fault is undone
	Fault    string
	Nodes    []int  // all node indexes, in the order in which the fault picks its victims
	Seed     uint64 // for the fault's other random choices
}

func (s Step) String() string {
	return fmt.Sprintf("%7.3fs %5.3fs %-10s %v %d", s.At.Seconds(), s.Duration.Seconds(), s.Fault, s.Nodes, s.Seed%1000)
}

// newRand returns a new random source seeded with s.Seed.
func (s Step) newRand() *rand.Rand { return rand.New(rand.NewPCG(s.Seed, 0)) }

// Limits on the duration of a step, and on the gap between two steps.
const (
	minStepDuration = 200 * time.Millisecond
	maxStepDuration = 4 * time.Second
	maxStepGap      = 1500 * time.Millisecond
)

// Plan returns a random sequence of steps, which depends only on its arguments. After about a third of the steps, the next one may
// start before they end. Exclusive faults never overlap others.
func Plan(seed uint64, duration time.Duration, nodeCount int, faults []Fault) []Step {
	rng := rand.New(rand.NewPCG(seed, 0))
	weights := 0
	for _, f := range faults {
		weights += f.Weight
	}
	var steps []Step
	var at, busyUntil time.Duration // busyUntil is the latest end of any step so far
	for weights > 0 {
		at += time.Duration(rng.Int64N(int64(maxStepGap)))
		f := pickByWeight(faults, rng.IntN(weights))
		if f.Exclusive {
			at = max(at, busyUntil)
		}
		s := Step{At: at, Duration: minStepDuration + time.Duration(rng.Int64N(int64(maxStepDuration-minStepDuration))),
			Fault: f.Name, Nodes: rng.Perm(nodeCount), Seed: rng.Uint64()}
		if s.At+s.Duration > duration {
			break
		}
		steps = append(steps, s)
		busyUntil = max(busyUntil, s.At+s.Duration)
		if f.Exclusive || rng.IntN(3) > 0 {
			at = busyUntil
		}
	}
	return steps
}

// pickByWeight returns the fault at an offset into the cumulative weights.
func pickByWeight(faults []Fault, at int) Fault {
	for _, f := range faults {
		if at -= f.Weight; at < 0 {
			return f
		}
	}
	return Fault{}
}
