package config

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
)

var errNoMemory = errors.New("cannot determine this machine's memory size")

// MachineMemory returns the bytes of memory that this process may use. That is the machine's, or less if its control group (v1
// or v2), or one above it, says so. It is less, too, if the system counts what the process could write to. root is the root of
// the file system: os.DirFS("/").
//
// Linux: proc/meminfo; proc/self/cgroup names the group, sys/fs/cgroup holds its limits. In a container the named
// group may be hidden and its limit stand at the root of sys/fs/cgroup, so every folder up to there is asked.
// Elsewhere the system is asked.
func MachineMemory(root fs.FS) (int64, error) {
	total, err := totalMemory(root)
	if err != nil {
		return 0, err
	}
	for _, file := range limitFiles(root) {
		if limit, ok := readLimit(root, file); ok {
			total = min(total, limit)
		}
	}
	if limit, ok := writableMemory(root); ok {
		total = min(total, limit)
	}
	return total, nil
}

const (
	threadStacks = 256 << 20 // what the process could write to and never does
	leastMemory  = 48 << 20  // what a writable memory that is bounded counts for at least
)

// writableMemory is what this process may use where the system bounds not the memory in use, but what could be written to.
// "ulimit -d" does so, and so does vm.overcommit_memory=2, by what other processes leave. Half of it is for what is only
// written to in part.
func writableMemory(root fs.FS) (limit int64, ok bool) {
	limit = math.MaxInt64
	if text, err := fs.ReadFile(root, "proc/self/limits"); err == nil {
		if n, found := figure(string(text), "Max data size"); found {
			limit = n
		}
	}
	if mode, err := fs.ReadFile(root, "proc/sys/vm/overcommit_memory"); err == nil && strings.TrimSpace(string(mode)) == "2" {
		if text, err := fs.ReadFile(root, "proc/meminfo"); err == nil {
			all, found := figure(string(text), "CommitLimit:")
			used, foundToo := figure(string(text), "Committed_AS:")
			if found && foundToo {
				limit = min(limit, (all-used)<<10)
			}
		}
	}
	return max((limit-threadStacks)/2, leastMemory), limit < math.MaxInt64
}

// figure finds the first number after a name at the start of a line.
func figure(text, name string) (n int64, ok bool) {
	for line := range strings.Lines(text) {
		if rest, found := strings.CutPrefix(line, name); found {
			if words := strings.Fields(rest); len(words) > 0 {
				n, err := strconv.ParseInt(words[0], 10, 64)
				return n, err == nil && n >= 0 && n < 1<<50
			}
		}
	}
	return 0, false
}

func totalMemory(root fs.FS) (int64, error) {
	info, err := fs.ReadFile(root, "proc/meminfo")
	if errors.Is(err, fs.ErrNotExist) {
		return systemMemory()
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errNoMemory, err)
	}
	for line := range strings.Lines(string(info)) {
		rest, ok := strings.CutPrefix(line, "MemTotal:")
		if !ok {
			continue
		}
		words := strings.Fields(rest)
		if len(words) != 2 || words[1] != "kB" {
			break
		}
		n, err := strconv.ParseInt(words[0], 10, 64)
		if err != nil || n <= 0 || n > math.MaxInt64>>10 {
			break
		}
		return n << 10, nil
	}
	return 0, fmt.Errorf("%w: proc/meminfo has no MemTotal", errNoMemory)
}

// limitFiles names every file that may hold a limit for this process.
func limitFiles(root fs.FS) []string {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return nil
	}
	var files []string
	for line := range strings.Lines(string(groups)) {
		// hierarchy:controllers:path, where v2 has hierarchy 0 and no controllers.
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) != 3 {
			continue
		}
		switch {
		case parts[0] == "0" && parts[1] == "":
			for _, name := range []string{"memory.max", "memory.high"} { // above memory.high the kernel throttles the process
				files = append(files, upwards("sys/fs/cgroup", parts[2], name)...)
				files = append(files, upwards("sys/fs/cgroup/unified", parts[2], name)...)
			}
		case strings.Contains(","+parts[1]+",", ",memory,"):
			files = append(files, upwards("sys/fs/cgroup/memory", parts[2], "memory.limit_in_bytes")...)
		}
	}
	return files
}

// upwards lists name in the group's folder and in each above it, up to base.
func upwards(base, group, name string) []string {
	var files []string
	for group = path.Clean("/" + group); ; group = path.Dir(group) {
		files = append(files, path.Join(base, group, name))
		if group == "/" {
			return files
		}
	}
}

// readLimit reads one limit; "max", 0 and numbers beyond int64 are none.
func readLimit(root fs.FS, file string) (int64, bool) {
	text, err := fs.ReadFile(root, file)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return n, err == nil && n > 0
}
