package config

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"

	"github.com/larder-db/larder/internal/sys/cgroup"
)

var errUnknownMemory = errors.New("cannot determine this machine's memory size")

// MachineMemory returns the bytes of memory that this process may use: the minimum of the machine's memory, the limits
// of its cgroup (v1 or v2) and that group's ancestors, and any limit on writable memory. root is the root of the file
// system, normally os.DirFS("/").
//
// On Linux, it reads proc/meminfo, the group's name from proc/self/cgroup, and the limits from sys/fs/cgroup. A
// container may hide the named group and expose its limit at the root of sys/fs/cgroup, so every directory up to there
// is checked. On other systems, it queries the operating system.
func MachineMemory(root fs.FS) (int64, error) {
	limit, err := residentLimit(root)
	return min(limit, writableMemory(root)), err
}

// residentLimit is MachineMemory without the limit on writable memory.
func residentLimit(root fs.FS) (int64, error) {
	total, err := totalMemory(root)
	if err != nil {
		return 0, err
	}
	for _, file := range limitFiles(root) {
		if limit, ok := readLimit(root, file); ok {
			total = min(total, limit)
		}
	}
	return total, nil
}

const (
	untouchedAllowance = 256 << 20 // allowance for memory that is writable but never touched
	minWritableMemory  = 48 << 20  // lower bound of writableMemory's result
)

// writableMemory returns the usable memory if the system limits writable mappings rather than resident memory, as
// "ulimit -d" and vm.overcommit_memory=2 do. For the latter, the limit is the commit space that other processes leave.
// Half of the limit is set aside for partly used mappings. Without a limit, the result exceeds any machine's memory.
func writableMemory(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	if text, err := fs.ReadFile(root, "proc/self/limits"); err == nil {
		if n, found := procValue(string(text), "Max data size"); found {
			limit = n
		}
	}
	if mode, err := fs.ReadFile(root, "proc/sys/vm/overcommit_memory"); err == nil && strings.TrimSpace(string(mode)) == "2" {
		if text, err := fs.ReadFile(root, "proc/meminfo"); err == nil {
			commitLimit, found := procValue(string(text), "CommitLimit:")
			used, foundUsed := procValue(string(text), "Committed_AS:")
			if found && foundUsed {
				limit = min(limit, (commitLimit-used)<<10)
			}
		}
	}
	return max((limit-untouchedAllowance)/2, minWritableMemory)
}

// procValue returns the first number after name on the line that starts with name.
func procValue(text, name string) (n int64, ok bool) {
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
		return 0, fmt.Errorf("%w: %w", errUnknownMemory, err)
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
	return 0, fmt.Errorf("%w: proc/meminfo has no MemTotal", errUnknownMemory)
}

// limitFiles lists the cgroup files that may hold a memory limit for this process.
func limitFiles(root fs.FS) (files []string) {
	v1, v2 := cgroup.Dirs(root, "memory")
	for _, dir := range v1 {
		files = append(files, path.Join(dir, "memory.limit_in_bytes"))
	}
	for _, dir := range v2 { // above memory.high the kernel throttles the process
		files = append(files, path.Join(dir, "memory.max"), path.Join(dir, "memory.high"))
	}
	return files
}

// readLimit reads a limit from a file. "max", 0 and numbers beyond int64 mean no limit.
func readLimit(root fs.FS, file string) (int64, bool) {
	text, err := fs.ReadFile(root, file)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return n, err == nil && n > 0
}
