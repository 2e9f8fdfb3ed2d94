package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// controlGroup is a cgroup that limits its processes, as a container does. A nil group has no limit.
type controlGroup struct {
	dir string
	v2  bool
}

// cgroupParent returns the directory in which this process creates cgroups, given the names of a controller in cgroup v1 and v2.
// With v1, that is its own group. With v2, only the root group can have both processes and limited children, so it is usually the
// parent. root is the root of the file system.
func cgroupParent(v1Name, v2Name string, root fs.FS) (dir string, v2 bool, err error) {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return "", false, err
	}
	unified := "/"
	for line := range strings.Lines(string(groups)) {
		switch fields := strings.SplitN(strings.TrimSpace(line), ":", 3); { // hierarchy:controllers:path
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), v1Name):
			return path.Join("/sys/fs/cgroup", v1Name, fields[2]), false, nil
		case fields[0] == "0":
			unified = fields[2]
		}
	}
	for _, group := range []string{unified, path.Dir(unified)} {
		dir := path.Join("sys/fs/cgroup", group)
		if controllers, _ := fs.ReadFile(root, dir+"/cgroup.subtree_control"); slices.Contains(strings.Fields(string(controllers)), v2Name) {
			return "/" + dir, true, nil
		}
	}
	return "", false, fmt.Errorf("the %s controller is not enabled for this process's cgroup", v2Name)
}

// newCgroup creates a group for a controller, without limits. The caller removes it.
func newCgroup(v1Name, v2Name string) (*controlGroup, error) {
	parent, v2, err := cgroupParent(v1Name, v2Name, os.DirFS("/"))
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "larder-benchmarks-")
	if err != nil {
		return nil, err
	}
	return &controlGroup{dir, v2}, nil
}

// set writes one of the group's files.
func (g *controlGroup) set(file, value string) error {
	return os.WriteFile(path.Join(g.dir, file), []byte(value), 0)
}

// newMemoryCgroup creates a group that limits memory, including the page cache, and does not swap. The caller removes it.
func newMemoryCgroup(limitMB int) (*controlGroup, error) {
	g, err := newCgroup("memory", "memory")
	if err != nil {
		return nil, err
	}
	limitFile, swapFile := "memory.limit_in_bytes", "memory.swappiness"
	if g.v2 {
		limitFile, swapFile = "memory.max", "memory.swap.max"
	}
	if err := g.set(limitFile, strconv.Itoa(limitMB<<20)); err != nil {
		return nil, errors.Join(err, g.remove())
	}
	_ = g.set(swapFile, "0") // kernels without swap lack the file
	return g, nil
}

// wrap returns a command line that joins the group and then executes args, so that all memory of the process is charged to the group.
func (g *controlGroup) wrap(args []string) []string {
	if g == nil {
		return args
	}
	return append([]string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, path.Join(g.dir, "cgroup.procs")}, args...)
}

// remove deletes the group, whose processes must have exited.
func (g *controlGroup) remove() error {
	if g == nil {
		return nil
	}
	return os.Remove(g.dir)
}
