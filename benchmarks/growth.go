package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	growthClients = 48 // divisible by the numbers of nodes
	growthKeys    = 30_000

	maxGrowthPauseMillis = 500
	minPlainRate         = 0.6 // over that of cluster clients
	maxBusiestNodeCPU    = 0.7 // with two shards on six nodes, over one shard on three
)

// growth measures several shards with clients that know nothing of them.
func (b *bench) growth() error {
	for _, part := range []func() error{b.growthPauses, b.plainClientRates, b.busiestNodeCPU} {
		if err := part(); err != nil {
			return err
		}
	}
	return nil
}

// changePlacement runs move-database or spread-database for database 0, and waits for the end.
func (c *cluster) changePlacement(command string, flags ...string) error {
	_, err := c.command(append([]string{command, "0", "--addr", "ADDR", "--force", "--watch"}, flags...))
	return err
}

// growthPauses moves, spreads and gathers a database, and measures the pauses of plain clients on all nodes.
func (b *bench) growthPauses() error {
	c, err := b.startCluster(voters, voters)
	if err != nil {
		return err
	}
	defer c.destroy()
	if err := b.fill(c.nodes[0], b.sizes.keys, keyOf, valueBytes); err != nil {
		return err
	}
	var watchers []*keyWatcher
	var clients []*loopClient
	for i := range watchedMoving {
		client := redis.NewClient(&redis.Options{Addr: c.nodes[i%len(c.nodes)].addr(), MaxRetries: -1})
		defer client.Close()
		w := &keyWatcher{ctx: b.ctx, client: client, key: string(watchedKey(i)), acked: -1, sent: -1}
		watchers, clients = append(watchers, w), append(clients, &loopClient{period: watchPeriod, pacing: skipping, send: w.send})
	}
	load, begun := startLoop(b.ctx, clients), time.Now()
	defer load.stop()
	changes := []struct {
		name, command string
		flags         []string
		pauses        []float64
	}{
		{name: "moves to a new shard", command: "move-database", flags: []string{"--to", "new"}},
		{name: "is spread over three shards", command: "spread-database", flags: []string{"--shards", "3"}},
		{name: "returns to one shard", command: "move-database", flags: []string{"--to", "1"}},
	}
	for range b.rounds {
		for i := range changes {
			x, from := &changes[i], time.Now()
			if err := c.changePlacement(x.command, x.flags...); err != nil {
				return err
			}
			var pause time.Duration
			for _, p := range clients {
				pause = max(pause, longestPause(p.events(), from, time.Now()))
			}
			x.pauses = append(x.pauses, pause.Seconds()*1000)
		}
	}
	load.stop()
	for _, x := range changes {
		work := fmt.Sprintf("longest pause of a plain client while a database of %s keys %s", number(float64(b.sizes.keys)), x.name)
		b.report.valueOfRounds(work, "ms", x.pauses, nil, maxGrowthPauseMillis)
	}
	b.reportWatchers(watchers, load, begun, time.Now())
	return b.readAll(c.nodes[0], b.sizes.keys, keyOf, valueBytes)
}

// clientGroup describes the clients of one node, and the keys that they use.
type clientGroup struct {
	node *server
	keys []int
}

// plainGroups returns clients on every node that use all keys.
func (c *cluster) plainGroups() (groups []clientGroup) {
	for _, s := range c.nodes {
		groups = append(groups, clientGroup{s, keysIn([]slotRange{{0, slotCount - 1}}, growthKeys, keyOf)})
	}
	return groups
}

// directGroups returns clients that send each key to its shard's leader, as cluster clients do.
func (c *cluster) directGroups() (groups []clientGroup, err error) {
	status, err := c.status()
	for _, sh := range status.Shards {
		leader, err := c.leaderOf(sh.ID)
		if err != nil {
			return nil, err
		}
		groups = append(groups, clientGroup{leader, keysIn(sh.Slots, growthKeys/len(status.Shards), keyOf)})
	}
	return groups, err
}

// runGroups sends SET or GET from growthClients connections without pipelining, and returns the number of replies. The requests
// arrive at random times with the given total rate per second. With a rate of 0, each follows the previous reply at once.
func (b *bench) runGroups(groups []clientGroup, command string, rate float64) (replies float64, err error) {
	var conns []*respConn
	for _, g := range groups {
		group, err := b.connect(g.node, growthClients/len(groups))
		defer group.close()
		if err != nil {
			return 0, err
		}
		conns = append(conns, group.list...)
	}
	value := string(make([]byte, valueBytes))
	o, err := loopPlan{clients: len(conns), rate: rate, pacing: poisson, duration: b.sizes.seconds, step: func(client, _ int) error {
		keys := groups[client*len(groups)/len(conns)].keys
		args := []string{command, string(keyOf(keys[rand.IntN(len(keys))]))}
		if command == "SET" {
			args = append(args, value)
		}
		return conns[client].do(args...)
	}}.run(b.ctx)
	return float64(o.requests), err
}

