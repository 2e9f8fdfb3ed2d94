package history

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// splitKeys returns a command's keys and the arguments after them.
func splitKeys(args []string) (keys, rest []string) {
	if args[0] == "XREADGROUP" {
		return args[len(args)-2 : len(args)-1], nil
	}
	if !isScript(args) {
		return args[1:2], args[2:]
	}
	n, _ := strconv.Atoi(args[2])
	return args[3 : 3+n], args[3+n:]
}

func isScript(args []string) bool {
	return slices.Contains([]string{"EVAL", "EVALSHA", "FCALL", "FCALL_RO"}, args[0])
}

// hasScriptLocked reports false for an EVALSHA of a script that is not cached. EVAL caches a script, and the cache is sometimes
// cleared, as after a failover.
func (f *fake) hasScriptLocked(args []string) bool {
	if f.mu.rng.IntN(30) == 0 {
		clear(f.mu.scripts)
	}
	switch args[0] {
	case "EVAL":
		f.mu.scripts[newScript(args[1]).digest] = true
	case "EVALSHA":
		return f.mu.scripts[args[1]]
	}
	return true
}

// maybeInterleaveLocked sometimes lets other commands run between a script's read and its write, if the fake has that flaw.
func (f *fake) maybeInterleaveLocked() {
	if f.triggerFlawLocked("non-atomic scripts", 10) {
		f.mu.Unlock()
		time.Sleep(time.Millisecond)
		f.mu.Lock()
	}
}

// scriptLocked emulates one of the workload's scripts or functions with plain commands.
func (f *fake) scriptLocked(args []string) nodes.Reply {
	keys, rest := splitKeys(args)
	name := args[1]
	if args[0] == "EVAL" {
		name = newScript(name).digest
	}
	switch name {
	case pushScript.digest:
		return f.doLocked([]string{"RPUSH", keys[0], rest[0]})
	case pendingScript.digest:
		return f.pendingLocked(keys[0])
	}
	held := f.doLocked([]string{"GET", keys[0]})
	switch name {
	case compareAndSetScript.digest:
		f.maybeInterleaveLocked()
		if held.Text == rest[0] || f.triggerFlawLocked("does not compare in scripts", 2) {
			f.doLocked([]string{"SET", keys[0], rest[1]})
		}
		return held
	case releaseScript.digest:
		if held.Text == rest[0] && !held.Nil {
			return f.doLocked([]string{"DEL", keys[0]})
		}
		return intReply(0)
	case transferScript.digest:
		other := f.doLocked([]string{"GET", keys[1]})
		f.maybeInterleaveLocked()
		f.doLocked([]string{"SET", keys[0], strconv.FormatInt(parseInt(held.Text)-parseInt(rest[0]), 10)})
		f.doLocked([]string{"SET", keys[1], strconv.FormatInt(parseInt(other.Text)+parseInt(rest[0]), 10)})
		return f.doLocked([]string{"MGET", keys[0], keys[1]})
	case newScript(balancesSource).digest:
		return f.doLocked(append([]string{"MGET"}, keys...))
	case "history_count":
		f.maybeInterleaveLocked()
		n := strconv.FormatInt(parseInt(held.Text)+1, 10)
		f.doLocked([]string{"SET", keys[0], n})
		return nodes.Reply{Kind: ':', Text: n}
	case "history_read":
		return held
	}
	return errorReply("ERR unknown script " + name)
}
