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
	loadBatchBytes = 32 << 10 // of values in one MSET
	minBlobSize    = 1 << 20  // from which Kvrocks stores values in blob files
)

var errNoCgroup = errors.New("cannot create a memory cgroup")

// diskServer is a server of the disk benchmark with its data set. It is suspended between its rounds.
type diskServer struct {
	bench  *bench
	name   string
	set    diskDataSet
	cgroup *controlGroup
	server *server
	synced bool // each write is synced before its reply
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
	return d.cgroup.remove()
}

// load sets each key once, and waits for the server to become idle.
func (d *diskServer) load() (diskSample, error) {
	s, err := d.measure(workload{keys: d.set.keys, requests: d.set.keys, valueSize: d.set.valueSize, sequential: true, multiSet: true,
		connections: fillers, pipeline: max(loadBatchBytes/d.set.valueSize, 1)})
	if err != nil {
		return s, err
	}
	return s, errors.Join(d.bench.awaitAllIdleFor(d.bench.diskOptions.idleTimeout, d.server), d.suspend())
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

// setSynced changes the durability of writes. Kvrocks needs a restart for that.
func (d *diskServer) setSynced(synced bool) error {
	if synced == d.synced {
		return nil
	}
	d.synced = synced
	appendfsync, sync := "everysec", "no"
	if synced {
		appendfsync, sync = "always", "yes"
	}
	if d.name != "kvrocks" {
		return d.bench.runCommand(d.server, '+', "CONFIG", "SET", "appendfsync", appendfsync)
	}
	d.server.kill()
	d.server.args = append(d.server.args, "--rocksdb.write_options.sync", sync)
	if err := d.server.launch(); err != nil {
		return err
	}
	const name = "rocksdb.write_options.sync"
	return d.server.await(d.bench.ctx, "CONFIG GET "+name+"\r\n", string(encodeCommand(name, sync)))
}

// runRound resumes the server for one round of a workload.
func (d *diskServer) runRound(spec diskWorkload) (diskSample, error) {
	if err := d.resume(); err != nil {
		return diskSample{}, err
	}
	if err := d.setSynced(!spec.unsynced); err != nil {
		return diskSample{}, err
	}
	w := workload{keys: d.set.keys, valueSize: d.set.valueSize, connections: d.set.connections, pipeline: 1,
		writeShare: spec.writeShare, zipf: spec.zipf, duration: d.bench.diskOptions.duration}
	if spec.pipelined {
		w.pipeline = d.set.pipeline
	}
	measure := d.measure
	if spec.hot {
		measure = d.hotBesideCold
	}
	s, err := measure(w)
	if err != nil {
		return s, err
	}
	return s, d.suspend()
}

// hotBesideCold measures GETs of keys in memory while other connections read cold keys, both at fixed rates. The server's costs include both.
func (d *diskServer) hotBesideCold(cold workload) (diskSample, error) {
	hot := cold
	hot.keys, hot.connections = min(hotKeys, cold.keys), 4
	warmup := hot
	warmup.requests = 10 * hot.keys
	if _, err := d.bench.drive(d.server, warmup); err != nil {
		return diskSample{}, err
	}
	hot.rate, cold.rate = 4000, 8000
	coldErr := make(chan error)
	go func() { _, err := d.bench.drive(d.server, cold); coldErr <- err }()
	s, err := d.measure(hot)
	return s, errors.Join(err, <-coldErr)
}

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
