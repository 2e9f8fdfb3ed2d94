package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// nodeCounters are the kernel's cumulative counts for a server and its zone.
type nodeCounters struct {
	cpuMicros, switches, syscalls float64
	bytes, packets                float64 // sent to other zones, by the server and by the clients
}

// plus returns c + factor × other.
func (c nodeCounters) plus(factor float64, other nodeCounters) nodeCounters {
	return nodeCounters{c.cpuMicros + factor*other.cpuMicros, c.switches + factor*other.switches, c.syscalls + factor*other.syscalls,
		c.bytes + factor*other.bytes, c.packets + factor*other.packets}
}

// zoneNode is a server in a zone.
type zoneNode struct {
	*server
	syscallCounters []*os.File
}

// findSyscallTracepoint returns the ID of the tracepoint that every system call passes, if this process may count it.
func findSyscallTracepoint() (uint64, error) {
	text, err := os.ReadFile("/sys/kernel/tracing/events/raw_syscalls/sys_enter/id")
	if err != nil {
		return 0, fmt.Errorf("tracefs must be mounted: %w", err)
	}
	id, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, err
	}
	counter, err := openTracepointCounter(id, os.Getpid())
	if err != nil {
		return 0, err
	}
	return id, counter.Close()
}

// countSyscalls starts to count the server's system calls.
func (n *zoneNode) countSyscalls(tracepoint uint64) error {
	for _, dir := range n.threadDirs() {
		thread, _ := strconv.Atoi(filepath.Base(dir))
		counter, err := openTracepointCounter(tracepoint, thread)
		if err != nil {
			return err
		}
		n.syscallCounters = append(n.syscallCounters, counter)
	}
	return nil
}

func (n *zoneNode) counters() (c nodeCounters, err error) {
	if c.cpuMicros, c.switches, err = n.schedulerCounts(); err != nil {
		return c, err
	}
	for _, counter := range n.syscallCounters {
		var calls uint64
		if err := binary.Read(counter, binary.NativeEndian, &calls); err != nil {
			return c, err
		}
		c.syscalls += float64(calls)
	}
	devices, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", n.cmd.Process.Pid))
	if err != nil {
		return c, err
	}
	c.bytes, c.packets, err = parseSentTraffic(string(devices))
	return c, err
}

// parseSentTraffic finds the traffic to other zones in the text of /proc/net/dev.
func parseSentTraffic(devices string) (bytes, packets float64, err error) {
	const receiveColumns = 8
	_, rest, _ := strings.Cut(devices, zoneInterface+":")
	columns := strings.Fields(rest)
	if _, err := fmt.Sscan(strings.Join(columns[min(receiveColumns, len(columns)):], " "), &bytes, &packets); err != nil {
		return 0, 0, fmt.Errorf("no counts of the interface %s: %w", zoneInterface, err)
	}
	return bytes, packets, nil
}
