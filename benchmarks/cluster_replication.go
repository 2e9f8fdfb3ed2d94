package main

import "fmt"

// voters is the number of nodes in a benchmark cluster.
const voters = 3

var replicationLoads = []load{
	{"set", 1, "always", 0.8}, {"set", 16, "always", 1},
	{"get", 1, "always", 0.7}, {"get", 16, "always", 0.8},
}

// replication compares the leader of three voters with a single redis-server.
func (b *bench) replication() error {
	c, err := b.startCluster(voters, voters)
	if err != nil {
		return err
	}
	defer c.destroy()
	redis, err := b.startRedis("--appendfsync", "always")
	if err != nil {
		return err
	}
	defer redis.destroy()
	leader, err := c.leader()
	if err != nil {
		return err
	}
	for _, s := range []*server{leader, redis} {
		if err := b.fill(s, b.sizes.keys, keyOf, valueBytes); err != nil {
			return err
		}
	}
	all := append([]*server{redis}, c.nodes...)
	requests := int(b.sizes.seconds.Seconds() * 20_000) // for pipeline 1; scaled up for deeper pipelines
	ours, theirs := make([][]sample, len(replicationLoads)), make([][]sample, len(replicationLoads))
	for round := range b.rounds {
		for i, l := range replicationLoads {
			for turn := range 2 {
				if err := b.awaitAllIdle(all...); err != nil {
					return err
				}
				s, into := redis, theirs
				if (round+turn)%2 == 0 {
					// Find the current leader, since a node that forwards would give different results.
					if s, err = c.leader(); err != nil {
						return err
					}
					into = ours
				}
				one, err := b.runRedisBenchmark(s, l, requests*min(l.pipeline, 6), b.sizes.keys)
				if err != nil {
					return fmt.Errorf("%w; %s", err, c.logs())
				}
				into[i] = append(into[i], one)
			}
		}
	}
	for i, l := range replicationLoads {
		b.report.ratio(replicatedName(l), "/s", medianOf(ours[i], sample.perSecond), medianOf(theirs[i], sample.perSecond), l.minRatio, false)
	}
	for i, l := range replicationLoads {
		b.report.value("p50 of "+replicatedName(l), "ms", medianOf(ours[i], sample.p50Millis), medianOf(theirs[i], sample.p50Millis), 0)
		b.report.value("p99 of "+replicatedName(l), "ms", medianOf(ours[i], sample.p99Millis), medianOf(theirs[i], sample.p99Millis), 0)
	}
	return nil
}

func replicatedName(l load) string {
	if l.test == "get" {
		return fmt.Sprintf("three voters: linearizable GET, pipeline %d", l.pipeline)
	}
	return fmt.Sprintf("three voters: SET, pipeline %d, %s", l.pipeline, l.policy)
}
