package main

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	balanceNodes   = 6
	balanceKeys    = 100_000 // of 1000 bytes; a much smaller cache is not worth balancing
	balanceClients = 20
	balanceRate    = 1500 // requests per second
	busyTags       = 30
	// balanceAfter is the cluster's auto-balance-after.
	balanceAfter = 5 * time.Second
	// restTime is how long the placement must stay the same for the cluster to count as at rest. The correction of a run begins
	// about 30 s after its end.
	restTime = 45 * time.Second

	maxCopiedRatio    = 1.25
	maxImbalanceRatio = 1.35
)

type balanceOptions struct{ steady time.Duration }

func (o *balanceOptions) register() {
	flag.DurationVar(&o.steady, "balance-steady", 10*time.Minute, "balance: how long to count moves under a steady load, once; 10s with -quick")
}

func (o balanceOptions) complete(quick bool) balanceOptions {
	if quick {
		o.steady = 10 * time.Second
	}
	return o
}

// balanceScenario is a change to which a cluster with auto-balance must react.
type balanceScenario struct {
	name, result string
	limit        float64
	nodes        int // at the start
	writeShare   float64
	// change starts the imbalance, and returns the keys that get the load from then on, or nil for all keys.
	change func(c *cluster, p placement) (busy []string, err error)
	// measure rates the final placement. copies is the number of replicas of slots that were made on the way.
	measure func(c *cluster, p placement, busy []string, copies int) float64
}

var balanceScenarios = []balanceScenario{
	{name: "from three nodes to six", result: "data copied, over the minimum", limit: maxCopiedRatio, nodes: voters, writeShare: 0.2,
		change: func(c *cluster, _ placement) (_ []string, err error) {
			for len(c.nodes) < balanceNodes && err == nil {
				_, err = c.addNode()
			}
			return nil, err
		},
		measure: func(_ *cluster, _ placement, _ []string, copies int) float64 {
			return float64(copies) / (voters * slotCount / 2)
		}},
	{name: "reads of 30 tags of one master", result: "busiest node over the average", limit: maxImbalanceRatio, nodes: balanceNodes, change: chooseBusyTags,
		measure: func(c *cluster, p placement, busy []string, _ int) float64 {
			return c.imbalance(busy, func(slot int) []string { return []string{p[slot].Leader} })
		}},
	{name: "writes to 30 tags of one master", result: "busiest node over the average", limit: maxImbalanceRatio, nodes: balanceNodes, writeShare: 1, change: chooseBusyTags,
		measure: func(c *cluster, p placement, busy []string, _ int) float64 {
			return c.imbalance(busy, func(slot int) []string { return p[slot].Replicas })
		}},
	{name: "one node with a fifth of the capacity", result: "fullest node over the average", limit: maxImbalanceRatio, nodes: balanceNodes, writeShare: 0.2,
		change: func(c *cluster, _ placement) ([]string, error) {
			return nil, c.nodes[1].probe("CONFIG SET maxdisk 200mb\r\n", "+OK")
		},
		measure: func(c *cluster, p placement, _ []string, _ int) (fullest float64) {
			const totalCapacity = 5*(balanceNodes-1) + 1 // in units of the small node's
			for _, s := range c.nodes {
				share := float64(p.slotsOn(s.addr())) / (voters * slotCount)
				if s != c.nodes[1] {
					share /= 5
				}
				fullest = max(fullest, share*totalCapacity)
			}
			return fullest
		}},
}

// chooseBusyTags returns keys in different slots of the first slot's shard.
func chooseBusyTags(_ *cluster, p placement) (busy []string, _ error) {
	taken := map[int]bool{}
	for i := 0; len(busy) < busyTags; i++ {
		key := "tenant:" + strconv.Itoa(i)
		if slot := slotOf([]byte(key)); p[slot] == p[0] && !taken[slot] {
			busy, taken[slot] = append(busy, key), true
		}
	}
	return busy, nil
}

// imbalance returns the load of the busiest node over the average, if each key loads the nodes of its slot equally.
func (c *cluster) imbalance(keys []string, nodesOf func(slot int) []string) float64 {
	loads, total, busiest := map[string]int{}, 0, 0
	for _, key := range keys {
		for _, node := range nodesOf(slotOf([]byte(key))) {
			loads[node]++
			total++
			busiest = max(busiest, loads[node])
		}
	}
	return float64(busiest*len(c.nodes)) / float64(total)
}

// balanceRound has the results of one run of a scenario.
type balanceRound struct {
	result, seconds, p99, restingP99 float64
	failed                           int
}

