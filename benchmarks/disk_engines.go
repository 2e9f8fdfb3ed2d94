package main

import (
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// diskEngine is one of the servers that are compared on data larger than memory. It starts with unsynced writes.
type diskEngine struct {
	name    string
	program string // the binary of Larder; empty for other servers
	start   func(memoryMB int, extra ...string) (*server, error)
}

// larderEngine returns the engine for a binary of Larder.
func (b *bench) larderEngine(name, program string) diskEngine {
	return diskEngine{name, program, func(memoryMB int, extra ...string) (*server, error) {
		return b.start("larder", append([]string{program, "server", "--appendfsync", "everysec", "--admin-port", "-1", "--maxmemory", fmt.Sprint(memoryMB, "mb")}, extra...))
	}}
}

// diskEngines returns Larder, followed by Kvrocks if it is installed.
func (b *bench) diskEngines() ([]diskEngine, error) {
	engines := []diskEngine{b.larderEngine("larder", b.larder)}
	if b.diskOptions.kvrocks == "none" {
		return engines, nil
	}
	program, err := exec.LookPath(cmp.Or(b.diskOptions.kvrocks, "kvrocks"))
	if err != nil && b.diskOptions.kvrocks != "" {
		return nil, err
	}
	if err != nil {
		b.report.note("Kvrocks is skipped: it is not in $PATH. Install the conda-forge package kvrocks, or name the binary with -kvrocks.")
		return engines, nil
	}
	version, err := exec.CommandContext(b.ctx, program, "--version").Output()
	if err != nil {
		return nil, err
	}
	b.report.note("%s: half of the memory as block cache, two write buffers of an eighth each, WAL without sync unless stated.", strings.TrimSpace(string(version)))
	return append(engines, diskEngine{"kvrocks", "", func(memoryMB int, extra ...string) (*server, error) {
		return b.startKvrocks(program, memoryMB, extra...)
	}}), nil
}

// selectedEngines returns the engines that -disk-servers and -disk-baseline select.
func (b *bench) selectedEngines() ([]diskEngine, error) {
	o := &b.diskOptions
	engines, err := b.diskEngines()
	engines = slices.DeleteFunc(engines, func(e diskEngine) bool { return !listHas(o.servers, e.name) })
	if o.baseline != "" {
		engines = append(engines, b.larderEngine("baseline", o.baseline))
	}
	return engines, err
}

func (b *bench) startKvrocks(program string, memoryMB int, extra ...string) (*server, error) {
	s, err := b.prepare("kvrocks", nil)
	if err != nil {
		return nil, err
	}
	s.args = []string{program, "--port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--dir", s.dir, "--log-level", "warning",
		"--rocksdb.block_cache_size", strconv.Itoa(memoryMB / 2), "--rocksdb.write_buffer_size", strconv.Itoa(memoryMB / 8),
		"--rocksdb.max_write_buffer_number", "2",
		"--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0"} // by default, old WAL files are kept for replicas
	s.args = append(s.args, extra...)
	if err := s.launch(); err != nil {
		return nil, err
	}
	return s, s.await(b.ctx, "PING\r\n", "+PONG")
}
