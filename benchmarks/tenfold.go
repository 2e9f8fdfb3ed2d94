package main

import (
	"fmt"
	"time"
)

// Parameters and targets of the tenfold benchmark.
const (
	tenfold            = 10
	minTenfoldRatio    = 0.8 // throughput, relative to the small server
	maxTenfoldP99Ratio = 1.5 // p99, relative to the small server
	maxStartSeconds    = 1
	warmAfter          = 10 * time.Second
)

// tenfold compares two in-memory servers, one with ten times the keys of the other, and measures the larger one's restart after a
// kill.
func (b *bench) tenfold() error {
	n := b.sizes.manyKeys
	small, err := b.startFilled(n)
	defer small.destroy()
	if err != nil {
		return err
	}
	large, err := b.startFilled(tenfold * n)
	defer large.destroy()
	if err != nil {
		return err
	}
	keys := number(float64(tenfold * n))
	started, err := b.killAndRestart(large)
	if err != nil {
		return err
	}
	b.report.value(fmt.Sprintf("start to first answered GET after kill -9, right after a fill of %s keys at full speed", keys), "s", started.Seconds(), 0, maxStartSeconds)
	var gets float64
	for _, test := range []string{"get", "set"} {
		var samples [2][]sample
		for range b.rounds {
			for i, s := range []*server{large, small} {
				one, err := b.benchmarkWhenIdle(s, test, []int{tenfold * n, n}[i])
				if err != nil {
					return err
				}
				samples[i] = append(samples[i], one)
			}
		}
		work := fmt.Sprintf("%s, pipeline 16, everysec, %s keys beside %s", test, keys, number(float64(n)))
		ours, theirs := column(samples[0], sample.perSecond), column(samples[1], sample.perSecond)
		b.report.ratioOfRounds(work, "/s", ours, theirs, minTenfoldRatio, false)
		b.report.ratioOfRounds("p99 of "+work, "ms", column(samples[0], sample.p99Millis), column(samples[1], sample.p99Millis), maxTenfoldP99Ratio, true)
		if test == "get" {
			gets = median(ours)
		}
	}
	if err := b.awaitAllIdle(large); err != nil {
		return err
	}
	if started, err = b.killAndRestart(large); err != nil {
		return err
	}
	b.report.value(fmt.Sprintf("start to first answered GET after kill -9, %s keys, checkpoint taken", keys), "s", started.Seconds(), 0, maxStartSeconds)
	select {
	case <-time.After(warmAfter):
	case <-b.ctx.Done():
		return b.ctx.Err()
	}
	again, err := b.redisBenchmarkOf(large, "get", tenfold*n)
	if err != nil {
		return err
	}
	b.report.ratio("random GETs 10 s after that start, relative to before", "/s", again.rate, gets, minTenfoldRatio, false)
	return nil
}

// startFilled starts Larder and writes n keys.
func (b *bench) startFilled(n int) (*server, error) {
	s, err := b.startLarder("--appendfsync", "everysec")
	if err != nil {
		return s, err
	}
	return s, b.fill(s, n, keyOf, valueBytes)
}

// killAndRestart kills a server, and returns the time from its launch to the first GET reply.
func (b *bench) killAndRestart(s *server) (time.Duration, error) {
	s.kill()
	begun := time.Now()
	if err := s.launch(); err != nil {
		return 0, err
	}
	request := appendCommand(nil, []byte("GET"), keyOf(1))
	err := s.await(b.ctx, string(request), fmt.Sprintf("$%d\r\n", valueBytes))
	return time.Since(begun), err
}

func (b *bench) benchmarkWhenIdle(s *server, test string, n int) (sample, error) {
	if err := b.awaitAllIdle(s); err != nil {
		return sample{}, err
	}
	return b.redisBenchmarkOf(s, test, n)
}

func (b *bench) redisBenchmarkOf(s *server, test string, n int) (sample, error) {
	return b.runRedisBenchmark(s, load{test: test, pipeline: 16}, int(b.sizes.seconds.Seconds()*300_000), n)
}
