package startup

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// isRedisRunningIn reports whether dir is the working directory of a Redis or a Valkey, which take no lock. It sees only the
// processes that /proc shows to this user. Larder itself can run under Redis's name.
func isRedisRunningIn(dir string) bool {
	own, err := os.Stat(dir)
	if err != nil {
		return false
	}
	processes, _ := os.ReadDir("/proc")
	for _, p := range processes {
		pid, err := strconv.Atoi(p.Name())
		if err != nil || pid == os.Getpid() || pid == os.Getppid() {
			continue
		}
		name, _ := os.ReadFile(filepath.Join("/proc", p.Name(), "comm")) // the process may have exited
		if !slices.Contains([]string{"redis-server\n", "valkey-server\n"}, string(name)) {
			continue
		}
		if theirs, err := os.Stat(filepath.Join("/proc", p.Name(), "cwd")); err == nil && os.SameFile(own, theirs) {
			return true
		}
	}
	return false
}
