package lint

import (
	"go/ast"
	"maps"
	"slices"
	"testing"
)

// sleepingFiles lists the files of the server that may use time.Sleep or runtime.Gosched, by reason.
var sleepingFiles = map[string][]string{
	"they are the scheduler":          {"server/internal/work/scheduler.go", "server/internal/work/yield.go", "server/internal/limits/writepace/pacer.go"},
	"defaults without a scheduler":    {"engine/store/options.go", "engine/store/steps.go"},
	"filling log segments":            {"server/node/node.go"},
	"letting a waiting goroutine run": {"backup/object.go", "engine/keyspace/fill_queue.go", "server/transport/ring_linux.go", "server/watchdog.go"},
	"back-pressure":                   {"raftfsm/log_readahead.go", "server/node/background_upkeep.go", "server/node/shard_import_pace.go", "server/session/reply_feed.go"},
	"retries": {
		"engine/store/compactions.go", "engine/store/pebble.go", "search/index/store.go", "raftfsm/peer/endpoint.go", "raftfsm/vote_stable_file.go",
		"server/internal/limits/diskspace/reserve_compactions.go", "server/session/cache_purge.go", "server/session/run_worker.go",
	},
	"polling for a rare event": {
		"aof/log.go", "raftfsm/repair_alone.go", "server/node/shard_reload.go", "server/internal/pubsub/link.go", "server/session/script_kill.go", "server/session/wait_pause.go",
	},
	"tests": {"internal/test/crashtest/folder.go", "server/internal/commands/debug.go", "server/internal/platform/process/fault_disk.go"},
}

// TestSleepsAreListed keeps background work from pacing itself.
func TestSleepsAreListed(t *testing.T) {
	serverDirs := []string{"server", "engine", "aof", "raftfsm", "snapshot", "cluster", "backup", "search"}
	listed := slices.Concat(slices.Collect(maps.Values(sleepingFiles))...)
	for _, s := range sources(t) {
		if s.isTest || !slices.ContainsFunc(serverDirs, func(dir string) bool { return under(s.path, dir) }) {
			continue
		}
		switch sleep, isListed := findSleep(s, s.imports(t)), slices.Contains(listed, s.path); {
		case sleep != nil && !isListed:
			t.Errorf("%s: wait for an event, or pace the work with a task of server/internal/work", s.at(sleep.Pos()))
		case sleep == nil && isListed:
			t.Errorf("%s no longer sleeps: remove it from sleepingFiles", s.path)
		}
	}
}

// findSleep returns a file's first use of time.Sleep or runtime.Gosched, or nil.
func findSleep(s source, imports map[string]string) ast.Node {
	for n := range ast.Preorder(s.file) {
		selector, ok := n.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		if pkg, ok := selector.X.(*ast.Ident); ok {
			switch imports[pkg.Name] + "." + selector.Sel.Name {
			case "time.Sleep", "runtime.Gosched":
				return n
			}
		}
	}
	return nil
}
