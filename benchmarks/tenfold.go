package main

import (
	"fmt"
	"time"
)

// Limits of the cost of ten times the usual number of keys.
const (
	tenfold       = 10
	tenfoldLeast  = 0.8 // of the requests per second
	tenfoldSlower = 1.5 // times the p99
	startMost     = 1   // second
	warmAfter     = 10 * time.Second
)

// tenfold compares a server that has ten times as many keys with another one, all in memory, and kills it right behind its fill.
func (b *bench) tenfold() error {
	n := b.sizes.manyKeys
	small, err := b.filled(n)
	defer small.end()
	if err != nil {
		return err
	}
	large, err := b.filled(tenfold * n)
	defer large.end()
	if err != nil {
		return err
	}
	keys := number(float64(tenfold * n))
	started, err := b.startsAgain(large)
	if err != nil {
		return err
	}
	b.report.figure(fmt.Sprintf("start to first answered GET after kill -9, right behind a fill of %s keys at full speed", keys), "s", started.Seconds(), 0, startMost)
	var gets float64
	for _, test := range []string{"get", "set"} {
		var samples [2][]sample
		for range b.rounds {
			for i, s := range []*server{large, small} {
				one, err := b.afterRest(s, test, []int{tenfold * n, n}[i])
				if err != nil {
					return err
				}
				samples[i] = append(samples[i], one)
			}
		}
		work := fmt.Sprintf("%s, pipeline 16, everysec, %s keys beside %s", test, keys, number(float64(n)))
		ours, theirs := column(samples[0], sample.perSecond), column(samples[1], sample.perSecond)
		b.report.ratioOfRounds(work, "/s", ours, theirs, tenfoldLeast, false)
		b.report.ratioOfRounds("p99 of "+work, "ms", column(samples[0], sample.slow), column(samples[1], sample.slow), tenfoldSlower, true)
		if test == "get" {
			gets = median(ours)
		}
	}
	if err := b.rest(large); err != nil {
		return err
	}
	if started, err = b.startsAgain(large); err != nil {
		return err
	}
	b.report.figure(fmt.Sprintf("start to first answered GET after kill -9, %s keys, checkpoint taken", keys), "s", started.Seconds(), 0, startMost)
	select {
	case <-time.After(warmAfter):
	case <-b.ctx.Done():
		return b.ctx.Err()
	}
	again, err := b.redisBenchmarkOf(large, "get", tenfold*n)
	if err != nil {
		return err
	}
	b.report.ratio("random GETs 10 s after that start, beside before", "/s", again.rate, gets, tenfoldLeast, false)
	return nil
}

// filled is a server with so many keys, which it has just been given.
func (b *bench) filled(n int) (*server, error) {
	s, err := b.startLarder("--appendfsync", "everysec")
	if err != nil {
		return s, err
	}
	return s, b.fill(s, n, keyOf, valueBytes)
}

// startsAgain kills a server, and measures how soon it answers again.
func (b *bench) startsAgain(s *server) (time.Duration, error) {
	s.kill()
	begun := time.Now()
	if err := s.launch(); err != nil {
		return 0, err
	}
	question := appendCommand(nil, []byte("GET"), keyOf(1))
	err := s.await(b.ctx, string(question), fmt.Sprintf("$%d\r\n", valueBytes))
	return time.Since(begun), err
}

func (b *bench) afterRest(s *server, test string, n int) (sample, error) {
	if err := b.rest(s); err != nil {
		return sample{}, err
	}
	return b.redisBenchmarkOf(s, test, n)
}

func (b *bench) redisBenchmarkOf(s *server, test string, n int) (sample, error) {
	return b.runRedisBenchmark(s, load{test: test, pipeline: 16}, int(b.sizes.seconds.Seconds()*300_000), n)
}
