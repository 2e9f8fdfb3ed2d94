package main

import (
	"fmt"
	"slices"
	"time"
)

// handOverMost is the longest time that a blocked client may wait for what is pushed, relative to redis-server's.
const handOverMost = 1.2

// handOver measures how long it takes from a LPUSH until the client that is blocked in BRPOP has the element.
func (b *bench) handOver(p pair) error {
	var p50, p99 [2][]float64
	for range b.rounds {
		for i, s := range p.both() {
			if err := b.rest(p.both()...); err != nil {
				return err
			}
			times, err := b.handOvers(s, int(b.sizes.seconds.Seconds()*250))
			if err != nil {
				return err
			}
			p50[i], p99[i] = append(p50[i], percentile(times, 50)), append(p99[i], percentile(times, 99))
		}
	}
	for _, part := range []struct {
		name    string
		figures [2][]float64
	}{{"median", p50}, {"p99", p99}} {
		b.report.ratioOfRounds("LPUSH to a blocked BRPOP until the worker has it, everysec: "+part.name, "ms",
			part.figures[0], part.figures[1], handOverMost, true)
	}
	return nil
}

func (b *bench) handOvers(s *server, n int) ([]time.Duration, error) {
	both, err := b.connect(s, 2)
	defer both.close()
	if err != nil {
		return nil, err
	}
	worker, producer := both.list[0], both.list[1]
	times := make([]time.Duration, n)
	for i := range times {
		if err := worker.send("BRPOP", "jobs", "0"); err != nil {
			return nil, err
		}
		time.Sleep(2 * time.Millisecond) // until it waits
		begun := time.Now()
		if err := producer.send("LPUSH", "jobs", "job"); err != nil {
			return nil, err
		}
		if err := skipReply(worker.in); err != nil {
			return nil, err
		}
		times[i] = time.Since(begun)
		if err := skipReply(producer.in); err != nil {
			return nil, err
		}
	}
	slices.Sort(times)
	return times, nil
}

// Limits of the cost of many idle workers.
const (
	idleProcessor = 0.25 // of a core
	idleBytes     = 4096 // for each
)

// idleWorkers measures what clients cost that ask for work every second, in vain.
func (b *bench) idleWorkers() error {
	n := b.sizes.workers
	p, err := b.everysecPair("--maxclients", fmt.Sprint(n+100))
	if err != nil {
		return err
	}
	defer p.end()
	var share, bytes [2]float64
	for i, s := range p.both() {
		if share[i], bytes[i], err = b.idleAt(s, n); err != nil {
			return err
		}
	}
	who := fmt.Sprintf("%s clients in BRPOP with a time-out of 1 s: ", number(float64(n)))
	b.report.figure(who+"processor", "cores", share[0], share[1], idleProcessor)
	b.report.figure(who+"resident bytes for each", "bytes", bytes[0], bytes[1], idleBytes)
	return nil
}

func (b *bench) idleAt(s *server, n int) (share, bytes float64, err error) {
	before, err := s.resident()
	if err != nil {
		return 0, 0, err
	}
	workers, err := b.connect(s, n)
	defer workers.close()
	if err != nil {
		return 0, 0, err
	}
	const settling, measured = 3 * time.Second, 5 * time.Second
	ends := time.Now().Add(settling + measured)
	done := make(chan error, 1)
	go func() {
		done <- workers.all(func(i int, c *talker) error {
			time.Sleep(time.Duration(i) * time.Second / time.Duration(n)) // not all of them at once
			for time.Now().Before(ends) {
				if err := c.ask("BRPOP", "jobs", "1"); err != nil {
					return err
				}
			}
			return nil
		})
	}()
	time.Sleep(settling)
	used, err := s.processorTime()
	if err == nil {
		begun := time.Now()
		time.Sleep(measured - 500*time.Millisecond)
		var later time.Duration
		later, err = s.processorTime()
		share = (later - used).Seconds() / time.Since(begun).Seconds()
	}
	after, sizeErr := s.resident()
	if ended := <-done; err == nil {
		err = ended
	}
	if err == nil {
		err = sizeErr
	}
	return share, float64(after-before) / float64(n), err
}
