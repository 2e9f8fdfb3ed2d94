package main

import (
	"fmt"
	"strconv"
	"time"
)

// overflowValue is the value size of the overflow benchmark.
const overflowValue = 1024

// overflow writes much more data than maxmemory, and reads it sequentially and then at random.
func (b *bench) overflow() error {
	maxmemory := b.sizes.overflowMax
	n := int(b.sizes.overflowBytes / overflowValue)
	s, err := b.startLarder("--appendfsync", "everysec", "--maxmemory", strconv.FormatInt(maxmemory, 10))
	defer s.destroy()
	if err != nil {
		return err
	}
	peakRSS := watchResident(s)
	began := time.Now()
	if err := b.fill(s, n, keyOf, overflowValue); err != nil {
		return err
	}
	filled := time.Since(began)
	whileWriting := peakRSS()

	peakRSS = watchResident(s)
	began = time.Now()
	if err := b.readAll(s, n, keyOf, overflowValue); err != nil {
		return err
	}
	read := time.Since(began)
	whileReading := peakRSS()

	const mb = 1 << 20
	work := fmt.Sprintf("maxmemory %d MB, %d MB of data", maxmemory/mb, b.sizes.overflowBytes/mb)
	bound := 1.25*float64(maxmemory)/mb + 100
	if maxmemory == fullSizes.overflowMax {
		bound = 435
	}
	b.report.value(work+", peak RSS while reading", "MB", float64(whileReading)/mb, 0, bound)
	b.report.value(work+", peak RSS while writing", "MB", float64(whileWriting)/mb, 0, bound)
	b.report.note("%s: written in %v, every key read in %v.", work, filled.Round(time.Second), read.Round(time.Second))
	pebbleOnly, err := b.startPebble(maxmemory)
	defer pebbleOnly.destroy()
	if err != nil {
		return err
	}
	if err := b.fill(pebbleOnly, n, keyOf, overflowValue); err != nil {
		return err
	}
	return b.coldReads(s, pebbleOnly, work, n)
}

// coldReads compares uniform random GETs with those of a bare Pebble server, in interleaved rounds.
func (b *bench) coldReads(s, pebbleOnly *server, work string, n int) error {
	var rates, p99 [2][]float64
	var cores, disk []float64
	for range b.rounds {
		for i, one := range []*server{s, pebbleOnly} {
			got, err := b.coldRound(one, []*server{pebbleOnly, s}[i], n)
			if err != nil {
				return err
			}
			rates[i], p99[i] = append(rates[i], got.rate), append(p99[i], got.p99)
			if one == s {
				cores, disk = append(cores, got.cores), append(disk, got.disk)
			}
		}
	}
	b.report.ratioOfRounds(work+", uniform random GETs, pipeline 1, compared with a bare Pebble server", "/s", rates[0], rates[1], minColdReadRatio, false)
	b.report.valueOfRounds(work+", uniform random GETs: p99", "ms", p99[0], p99[1], 0)
	b.report.note("Random GETs: the server used %.2f cores and read %.0f MB/s from the disk.", median(cores), median(disk))
	return nil
}

// minColdReadRatio is the target throughput of cold reads, relative to a bare Pebble server.
const minColdReadRatio = 0.7

// coldSample is the result of one round, with the server's CPU and disk use.
type coldSample struct {
	sample
	cores float64
	disk  float64 // MB/s
}

func (b *bench) coldRound(s, beside *server, n int) (c coldSample, err error) {
	if err := b.awaitAllIdle(s, beside); err != nil {
		return c, err
	}
	used, err := s.cpuTime()
	if err != nil {
		return c, err
	}
	disk, err := s.diskRead()
	if err != nil {
		return c, err
	}
	began := time.Now()
	if c.sample, err = b.runRedisBenchmark(s, load{test: "get", pipeline: 1}, int(b.sizes.seconds.Seconds()*25_000), n); err != nil {
		return c, err
	}
	took := time.Since(began).Seconds()
	usedAfter, err := s.cpuTime()
	if err != nil {
		return c, err
	}
	diskAfter, err := s.diskRead()
	c.cores, c.disk = (usedAfter-used).Seconds()/took, float64(diskAfter-disk)/(1<<20)/took
	return c, err
}

// watchResident samples the resident size until the returned function is called, which returns the peak.
func watchResident(s *server) func() int64 {
	stop, result := make(chan struct{}), make(chan int64)
	go func() {
		var highest int64
		ticker := time.NewTicker(50 * time.Millisecond)
		defer ticker.Stop()
		for {
			if now, err := s.resident(); err == nil {
				highest = max(highest, now)
			}
			select {
			case <-stop:
				result <- highest
				return
			case <-ticker.C:
			}
		}
	}()
	return func() int64 {
		close(stop)
		return <-result
	}
}
