package main

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// memoryCgroup limits the memory of its processes, including their page cache, as a container does. A nil group has no limit.
type memoryCgroup struct{ dir string }

// cgroupParent returns the directory in which this process creates memory cgroups. With cgroup v1, that is its own group. With v2,
// only the root group can have both processes and limited children, so it is usually the parent. root is the root of the file system.
func cgroupParent(root fs.FS) (dir string, v2 bool, err error) {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return "", false, err
	}
	unified := "/"
	for line := range strings.Lines(string(groups)) {
		switch fields := strings.SplitN(strings.TrimSpace(line), ":", 3); { // hierarchy:controllers:path
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			return path.Join("/sys/fs/cgroup/memory", fields[2]), false, nil
		case fields[0] == "0":
			unified = fields[2]
		}
	}
	for _, group := range []string{unified, path.Dir(unified)} {
		dir := path.Join("sys/fs/cgroup", group)
		if controllers, _ := fs.ReadFile(root, dir+"/cgroup.subtree_control"); slices.Contains(strings.Fields(string(controllers)), "memory") {
			return "/" + dir, true, nil
		}
	}
	return "", false, errors.New("the memory controller is not enabled for this process's cgroup")
}

// newMemoryCgroup creates a group that does not swap. The caller removes it.
func newMemoryCgroup(limitMB int) (*memoryCgroup, error) {
	parent, v2, err := cgroupParent(os.DirFS("/"))
	if err != nil {
		return nil, err
	}
	g := &memoryCgroup{}
	if g.dir, err = os.MkdirTemp(parent, "larder-benchmarks-"); err != nil {
		return nil, err
	}
	limitFile, swapFile := "memory.limit_in_bytes", "memory.swappiness"
	if v2 {
		limitFile, swapFile = "memory.max", "memory.swap.max"
	}
	if err := os.WriteFile(path.Join(g.dir, limitFile), []byte(strconv.Itoa(limitMB<<20)), 0); err != nil {
		return nil, errors.Join(err, g.remove())
	}
	_ = os.WriteFile(path.Join(g.dir, swapFile), []byte("0"), 0) // kernels without swap lack the file
	return g, nil
}

// wrap returns a command line that joins the group and then executes args, so that all memory of the process is charged to the group.
func (g *memoryCgroup) wrap(args []string) []string {
	if g == nil {
		return args
	}
	return append([]string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, path.Join(g.dir, "cgroup.procs")}, args...)
}

// remove deletes the group, whose processes must have exited.
func (g *memoryCgroup) remove() error {
	if g == nil {
		return nil
	}
	return os.Remove(g.dir)
}
