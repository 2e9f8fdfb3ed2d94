package main

import (
	"fmt"
	"slices"
	"time"
)

// maxWakeupRatio is the target latency of waking a blocked client, relative to redis-server.
const maxWakeupRatio = 1.2

// compareWakeup measures the time from an LPUSH until a client blocked in BRPOP receives the element.
func (b *bench) compareWakeup(p pair) error {
	var p50, p99 [2][]float64
	for range b.rounds {
		for i, s := range p.both() {
			if err := b.awaitAllIdle(p.both()...); err != nil {
				return err
			}
			times, err := b.wakeupLatencies(s, int(b.sizes.seconds.Seconds()*250))
			if err != nil {
				return err
			}
			p50[i], p99[i] = append(p50[i], percentile(times, 50)), append(p99[i], percentile(times, 99))
		}
	}
	for _, part := range []struct {
		name    string
		samples [2][]float64
	}{{"median", p50}, {"p99", p99}} {
		b.report.ratioOfRounds("LPUSH to a blocked BRPOP until the worker has it, everysec: "+part.name, "ms",
			part.samples[0], part.samples[1], maxWakeupRatio, true)
	}
	return nil
}

func (b *bench) wakeupLatencies(s *server, n int) ([]time.Duration, error) {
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
		time.Sleep(2 * time.Millisecond) // let the worker block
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

// Targets for the cost of idle workers.
const (
	maxIdleCores = 0.25 // for all workers
	maxIdleBytes = 4096 // per worker
)

// idleWorkers measures the CPU and memory cost of clients whose BRPOP times out every second.
func (b *bench) idleWorkers() error {
	n := b.sizes.workers
	p, err := b.startPair("--maxclients", fmt.Sprint(n+100))
	if err != nil {
		return err
	}
	defer p.destroy()
	var share, bytes [2]float64
	for i, s := range p.both() {
		if share[i], bytes[i], err = b.measureIdleWorkers(s, n); err != nil {
			return err
		}
	}
	prefix := fmt.Sprintf("%s clients in BRPOP with a timeout of 1 s: ", number(float64(n)))
	b.report.value(prefix+"CPU", "cores", share[0], share[1], maxIdleCores)
	b.report.value(prefix+"resident bytes per client", "bytes", bytes[0], bytes[1], maxIdleBytes)
	return nil
}

func (b *bench) measureIdleWorkers(s *server, n int) (share, bytes float64, err error) {
	before, err := s.resident()
	if err != nil {
		return 0, 0, err
	}
	workers, err := b.connect(s, n)
	defer workers.close()
	if err != nil {
		return 0, 0, err
	}
	const rampUp, measured = 3 * time.Second, 5 * time.Second
	ends := time.Now().Add(rampUp + measured)
	done := make(chan error, 1)
	go func() {
		done <- workers.all(func(i int, c *respConn) error {
			time.Sleep(time.Duration(i) * time.Second / time.Duration(n)) // stagger the workers
			for time.Now().Before(ends) {
				if err := c.do("BRPOP", "jobs", "1"); err != nil {
					return err
				}
			}
			return nil
		})
	}()
	time.Sleep(rampUp)
	used, err := s.cpuTime()
	if err == nil {
		begun := time.Now()
		time.Sleep(measured - 500*time.Millisecond)
		var later time.Duration
		later, err = s.cpuTime()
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
