// Package cgroup finds the limits that Linux control groups, v1 or v2, put on this process. Each root is the root of the file
// system, normally os.DirFS("/").
package cgroup

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Dirs returns the directories that may hold a limit of a controller: those of the process's groups and of their ancestors. A
// container may hide the named group and expose its limits at the top of the hierarchy, so some of them may not exist.
func Dirs(root fs.FS, controller string) (v1, v2 []string) {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return nil, nil
	}
	for line := range strings.Lines(string(groups)) {
		// hierarchy:controllers:path, where v2 has hierarchy 0 and no controllers.
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(parts) != 3:
		case parts[0] == "0" && parts[1] == "":
			v2 = append(v2, ancestors("sys/fs/cgroup", parts[2])...)
			v2 = append(v2, ancestors("sys/fs/cgroup/unified", parts[2])...)
		case slices.Contains(strings.Split(parts[1], ","), controller):
			v1 = append(v1, ancestors("sys/fs/cgroup/"+controller, parts[2])...)
		}
	}
	return v1, v2
}

// ancestors returns the group's directory, and each of its ancestors up to base.
func ancestors(base, group string) (dirs []string) {
	for group = path.Clean("/" + group); ; group = path.Dir(group) {
		dirs = append(dirs, path.Join(base, group))
		if group == "/" {
			return dirs
		}
	}
}

// CPUQuota returns the number of CPUs that the process may use on average, or +Inf without a quota.
func CPUQuota(root fs.FS) float64 {
	read := func(dir, name string) string {
		text, _ := fs.ReadFile(root, path.Join(dir, name)) // a missing file sets no quota
		return string(text)
	}
	quota := math.Inf(1)
	v1, v2 := Dirs(root, "cpu")
	for _, dir := range v1 {
		quota = min(quota, parseQuota(read(dir, "cpu.cfs_quota_us"), read(dir, "cpu.cfs_period_us")))
	}
	for _, dir := range v2 {
		allowed, period, _ := strings.Cut(read(dir, "cpu.max"), " ")
		quota = min(quota, parseQuota(allowed, period))
	}
	return quota
}

// parseQuota returns the CPU time that is allowed per period as a number of CPUs. "max" and -1 mean no quota.
func parseQuota(allowed, period string) float64 {
	a, errAllowed := strconv.ParseUint(strings.TrimSpace(allowed), 10, 64)
	p, errPeriod := strconv.ParseUint(strings.TrimSpace(period), 10, 64)
	if errAllowed != nil || errPeriod != nil || a == 0 || p == 0 {
		return math.Inf(1)
	}
	return float64(a) / float64(p)
}

// ThrottledTime returns for how long a CPU quota has stopped the process's group or one of its ancestors, whichever is longest.
// The kernel adds up the time of all CPUs.
func ThrottledTime(root fs.FS) time.Duration {
	return max(longestThrottling(root, "cpu.stat"), LocalThrottledTime(root))
}

// LocalThrottledTime returns for how long any quota has stopped the process's group. It includes the quotas of ancestors that a
// container hides, but needs Linux 6.6.
func LocalThrottledTime(root fs.FS) time.Duration { return longestThrottling(root, "cpu.stat.local") }

// longestThrottling returns the longest throttled time in the files with a name.
func longestThrottling(root fs.FS, file string) (longest time.Duration) {
	units := map[string]time.Duration{"throttled_time": time.Nanosecond, "throttled_usec": time.Microsecond} // of v1 and v2
	v1, v2 := Dirs(root, "cpu")
	for _, dir := range append(v1, v2...) {
		stat, _ := fs.ReadFile(root, path.Join(dir, file)) // a missing file means no throttling
		for line := range strings.Lines(string(stat)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			if n, err := strconv.ParseInt(value, 10, 64); err == nil {
				longest = max(longest, time.Duration(n)*units[name])
			}
		}
	}
	return longest
}
