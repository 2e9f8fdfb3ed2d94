package history

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// A model defines the replies that are valid in each state of a key, and the resulting state. An operation with an unknown outcome
// may be linearized at any point after its call, including after all other operations, where it has no visible effect.

// A stepFunc reports whether o's reply is valid in a state, and returns the state after o.
type stepFunc func(state string, o *Op) (allowed bool, next string)

// models has the deterministic models.
var models = map[Kind]struct {
	initial string
	step    stepFunc
}{
	Register:  {Missing, stepRegister},
	Counter:   {"0", stepCounter},
	List:      {"", stepList},
	Set:       {"", stepSet},
	Queue:     {"", stepQueue},
	Tasks:     {jobsState(nil, nil), stepJobs},
	Jobs:      {jobsState(nil, nil), stepJobs},
	Stream:    {"", stepStream},
	Bank:      {strings.Repeat("0 ", accounts-1) + "0", stepBank},
	RateLimit: {"", func(string, *Op) (bool, string) { return true, "" }}, // any order is valid; see checkRateLimits
}

// model returns the porcupine model for a kind of key.
func model(kind Kind) porcupine.Model {
	switch kind {
	case Expiring:
		return nondeterministicModel(expiringState{Missing, forever, forever}, stepExpiring)
	case Lock:
		return nondeterministicModel(freeLock(0), stepLock)
	case Cached:
		return nondeterministicModel(emptyCachedState, stepCached)
	}
	m := models[kind]
	return porcupine.Model{
		Init: func() any { return m.initial },
		Step: func(state, input, _ any) (bool, any) {
			return m.step(state.(string), input.(*Op))
		},
		DescribeOperation: func(input, _ any) string { return input.(*Op).String() },
		DescribeState:     func(state any) string { return state.(string) },
	}
}

// nondeterministicModel returns a porcupine model in which an operation may lead to several states.
func nondeterministicModel[S fmt.Stringer](initial S, step func(S, *Op) []S) porcupine.Model {
	m := porcupine.NondeterministicModel{
		Init: func() []any { return []any{initial} },
		Step: func(state, input, _ any) (next []any) {
			for _, s := range step(state.(S), input.(*Op)) {
				next = append(next, s)
			}
			return next
		},
		DescribeOperation: func(input, _ any) string { return input.(*Op).String() },
		DescribeState:     func(state any) string { return state.(S).String() },
	}
	return m.ToModel()
}

// mayHaveReturned reports whether o returned want or has no reply.
func (o *Op) mayHaveReturned(want ...string) bool {
	return o.Outcome != OK || slices.Equal(o.Out, want)
}

func stepRegister(state string, o *Op) (bool, string) {
	switch o.Name {
	case "get":
		return o.mayHaveReturned(state), state
	case "set":
		return o.mayHaveReturned("OK"), o.In[0]
	case "setnx", "setxx":
		if (state == Missing) == (o.Name == "setnx") {
			return o.mayHaveReturned("OK"), o.In[0]
		}
		return o.mayHaveReturned(Missing), state
	case "getset":
		return o.mayHaveReturned(state), o.In[0]
	case "del":
		if state == Missing {
			return o.mayHaveReturned("0"), state
		}
		return o.mayHaveReturned("1"), Missing
	case "cas":
		if o.Outcome == OK {
			return o.Out[0] == state, o.In[0]
		}
		if o.In[1] == state {
			return true, o.In[0]
		}
		return true, state
	case "evalsha-cas":
		if o.In[1] == state {
			return o.mayHaveReturned(state), o.In[0]
		}
		return o.mayHaveReturned(state), state
	case "evalsha-release":
		if o.In[0] == state && state != Missing {
			return o.mayHaveReturned("1"), Missing
		}
		return o.mayHaveReturned("0"), state
	}
	return false, state
}

func stepCounter(state string, o *Op) (bool, string) {
	switch o.Name {
	case "get", "fcall-get":
		return o.mayHaveReturned(state) || state == "0" && o.mayHaveReturned(Missing), state
	case "incr", "fcall-incr":
		next := strconv.FormatInt(parseInt(state)+1, 10)
		return o.mayHaveReturned(next), next
	}
	return false, state
}

// The model state of a list or a set is its elements, in order, separated by spaces.

func stepList(state string, o *Op) (bool, string) {
	switch o.Name {
	case "range":
		return o.mayHaveReturned(strings.Fields(state)...), state
	case "push", "evalsha-push":
		next := strings.TrimSpace(state + " " + strings.Join(o.In, " "))
		return o.mayHaveReturned(strconv.Itoa(strings.Count(next, " ") + 1)), next
	}
	return false, state
}

func stepSet(state string, o *Op) (bool, string) {
	members := strings.Fields(state)
	switch o.Name {
	case "members":
		return o.mayHaveReturned(members...), state
	case "add":
		added := 0
		for _, member := range o.In {
			if at, present := slices.BinarySearch(members, member); !present {
				members = slices.Insert(members, at, member)
				added++
			}
		}
		return o.mayHaveReturned(strconv.Itoa(added)), strings.Join(members, " ")
	}
	return false, state
}

func stepBank(state string, o *Op) (bool, string) {
	all := strings.Fields(state)
	switch o.Name {
	case "balances", "exec-balances", "eval-balances":
		return o.Outcome != OK || slices.EqualFunc(o.Out, all, func(got, want string) bool { return got == want || got == Missing && want == "0" }), state
	case "transfer", "evalsha-transfer", "watched":
		from, to := int(parseInt(o.In[0])), int(parseInt(o.In[1]))
		before := []string{all[from], all[to]}
		all[from] = strconv.FormatInt(parseInt(all[from])-parseInt(o.In[2]), 10)
		all[to] = strconv.FormatInt(parseInt(all[to])+parseInt(o.In[2]), 10)
		next := strings.Join(all, " ")
		switch {
		case o.Name != "watched":
			return o.mayHaveReturned(all[from], all[to]), next
		case o.Outcome == OK:
			return o.mayHaveReturned(before...), next
		case slices.Equal(o.In[3:], before):
			return true, next
		}
		return true, state
	}
	return false, state
}
