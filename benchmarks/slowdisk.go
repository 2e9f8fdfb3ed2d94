package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Targets of the slowdisk benchmark.
const (
	maxThrottledP99Millis = 100
	maxBackupSlowdown     = 2
)

const (
	slowDiskValueSize   = 1000
	slowDiskConnections = 50
	lightClientRate     = 20 // writes per second
	addedSyncDelay      = 2 * time.Millisecond
	// A restarted server gets overwrites for 1/warmupDivisor of a round before they are measured, which fills its memory.
	warmupDivisor = 2
)

// slowDiskOptions are the flags of the slowdisk benchmark.
type slowDiskOptions struct {
	keys     int
	duration time.Duration
	match    string
	image    string
}

func (o *slowDiskOptions) register() {
	flag.DurationVar(&o.duration, "slowdisk-duration", 0, "length of a round of overwrites; default 16s, or 3s with -quick")
	flag.StringVar(&o.match, "slowdisk-match", "", "run only the rows of slowdisk whose names contain this text")
	flag.StringVar(&o.image, "slowdisk-image", "", "file that keeps the filled device for later runs; default: a temporary file")
}

// complete returns the options with their defaults.
func (o slowDiskOptions) complete(quick bool) slowDiskOptions {
	if quick {
		o.keys, o.duration = 100_000, cmp.Or(o.duration, 3*time.Second)
	} else {
		o.keys, o.duration = 500_000, cmp.Or(o.duration, 16*time.Second)
	}
	return o
}

// slowDiskRow is one result of a single node on the throttled device.
type slowDiskRow struct {
	name, unit string
	syncDelay  time.Duration
	measure    func(*bench, *server) (float64, error)
	target     float64
}

var slowDiskRows = []slowDiskRow{
	{"p99 of 15 000 overwrites per second, throttled", "ms", 0, overwriteP99(15_000), maxThrottledP99Millis},
	{"p99 of 15 000 overwrites per second, with 2 ms added to syncs", "ms", addedSyncDelay, overwriteP99(15_000), maxThrottledP99Millis},
	// Idle CPUs let the log sync more often than the device allows.
	{"p99 of 3 000 overwrites per second", "ms", 0, overwriteP99(3000), 0},
	{"backup beside a light client over the backup alone, with 2 ms added to syncs", "", addedSyncDelay, (*bench).backupSlowdown, maxBackupSlowdown},
	{"backup beside a light client over the backup alone, with 6 ms added to syncs", "", 3 * addedSyncDelay, (*bench).backupSlowdown, maxBackupSlowdown},
}

// slowDisk measures Larder on disks that are limited like network volumes.
func (b *bench) slowDisk() error {
	if err := b.slowLeader(); err != nil {
		return err
	}
	return b.throttledNode()
}

