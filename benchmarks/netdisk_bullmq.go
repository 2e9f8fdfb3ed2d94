package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

//go:embed netdisk_bullmq.js
var bullMQScript string

const (
	queueMemoryMB = 32
	queueJobBytes = 2000
)

// drainBacklog measures a BullMQ worker whose jobs are nearly all cold. Each round takes an equal part of them.
func (b *bench) drainBacklog() error {
	o := &b.netDiskOptions
	if _, err := os.Stat(filepath.Join(o.nodeModules, "node_modules", "bullmq")); err != nil {
		b.report.note("BullMQ is skipped: %v. make tools installs it, or name its directory with -netdisk-node.", err)
		return nil
	}
	jobs := o.backlogMB << 20 / queueJobBytes
	data, err := b.filledDir(fmt.Sprint("bullmq-", jobs), "", func(s *server) error {
		return b.bullMQ(s, "fill", strconv.Itoa(jobs), strconv.Itoa(queueJobBytes)).Run()
	})
	if err != nil {
		return err
	}
	return b.withColdServers(data, coldSetup{nodes: 1, memoryMB: queueMemoryMB}, func(c *coldServers) error {
		conns, err := b.connect(c.nodes[0], 1)
		defer conns.close()
		if err != nil {
			return err
		}
		taken := func() (int64, error) {
			reply, err := conns.list[0].roundTrip(encodeCommand("LLEN", "bull:backlog:wait"))
			if err != nil {
				return 0, err
			}
			waiting, err := strconv.ParseInt(fmt.Sprint(reply), 10, 64)
			return int64(jobs) - waiting, err
		}
		worker := b.bullMQ(c.nodes[0], "work", strconv.Itoa(coldConnections))
		if err := worker.Start(); err != nil {
			return err
		}
		defer func() { _, _ = worker.Process.Kill(), worker.Wait() }() // a worker that fails reports the reason itself
		await := func(count int, limit time.Duration) error {
			return b.poll(limit, 100*time.Millisecond, func() (bool, error) {
				n, err := taken()
				return n >= int64(count), err
			})
		}
		if err := await(2*coldConnections, time.Minute); err != nil {
			return fmt.Errorf("the worker takes no jobs: %w", err)
		}
		for round := range b.rounds {
			sample, err := c.observe(taken, func() error {
				if err := await(jobs*(round+1)/b.rounds, o.drainLimit); !errors.Is(err, context.DeadlineExceeded) {
					return err
				}
				return b.ctx.Err()
			})
			if err != nil {
				return err
			}
			b.report.NetDisk.add("one node", "BullMQ, jobs of 2 KB", sample)
		}
		n, err := taken()
		peak, peakErr := c.nodes[0].proc("status", "VmHWM")
		b.report.note("BullMQ's worker took %d of %d jobs. With maxmemory %dmb, the server's peak resident size was %s KiB.", n, jobs, queueMemoryMB, peak)
		return errors.Join(err, peakErr)
	})
}

// bullMQ returns the command that runs bullMQScript against a server.
func (b *bench) bullMQ(s *server, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(b.ctx, "node", append([]string{"-e", bullMQScript, strconv.Itoa(s.port)}, args...)...)
	cmd.Dir, cmd.Stderr = b.netDiskOptions.nodeModules, os.Stderr
	killOnParentExit(cmd)
	return cmd
}
