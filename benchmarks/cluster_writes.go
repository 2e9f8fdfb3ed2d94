package main

import (
	"fmt"
	"slices"
	"strconv"
	"time"
)

// voters is the number of nodes in a benchmark cluster.
const voters = 3

// replicatedLoad is a run of unpipelined SETs by redis-benchmark.
type replicatedLoad struct {
	name     string
	clients  int
	rate     float64 // the expected requests per second, which determines the number of requests
	minRatio float64
}

var replicatedLoads = []replicatedLoad{{"one client", 1, 2500, 0.75}, {"50 clients", clients, 40_000, 0.9}}

// replicatedWrites compares SET on three voters with SET on a Redis that has two asynchronous replicas. All six servers have
// appendfsync always. Redis replies after its own sync, and Larder after the syncs of a quorum.
func (b *bench) replicatedWrites() error {
	c, err := b.startCluster(voters, voters)
	if err != nil {
		return err
	}
	defer c.destroy()
	redis, err := b.startReplicatedRedis(voters - 1)
	for _, s := range redis {
		defer s.destroy()
	}
	if err != nil {
		return err
	}
	primaries := []func() (*server, error){c.leader, func() (*server, error) { return redis[0], nil }}
	servers := slices.Concat(c.nodes, redis)
	if b.writesBaseline != "" {
		baseline, err := formCluster(&cluster{b: b, program: b.writesBaseline}, voters, voters)
		if err != nil {
			return err
		}
		defer baseline.destroy()
		primaries, servers = append(primaries, baseline.leader), append(servers, baseline.nodes...)
	}
	for _, l := range replicatedLoads {
		var samples [3][]sample           // Larder's, Redis's and the baseline's
		for round := range b.rounds + 1 { // the first round is a warm-up
			for turn := range primaries {
				side := (round + turn) % len(primaries)
				one, err := b.runReplicatedLoad(l, primaries[side], servers)
				if err != nil {
					return fmt.Errorf("%w; %s", err, c.logs())
				}
				if round > 0 {
					samples[side] = append(samples[side], one)
				}
			}
		}
		b.reportReplicatedLoad("SET on three nodes, "+l.name, samples[0], samples[1], l.minRatio)
		if b.writesBaseline != "" {
			b.reportReplicatedLoad("the baseline's SET on three nodes, "+l.name, samples[2], samples[1], 0)
			b.report.atLeastOfRounds("rate over the baseline's, "+l.name, ratios(column(samples[0], sample.perSecond), column(samples[2], sample.perSecond)), 0)
		}
	}
	return nil
}

func (b *bench) reportReplicatedLoad(name string, ours, theirs []sample, minRatio float64) {
	b.report.ratioOfRounds(name, "/s", column(ours, sample.perSecond), column(theirs, sample.perSecond), minRatio, false)
	b.report.valueOfRounds("p50 of "+name, "ms", column(ours, sample.p50Millis), column(theirs, sample.p50Millis), 0)
	b.report.valueOfRounds("p99 of "+name, "ms", column(ours, sample.p99Millis), column(theirs, sample.p99Millis), 0)
}

// runReplicatedLoad waits until all servers are idle, and then runs the load on the server that primary returns.
func (b *bench) runReplicatedLoad(l replicatedLoad, primary func() (*server, error), all []*server) (sample, error) {
	if err := b.awaitAllIdle(all...); err != nil {
		return sample{}, err
	}
	s, err := primary()
	if err != nil {
		return sample{}, err
	}
	return b.redisBenchmarkWith(s, "-t", "set", "-c", strconv.Itoa(l.clients), "-n", strconv.Itoa(int(l.rate*b.sizes.mix.Seconds())),
		"-r", strconv.Itoa(b.sizes.keys), "-d", strconv.Itoa(valueBytes))
}

// startReplicatedRedis starts a primary and its replicas, and waits until they are online. The primary is the first of the servers,
// which the caller must destroy even after an error.
func (b *bench) startReplicatedRedis(replicas int) (servers []*server, err error) {
	for range 1 + replicas {
		directives := []string{"--appendfsync", "always", "--repl-diskless-sync-delay", "0"}
		if len(servers) > 0 {
			directives = append(directives, "--replicaof", "127.0.0.1 "+strconv.Itoa(servers[0].port))
		}
		s, err := b.startRedis(directives...)
		if servers = append(servers, s); err != nil {
			return servers, err
		}
	}
	err = b.poll(clusterTimeout, 20*time.Millisecond, func() (bool, error) {
		return servers[0].probe(fmt.Sprintf("WAIT %d 100\r\n", replicas), fmt.Sprintf(":%d", replicas)) == nil, nil
	})
	if err != nil {
		return servers, fmt.Errorf("the replicas of redis-server do not connect: %w", err)
	}
	return servers, nil
}
