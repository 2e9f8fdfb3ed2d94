package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// netDiskCgroupMB limits each server's memory, including its page cache.
const netDiskCgroupMB = 200

// coldServers is a server, or the nodes of a cluster, each with its own netDisk and memory cgroup.
type coldServers struct {
	*bench
	nodes  []*server
	disks  []*netDisk // one for each node
	leader int        // index into nodes
}

// coldSetup describes coldServers.
type coldSetup struct {
	kvrocks  string // the program; empty for Larder
	nodes    int
	memoryMB int
}

// arguments returns the command line of a server, without its directory and its ports.
func (b *bench) arguments(setup coldSetup, synced bool) []string {
	appendfsync, sync := "no", "no"
	if synced {
		appendfsync, sync = "always", "yes"
	}
	if setup.kvrocks == "" {
		return []string{b.larder, "server", "--loglevel", "warning", "--cluster-secret", "benchmarks",
			"--maxmemory", fmt.Sprint(setup.memoryMB, "mb"), "--appendfsync", appendfsync}
	}
	return []string{setup.kvrocks, "--log-level", "warning", "--workers", "16", "--rocksdb.write_options.sync", sync,
		"--rocksdb.block_cache_size", strconv.Itoa(setup.memoryMB / 2), "--rocksdb.write_buffer_size", strconv.Itoa(setup.memoryMB / 8),
		"--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0"}
}

// serverIn returns a server for a data directory, which has not been launched.
func (b *bench) serverIn(dir string, setup coldSetup, synced bool) (*server, error) {
	ports, err := nonEphemeralPorts(3)
	if err != nil {
		return nil, err
	}
	s := &server{name: filepath.Base(b.arguments(setup, synced)[0]), dir: dir, port: ports[0]}
	s.args = append(b.arguments(setup, synced), "--bind", "127.0.0.1", "--dir", dir, "--port", strconv.Itoa(s.port))
	if setup.kvrocks == "" {
		s.args = append(s.args, "--cluster-port", strconv.Itoa(ports[1]), "--admin-port", strconv.Itoa(ports[2]))
	}
	return s, os.MkdirAll(dir, 0o700)
}

// filledDir returns a compacted data directory of the given name. Unless an earlier run has kept it, fill writes its data.
func (b *bench) filledDir(name, kvrocks string, fill func(*server) error) (string, error) {
	dir := filepath.Join(b.netDiskOptions.keep, name)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	s, err := b.serverIn(dir+".partial", coldSetup{kvrocks: kvrocks, memoryMB: 2000}, false)
	if err != nil {
		return "", err
	}
	if err := s.launch(); err != nil {
		return "", err
	}
	defer s.destroy()
	flush := "SAVE"
	if kvrocks != "" {
		flush = "FLUSHMEMTABLE"
	}
	for _, step := range []func() error{
		func() error { return s.await(b.ctx, "SET hot 1\r\n", "+OK") },
		func() error { return fill(s) },
		func() error { return b.runCommand(s, '+', flush) },
		func() error { return b.runCommand(s, '+', "COMPACT") },
		func() error { return b.awaitAllIdle(s) },
	} {
		if err := step(); err != nil {
			return "", err
		}
	}
	s.kill()
	return dir, os.Rename(s.dir, dir)
}

// withColdServers runs servers on a copy of a data directory for the duration of use. Their disks are like networkVolume.
func (b *bench) withColdServers(data string, setup coldSetup, use func(*coldServers) error) (err error) {
	c := &coldServers{bench: b}
	defer func() { err = errors.Join(err, c.close()) }()
	for range setup.nodes {
		if err := c.addNode(data, setup); err != nil {
			return err
		}
	}
	if setup.nodes > 1 {
		if err := c.cluster().awaitVoters(setup.nodes); err != nil {
			return err
		}
	}
	if err := errors.Join(c.findLeader(), b.awaitAllIdle(c.nodes...), c.setProfile(networkVolume)); err != nil {
		return err
	}
	return use(c)
}

// addNode starts a server on a new disk. The first gets a copy of the data, and the others join it.
func (c *coldServers) addNode(data string, setup coldSetup) error {
	disk := new(netDisk)
	c.disks = append(c.disks, disk)
	if err := disk.open(c.dir); err != nil {
		return fmt.Errorf("cannot create a disk with latency, which needs Linux, root and FUSE: %w", err)
	}
	s, err := c.serverIn(filepath.Join(disk.dir, "data"), setup, true)
	if err != nil {
		return err
	}
	if len(c.nodes) > 0 {
		s.args = append(s.args, "--cluster-join", c.nodes[0].addr())
	} else if _, err := runTool("cp", "-a", data+"/.", s.dir); err != nil {
		return err
	}
	if err := dropPageCache(s.dir, true); err != nil { // the copy's pages are not charged to the cgroup
		return err
	}
	if s.cgroup, err = newMemoryCgroup(netDiskCgroupMB); err != nil {
		return err
	}
	if err := s.launch(); err != nil {
		return errors.Join(err, s.cgroup.remove())
	}
	c.nodes = append(c.nodes, s)
	return s.await(c.ctx, "SET hot 1\r\n", "+OK")
}

func (c *coldServers) cluster() *cluster { return &cluster{b: c.bench, nodes: c.nodes} }

func (c *coldServers) findLeader() error {
	if len(c.nodes) == 1 {
		return nil
	}
	leader, err := c.cluster().leader()
	c.leader = max(slices.Index(c.nodes, leader), 0)
	return err
}

func (c *coldServers) setProfile(p diskProfile) (err error) {
	for _, disk := range c.disks {
		err = errors.Join(err, disk.setProfile(p))
	}
	return err
}

// dropTables removes the tables and value files of all nodes from the page cache. Their logs stay.
func (c *coldServers) dropTables() {
	for _, s := range c.nodes {
		eachFile(s.dir, func(path string, _ int64) {
			if strings.HasSuffix(path, ".sst") || strings.HasSuffix(path, ".val") {
				_ = dropPageCache(path, false) // the counts of reads would show a failure
			}
		})
	}
}

// followerLag returns the time that the followers take to apply a new write.
func (c *coldServers) followerLag() (time.Duration, error) {
	begun := time.Now()
	marker := strconv.FormatInt(begun.UnixNano(), 10)
	if err := c.runCommand(c.nodes[c.leader], '+', "SET", "marker", marker); err != nil {
		return 0, err
	}
	for _, s := range c.nodes {
		follower := failoverConn{ctx: c.ctx, addrs: []string{s.addr()}}
		err := c.poll(clusterTimeout, time.Millisecond, func() (bool, error) {
			replies, err := follower.do([]byte("CONFIG SET linearizable-replica-reads no\r\nREADONLY\r\nGET marker\r\n"), 3)
			return err == nil && strings.Contains(string(replies), marker), nil
		})
		if follower.close(); err != nil {
			return 0, fmt.Errorf("a follower does not catch up: %w", err)
		}
	}
	return time.Since(begun), nil
}

func (c *coldServers) close() (err error) {
	for _, s := range c.nodes {
		s.kill()
		err = errors.Join(err, s.cgroup.remove())
	}
	for _, disk := range c.disks {
		err = errors.Join(err, disk.close())
	}
	return err
}