// startBalanced starts a cluster, and spreads database 0 if spreadOver is more than one shard.
func (b *bench) startBalanced(nodes, spreadOver int, directives ...string) (*cluster, error) {
	c, err := b.startCluster(nodes, voters, directives...)
	if err != nil {
		return nil, err
	}
	if spreadOver > 1 {
		err = c.changePlacement("spread-database", "--shards", strconv.Itoa(spreadOver))
	}
	if err == nil {
		err = c.awaitBalance()
	}
	if err != nil {
		c.destroy()
		return nil, err
	}
	return c, nil
}

// awaitBalance waits until no replica moves, and no node leads two shards.
func (c *cluster) awaitBalance() error {
	return c.b.poll(clusterTimeout, 200*time.Millisecond, func() (bool, error) {
		if _, err := c.command([]string{"wait", "--addr", "ADDR", "--settled", "--timeout", clusterTimeout.String()}); err != nil {
			return false, err
		}
		status, err := c.status()
		leaders := map[string]bool{"": true}
		for _, sh := range status.Shards {
			leaders[sh.Leader] = true
		}
		return len(leaders) == len(status.Shards)+1, err
	})
}

// plainClientRates compares plain clients with cluster clients, on three shards and three nodes.
func (b *bench) plainClientRates() error {
	plain, err := b.startBalanced(voters, 3)
	if err != nil {
		return err
	}
	defer plain.destroy()
	sharded, err := b.startBalanced(voters, 1, "--shards", "3", "--cluster-enabled", "yes")
	if err != nil {
		return err
	}
	defer sharded.destroy()
	for _, command := range []string{"SET", "GET"} {
		var ratios, rates []float64
		for range b.rounds {
			groups, err := sharded.directGroups()
			if err != nil {
				return err
			}
			direct, directErr := b.runGroups(groups, command, 0)
			forwarded, err := b.runGroups(plain.plainGroups(), command, 0)
			if err = errors.Join(err, directErr); err != nil {
				return err
			}
			ratios, rates = append(ratios, forwarded/direct), append(rates, forwarded/b.sizes.seconds.Seconds())
		}
		b.report.atLeastOfRounds(command+" on three shards: plain clients over cluster clients", ratios, minPlainRate)
		b.report.note("Plain clients sent %s %s per second.", medianAndRange(rates), command)
	}
	return nil
}

// busiestNodeCPU compares the CPU time per SET of the busiest node, with plain clients on all nodes. The cost of a write
// depends on the size of its batch, and so on the rate. Both clusters therefore get the same rates, and then as many
// requests as they can answer.
func (b *bench) busiestNodeCPU() error {
	small, err := b.startBalanced(voters, 1)
	if err != nil {
		return err
	}
	defer small.destroy()
	large, err := b.startBalanced(2*voters, 2)
	if err != nil {
		return err
	}
	defer large.destroy()
	for _, rate := range []float64{2000, 5000, 0} {
		var ratios []float64
		for range b.rounds {
			before, smallErr := small.busiestCPUPerSet(rate)
			after, err := large.busiestCPUPerSet(rate)
			if err = errors.Join(err, smallErr); err != nil {
				return err
			}
			ratios = append(ratios, after/before)
		}
		load := "unthrottled"
		if rate > 0 {
			load = number(rate) + " per second"
		}
		b.report.valueOfRounds("CPU time of the busiest node per SET, "+load+": two shards on six nodes over one on three", "", ratios, nil, maxBusiestNodeCPU)
	}
	return nil
}

func (c *cluster) busiestCPUPerSet(rate float64) (seconds float64, err error) {
	used := make([]time.Duration, len(c.nodes))
	sample := func() {
		for i, s := range c.nodes {
			total, sampleErr := s.cpuTime()
			used[i], err = total-used[i], errors.Join(err, sampleErr)
		}
	}
	sample()
	sets, runErr := c.b.runGroups(c.plainGroups(), "SET", rate)
	sample()
	return slices.Max(used).Seconds() / sets, errors.Join(err, runErr)
}
