package session

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/node"
)

// Running is the set of scripts that are running on workers. SCRIPT KILL and FUNCTION KILL can stop them.
type Running struct {
	scriptKills, functionKills atomic.Uint64 // see killRequests

	mu struct {
		lock.Leaf
		list map[*RunningScript]struct{}
	}
}

// RunningScript is a script or function that is running on a worker.
type RunningScript struct {
	Function bool
	Args     [][]byte // as sent by the client
	Begun    time.Time

	workers    *workers.Pools
	shard      *node.Shard
	stopReason atomic.Pointer[error]
}

// Reasons for stopping a script. The first text is redis-server's.
var (
	errKilled       error = script.Error("Script killed by user with SCRIPT KILL...")
	errShuttingDown       = errors.New("the server is shutting down or the shard is closing")
)

// interrupted returns the reason why the script must stop, or nil.
func (r *RunningScript) interrupted() error {
	if r.workers.Ending() || r.shard.Ctx.Err() != nil {
		return errShuttingDown
	}
	if why := r.stopReason.Load(); why != nil {
		return *why
	}
	return nil
}

// add registers a script. It retains args.
func (x *Running) add(h *Host, sh *node.Shard, desc *command.Command, args [][]byte) *RunningScript {
	r := &RunningScript{Function: desc.ByFunction(), Args: args, Begun: time.Now(), workers: h.Workers, shard: sh}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.list == nil {
		x.mu.list = map[*RunningScript]struct{}{}
	}
	x.mu.list[r] = struct{}{}
	return r
}

func (x *Running) remove(r *RunningScript) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.mu.list, r)
}

// Kill stops all running functions, or all running scripts if functions is false, and returns their number.
func (x *Running) Kill(functions bool) (n int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for r := range x.mu.list {
		if r.Function == functions {
			r.stopReason.Store(&errKilled)
			n++
		}
	}
	return n
}

// killRequests returns the number of times that scripts in batches, or functions, were asked to end when they yield.
func (x *Running) killRequests(functions bool) *atomic.Uint64 {
	if functions {
		return &x.functionKills
	}
	return &x.scriptKills
}

// Longest returns the longest-running function, or the longest-running script if function is false. It returns nil if
// there is none.
func (x *Running) Longest(function bool) (longest *RunningScript) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for r := range x.mu.list {
		if r.Function == function && (longest == nil || r.Begun.Before(longest.Begun)) {
			longest = r
		}
	}
	return longest
}