// throttledNode measures slowDiskRows in interleaved rounds. Each measurement restarts the server on the same data.
func (b *bench) throttledNode() (err error) {
	o := b.slowDiskOptions
	rows := slices.DeleteFunc(slices.Clone(slowDiskRows), func(r slowDiskRow) bool { return !strings.Contains(r.name, o.match) })
	if len(rows) == 0 {
		return nil
	}
	var device loopDevice
	defer func() { err = errors.Join(err, device.close()) }()
	if err := device.open(cmp.Or(o.image, filepath.Join(b.dir, "slowdisk.img")), b.dir); err != nil {
		return fmt.Errorf("cannot create a throttled device, which needs Linux and root: %w", err)
	}
	dir := filepath.Join(device.dir, "keys-"+strconv.Itoa(o.keys))
	if _, err := os.Stat(dir); err != nil {
		if err := b.withServerIn(dir, nil, 0, b.fillSlowDisk); err != nil {
			return errors.Join(err, os.RemoveAll(dir))
		}
	}
	results := make([][]float64, len(rows))
	for range b.rounds {
		for i, row := range rows {
			err := b.withServerIn(dir, device.cgroup, row.syncDelay, func(s *server) error {
				result, err := row.measure(b, s)
				results[i] = append(results[i], result)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", row.name, err)
			}
		}
	}
	for i, row := range rows {
		b.report.valueOfRounds(row.name, row.unit, results[i], nil, row.target)
	}
	return nil
}

// withServerIn runs a server on a data directory for the duration of use, and then saves its data.
func (b *bench) withServerIn(dir string, group *controlGroup, syncDelay time.Duration, use func(*server) error) error {
	s, err := b.prepare("larder", withSlowSyncs(syncDelay, []string{b.larder, "server", "--maxmemory", "64mb"}))
	if err != nil {
		return err
	}
	s.args[slices.Index(s.args, s.dir)], s.dir, s.cgroup = dir, dir, group
	if err := s.launch(); err != nil {
		return err
	}
	defer s.kill()
	if err := s.await(b.ctx, "EXISTS absent\r\n", ":0"); err != nil {
		return err
	}
	if err := use(s); err != nil {
		return err
	}
	return b.runCommand(s, '+', "SAVE")
}

// fillSlowDisk sets all keys, and overwrites enough of them that garbage collection has begun.
func (b *bench) fillSlowDisk(s *server) error {
	keys := b.slowDiskOptions.keys
	if err := b.fill(s, keys, keyOf, slowDiskValueSize); err != nil {
		return err
	}
	_, err := b.drive(s, workload{keys: keys, requests: keys / 2, valueSize: slowDiskValueSize, multiSet: true, connections: fillers, pipeline: fillDepth})
	return err
}

// overwrite sets random keys on a fixed schedule until finished returns true. No write may fail.
func (b *bench) overwrite(s *server, rate float64, connections int, finished func(elapsed time.Duration) bool) (*recording, error) {
	g := &generator{ctx: b.ctx}
	defer g.close()
	if err := g.connect(s.port, connections); err != nil {
		return nil, err
	}
	drawKey := func() []byte { return keyOf(rand.IntN(b.slowDiskOptions.keys)) }
	r, err := g.run(phase{rate: rate, finished: finished, next: getsAndSets(1, slowDiskValueSize, drawKey)})
	if err != nil {
		return nil, err
	}
	return r, r.failure()
}

// overwriteP99 returns a measurement of the p99 of overwrites at a rate per second, in milliseconds from their scheduled times.
func overwriteP99(rate float64) func(*bench, *server) (float64, error) {
	return func(b *bench, s *server) (float64, error) {
		var r *recording
		for _, length := range []time.Duration{b.slowDiskOptions.duration / warmupDivisor, b.slowDiskOptions.duration} {
			var err error
			if r, err = b.overwrite(s, rate, slowDiskConnections, lasting(length)); err != nil {
				return 0, err
			}
		}
		p99s := column(r.seconds, func(s *recordedSecond) float64 { return s.latencies.percentile(99) })
		fmt.Fprintf(os.Stderr, "overwrites: p50 %.1f ms, p99 %.1f ms, p99 by second %.0f\n", r.writes.percentile(50), r.writes.percentile(99), p99s)
		return r.writes.percentile(99), nil
	}
}

// backupSlowdown returns the duration of a backup beside one client that writes at lightClientRate, over that of a backup alone.
func (b *bench) backupSlowdown(s *server) (float64, error) {
	backup := func() (time.Duration, error) {
		location := filepath.Join(b.dir, "slowdisk-backup")
		took, err := b.runLarder("backup", "now", "--addr", s.addr(), "--to", location)
		return took, errors.Join(err, os.RemoveAll(location))
	}
	if err := b.awaitAllIdle(s); err != nil {
		return 0, err
	}
	alone, err := backup()
	if err != nil {
		return 0, err
	}
	var done atomic.Bool
	clientErr := make(chan error)
	go func() {
		_, err := b.overwrite(s, lightClientRate, 1, func(time.Duration) bool { return done.Load() })
		clientErr <- err
	}()
	time.Sleep(time.Second)
	beside, err := backup()
	done.Store(true)
	fmt.Fprintf(os.Stderr, "backup: %.1f s alone, %.1f s beside the client\n", alone.Seconds(), beside.Seconds())
	return beside.Seconds() / alone.Seconds(), errors.Join(err, <-clientErr)
}