// balance measures how a cluster with auto-balance reacts to new nodes, busy tags and a small node. No operator intervenes.
func (b *bench) balance() error {
	for i, s := range balanceScenarios {
		var rounds []balanceRound
		failed := 0
		for round := range b.rounds {
			r, err := b.runBalanceScenario(s, round == 0 && i == 1)
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			rounds, failed = append(rounds, r), failed+r.failed
		}
		b.report.valueOfRounds(s.name+": "+s.result, "", column(rounds, func(r balanceRound) float64 { return r.result }), nil, s.limit)
		b.report.valueOfRounds(s.name+": time until rest", "s", column(rounds, func(r balanceRound) float64 { return r.seconds }), nil, 0)
		b.report.valueOfRounds(s.name+": p99 until then", "ms", column(rounds, func(r balanceRound) float64 { return r.p99 }), nil, 0)
		b.report.valueOfRounds(s.name+": p99 at rest", "ms", column(rounds, func(r balanceRound) float64 { return r.restingP99 }), nil, 0)
		b.report.wantZero(s.name+": failed requests", failed)
	}
	return nil
}

// runBalanceScenario runs one round. If staysSteady is set, it also counts the moves under the same load afterwards.
func (b *bench) runBalanceScenario(s balanceScenario, staysSteady bool) (r balanceRound, err error) {
	c, err := b.startBalanced(s.nodes, 1, "--cluster-enabled", "yes", "--shards", strconv.Itoa(s.nodes), "--maxdisk", "1000mb", "--maxmemory", "512mb",
		"--auto-balance", "yes", "--auto-balance-after", strconv.Itoa(int(balanceAfter.Seconds())))
	if err != nil {
		return r, err
	}
	defer c.destroy()
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: c.addrs(), PoolSize: balanceClients})
	defer client.Close()
	if err := b.fillCluster(client); err != nil {
		return r, err
	}
	w := &placementWatch{cluster: c}
	if _, err := w.awaitRest(2 * balanceAfter); err != nil {
		return r, err
	}
	w.copies = 0
	begun := time.Now()
	busy, err := s.change(c, w.current)
	if err != nil {
		return r, err
	}
	load := b.startBalanceLoad(client, busy, s.writeShare)
	defer load.stop()
	rested, err := w.awaitRest(restTime)
	if err != nil {
		return r, err
	}
	moving, failedBefore := latencies(load.events(), begun, rested)
	resting, failedAfter := latencies(load.events(), rested, time.Now())
	r = balanceRound{s.measure(c, w.current, busy, w.copies), rested.Sub(begun).Seconds(), percentile(moving, 99), percentile(resting, 99), failedBefore + failedAfter}
	if staysSteady {
		before := w.changes
		err = w.watch(b.balanceOptions.steady)
		b.report.wantZero(fmt.Sprintf("%s: moves in the next %v", s.name, b.balanceOptions.steady), w.changes-before)
	}
	return r, err
}

// fillCluster stores the keys of the balance scenarios.
func (b *bench) fillCluster(client *redis.ClusterClient) error {
	rng, value := rand.New(rand.NewPCG(1, 1)), make([]byte, 1000)
	for keys := range slices.Chunk(keysIn([]slotRange{{0, slotCount - 1}}, balanceKeys, keyOf), 500) {
		pipeline := client.Pipeline()
		for _, i := range keys {
			randomize(rng, value)
			pipeline.Set(b.ctx, string(keyOf(i)), string(value), 0)
		}
		if _, err := pipeline.Exec(b.ctx); err != nil {
			return err
		}
	}
	return nil
}

// startBalanceLoad sends GET and SET for the busy keys, or for all keys if there are none.
func (b *bench) startBalanceLoad(client *redis.ClusterClient, busy []string, writeShare float64) *closedLoop {
	value := make([]byte, 1000)
	randomize(rand.New(rand.NewPCG(2, 2)), value)
	send := func(int) error {
		key := string(keyOf(rand.IntN(balanceKeys)))
		if len(busy) > 0 {
			key = busy[rand.IntN(len(busy))]
		}
		if rand.Float64() < writeShare {
			return client.Set(b.ctx, key, fmt.Appendf(value[:990:990], "%010d", rand.Uint32()), 0).Err()
		}
		if err := client.Get(b.ctx, key).Err(); !errors.Is(err, redis.Nil) || len(busy) == 0 {
			return err
		}
		return nil
	}
	var clients []*loopClient
	for range balanceClients {
		clients = append(clients, &loopClient{period: time.Second * balanceClients / balanceRate, send: send})
	}
	return startLoop(b.ctx, clients)
}
