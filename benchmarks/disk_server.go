package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
)

const (
	loadBatchBytes = 32 << 10 // of values in one pipeline
	minBlobSize    = 1 << 20  // from which Kvrocks stores values in blob files
)

var errNoCgroup = errors.New("cannot create a memory cgroup")

// diskServer is a server with its data set. It is suspended between its rounds.
type diskServer struct {
	bench  *bench
	name   string
	set    diskDataSet
	cgroup *controlGroup
	server *server

	ioCgroup *controlGroup // see limitIOPS; may be nil
}

// start starts the server in a new cgroup. The caller calls close, also after an error.
func (d *diskServer) start(engine diskEngine) (err error) {
	b := d.bench
	if b.diskOptions.cgroups {
		if d.cgroup, err = newMemoryCgroup(d.set.cgroupMB); err != nil {
			return fmt.Errorf("%w: %w\nRun on Linux, as root or under \"systemd-run --user --scope\". "+
				"-disk-cgroups=false runs without a limit, but then measures the page cache instead of the disk", errNoCgroup, err)
		}
	}
	var extra []string
	switch {
	case d.name == "larder":
		extra = strings.Fields(b.diskOptions.directives)
	case d.name == "kvrocks" && d.set.valueSize >= minBlobSize:
		extra = []string{"--rocksdb.enable_blob_files", "yes"}
	}
	b.cgroup = d.cgroup
	d.server, err = engine.start(d.set.memoryMB, extra...)
	b.cgroup = nil
	return err
}

func (d *diskServer) close() error {
	d.server.destroy()
	return errors.Join(d.cgroup.remove(), d.ioCgroup.remove())
}

// suspend stops the process, and syncs its files so that their writeback does not slow down the next server.
func (d *diskServer) suspend() error {
	err := d.server.cmd.Process.Signal(syscall.SIGSTOP)
	eachFile(d.server.dir, func(path string, _ int64) {
		if f, openErr := os.Open(path); openErr == nil { // otherwise the server has just removed it
			err = errors.Join(err, syncData(f), f.Close())
		}
	})
	return err
}

func (d *diskServer) resume() error { return d.server.cmd.Process.Signal(syscall.SIGCONT) }

// measure runs a workload, and returns its results with the server's costs.
func (d *diskServer) measure(w workload) (diskSample, error) {
	cpuBefore, writtenBefore, costsErr := d.server.costs()
	readBefore, readErr := d.server.diskRead()
	var peakRSS int64
	stop := every(50*time.Millisecond, func() {
		if rss, err := d.server.resident(); err == nil { // a dead server fails the workload
			peakRSS = max(peakRSS, rss)
		}
	})
	o, err := d.bench.drive(d.server, w)
	stop()
	if err := errors.Join(err, costsErr, readErr); err != nil {
		return diskSample{}, err
	}
	cpu, written, costsErr := d.server.costs()
	read, readErr := d.server.diskRead()
	data, log := directoryUse(d.server.dir)
	perRequest := func(total int64) float64 { return float64(total) / float64(max(o.requests, 1)) }
	return diskSample{
		Rate:              o.rate(),
		LongestMillis:     percentile(o.latencies, 100),
		P99Millis:         o.p99(),
		CPUMicros:         perRequest((cpu - cpuBefore).Microseconds()),
		ReadPerRequest:    perRequest(read - readBefore),
		WrittenPerRequest: perRequest(written - writtenBefore),
		RSSMB:             float64(peakRSS) / (1 << 20),
		requests:          o.requests,
		DiskMB:            float64(data+log) / (1 << 20),
	}, errors.Join(costsErr, readErr)
}
