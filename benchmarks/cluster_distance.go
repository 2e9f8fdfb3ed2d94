package main

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"
)

// roundTrips are the simulated round-trip times: within a data center, and between two data centers.
var roundTrips = []time.Duration{500 * time.Microsecond, 5 * time.Millisecond}

// relayThreads is a GOMAXPROCS high enough that relays sleeping in system calls do not delay other goroutines.
const relayThreads = 64

// distance measures replicated writes with network latency: SET on three Larder nodes, and SET with WAIT 1 on a redis-server with one
// replica. Relays delay the messages between the processes.
func (b *bench) distance() error {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(relayThreads)) // a thread that sleeps in a system call keeps its P for a while
	for _, roundTrip := range roundTrips {
		if err := b.measureWithRoundTrip(roundTrip); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) measureWithRoundTrip(roundTrip time.Duration) error {
	c, err := b.startDelayedCluster(roundTrip/2, voters, voters)
	if err != nil {
		return err
	}
	defer c.destroy()
	redis, err := b.startRedis("--appendfsync", "always", "--repl-diskless-sync-delay", "0")
	if err != nil {
		return err
	}
	defer redis.destroy()
	between, err := startRelay(b.ctx, redis.port, roundTrip/2)
	if err != nil {
		return err
	}
	defer between.close()
	replica, err := b.startRedis("--appendfsync", "always", "--replicaof", "127.0.0.1 "+strconv.Itoa(between.port()))
	if err != nil {
		return err
	}
	defer replica.destroy()
	if err := b.poll(clusterTimeout, 20*time.Millisecond, func() (bool, error) {
		return redis.probe("WAIT 1 100\r\n", ":1") == nil, nil
	}); err != nil {
		return fmt.Errorf("the replica of redis-server does not connect: %w", err)
	}
	for _, n := range []int{1, clients} {
		var ours, theirs []confirmedSample
		for round := range b.rounds {
			for turn := range 2 {
				if err := b.awaitAllIdle(append([]*server{redis, replica}, c.nodes...)...); err != nil {
					return err
				}
				if (round+turn)%2 == 0 {
					one, err := b.confirmedByCluster(c, n)
					if err != nil {
						return err
					}
					ours = append(ours, one)
					continue
				}
				one, err := b.confirmedSets(n, redis, []*server{replica}, "\r\nWAIT 1 0\r\n", 2)
				if err != nil {
					return err
				}
				theirs = append(theirs, one)
			}
		}
		name := fmt.Sprintf("SET confirmed over a round trip of %v, %d at a time", roundTrip, n)
		for _, f := range []struct {
			name, unit string
			of         func(confirmedSample) float64
		}{
			{name, "/s", func(s confirmedSample) float64 { return s.rate }},
			{"p50 of " + name, "ms", func(s confirmedSample) float64 { return s.p50 }},
			{"p99 of " + name, "ms", func(s confirmedSample) float64 { return s.p99 }},
			{"leader CPU time of " + name, "µs", func(s confirmedSample) float64 { return s.leader }},
			{"follower CPU time of " + name, "µs", func(s confirmedSample) float64 { return s.follower }},
		} {
			b.report.ratio(f.name, f.unit, medianConfirmed(ours, f.of), medianConfirmed(theirs, f.of), 0, false)
		}
	}
	return nil
}

// confirmedSample is the result of one run of replicated writes.
type confirmedSample struct {
	rate, p50, p99   float64 // per second, milliseconds
	leader, follower float64 // microseconds of CPU time per write; the mean over the followers
}

func medianConfirmed(samples []confirmedSample, of func(confirmedSample) float64) float64 {
	values := make([]float64, len(samples))
	for i, s := range samples {
		values[i] = of(s)
	}
	return median(values)
}

func (b *bench) confirmedByCluster(c *cluster, n int) (confirmedSample, error) {
	leader, err := c.leader()
	if err != nil {
		return confirmedSample{}, err
	}
	followers := slices.DeleteFunc(slices.Clone(c.nodes), func(s *server) bool { return s == leader })
	one, err := b.confirmedSets(n, leader, followers, "\r\n", 1)
	if err != nil {
		err = fmt.Errorf("%w; %s", err, c.logs())
	}
	return one, err
}

// confirmedSets runs n clients that send unpipelined SETs. suffix is appended to each command after the value.
func (b *bench) confirmedSets(n int, leader *server, followers []*server, suffix string, replies int) (confirmedSample, error) {
	leaderBefore, err := leader.cpuTime()
	if err != nil {
		return confirmedSample{}, err
	}
	followersBefore, err := totalCPUTime(followers)
	if err != nil {
		return confirmedSample{}, err
	}
	times, errs := make([][]time.Duration, n), make([]error, n)
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() { times[i], errs[i] = b.setUntil(time.Now().Add(b.sizes.seconds), leader, suffix, replies) })
	}
	group.Wait()
	for _, err := range errs {
		if err != nil {
			return confirmedSample{}, fmt.Errorf("%s: %w", leader.name, err)
		}
	}
	leaderAfter, err := leader.cpuTime()
	if err != nil {
		return confirmedSample{}, err
	}
	followersAfter, err := totalCPUTime(followers)
	if err != nil {
		return confirmedSample{}, err
	}
	all := slices.Concat(times...)
	slices.Sort(all)
	writes := float64(len(all))
	return confirmedSample{
		rate: writes / b.sizes.seconds.Seconds(), p50: percentile(all, 50), p99: percentile(all, 99),
		leader:   float64((leaderAfter - leaderBefore).Microseconds()) / writes,
		follower: float64((followersAfter - followersBefore).Microseconds()) / writes / float64(len(followers)),
	}, nil
}

// setUntil sends SETs until end, and returns their latencies.
func (b *bench) setUntil(end time.Time, s *server, suffix string, replies int) (times []time.Duration, err error) {
	caller := failoverConn{ctx: b.ctx, addrs: []string{s.addr()}}
	defer caller.close()
	rng := rand.New(rand.NewPCG(rand.Uint64(), 0))
	var command []byte
	for began := time.Now(); began.Before(end); {
		command = fmt.Appendf(command[:0], "SET key:%012d %064d%s", rng.IntN(b.sizes.keys), rng.Uint64(), suffix)
		if _, err := caller.do(command, replies); err != nil {
			return nil, err
		}
		now := time.Now()
		times = append(times, now.Sub(began))
		began = now
	}
	return times, nil
}
