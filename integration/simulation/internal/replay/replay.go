// Package replay controls the deterministic runtime that command overlay builds. Without the build tag replay, or without
// SeedVariable in the environment, the runtime is the ordinary one.
//
// A process replays one synctest bubble. Its execution depends only on the binary, the seed and the Options:
//
//	source of chance                               remedy
//	the order of goroutines                        one runs at a time, until it blocks or yields
//	select, simultaneous timers, maps, math/rand   seeded streams, and a fixed hash key
//	maps whose keys contain addresses              one hash for all keys, of which there may be at most 7,000
//	the order in which a select starts timers      that of their creation, instead of their addresses
//	sync.Pool, runtime.AddCleanup                  pools are never cleared, and cleanups never run
//	starvation in sync.Mutex; the date             simulated time; a constant
//	process ID, memory, CPU time, /proc and /sys   constant or unavailable
//	the values and histograms of runtime/metrics   zero
//	the name of the working directory              WorkDir
//
// Simulated time also advances while goroutines wait for a mutex.
package replay

// SeedVariable is the environment variable that enables replay. The process also needs GOMAXPROCS=1.
const SeedVariable = "LARDER_REPLAY_SEED"

// WorkDir is an absolute path of the working directory that is the same in all processes.
const WorkDir = "/proc/self/cwd"

// Options configure a replay.
type Options struct {
	ShuffleOneIn int  // one turn in so many goes to a random runnable goroutine; with 0 the order resembles Go's
	YieldOneIn   int  // a goroutine yields before one in so many calls of sync.Mutex.Lock; 0 for never
	Trace        bool // record the turns for WriteTrace

	// Sync is called instead of fsync and fdatasync, with the file's path below WorkDir. Other files are not synced.
	Sync func(path string) error
}
