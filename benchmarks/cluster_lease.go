package main

import (
	"fmt"
	"strconv"
)

// minLeaseReadRatio is the lowest acceptable throughput of lease reads, relative to reads on a single node.
const minLeaseReadRatio = 0.9

// leaseReads measures the cost of linearizable reads in a cluster, with and without leases.
func (b *bench) leaseReads() error {
	if err := b.compareClusterReads("no", 0); err != nil {
		return err
	}
	return b.compareClusterReads("yes", minLeaseReadRatio)
}

// compareClusterReads compares one client's GET on the leader of three voters with that on a single node.
func (b *bench) compareClusterReads(leaseReads string, minRatio float64) error {
	c, err := b.startCluster(voters, voters, "--lease-reads", leaseReads)
	if err != nil {
		return err
	}
	defer c.destroy()
	single, err := b.startLarder("--appendfsync", "always")
	if err != nil {
		return err
	}
	defer single.destroy()
	leader, err := c.leader()
	if err != nil {
		return err
	}
	for _, s := range []*server{leader, single} {
		if err := b.fill(s, b.sizes.keys, keyOf, valueBytes); err != nil {
			return err
		}
	}
	requests := int(b.sizes.seconds.Seconds() * 10_000)
	var samples [2][]sample // of the cluster and of the single node
	for round := range b.rounds {
		for turn := range 2 {
			if err := b.awaitAllIdle(append([]*server{single}, c.nodes...)...); err != nil {
				return err
			}
			if leader, err = c.leader(); err != nil {
				return err
			}
			i := (round + turn) % 2
			one, err := b.redisBenchmarkWith([]*server{leader, single}[i],
				"-c", "1", "-t", "get", "-n", strconv.Itoa(requests), "-r", strconv.Itoa(b.sizes.keys))
			if err != nil {
				return fmt.Errorf("%w; %s", err, c.logs())
			}
			samples[i] = append(samples[i], one)
		}
	}
	replicated, alone := medianOf(samples[0], sample.perSecond), medianOf(samples[1], sample.perSecond)
	work := "three voters with lease-reads " + leaseReads + ": GET, one client"
	b.report.value(work, "/s", replicated, 0, 0)
	b.report.atLeast(work+", over a single node's", "", replicated/alone, minRatio)
	return nil
}
