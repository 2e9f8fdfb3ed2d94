package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The default ports of a node, relative to its client port. With cluster-expect, nodes on one host cannot set their cluster ports.
const adminPortOffset, clusterPortOffset = 1000, 10000

const costKeys = 30_000

// startShardedCluster starts the nodes of an empty Larder cluster together, so that no replica has to move. It returns the leader
// and the keys of each shard.
func (b *bench) startShardedCluster(c *cluster, shape clusterShape) ([]clientGroup, error) {
	ports, err := nonEphemeralPorts(shape.nodes, adminPortOffset, clusterPortOffset)
	if err != nil {
		return nil, err
	}
	c.directives = []string{"--appendfsync", "always", "--cluster-secret", "benchmarks", "--maxmemory", "512mb",
		"--cluster-enabled", "yes", "--shards", strconv.Itoa(shape.shards)}
	if shape.nodes > 1 {
		var seeds []string
		for _, port := range ports {
			seeds = append(seeds, "127.0.0.1:"+strconv.Itoa(port))
		}
		c.directives = append(c.directives, "--cluster-expect", strconv.Itoa(shape.nodes), "--cluster-join", strings.Join(seeds, ","))
	}
	for _, port := range ports {
		if _, err := c.launchNode(port, strings.Fields(b.costOptions.directives)...); err != nil {
			return nil, err
		}
	}
	for _, s := range c.nodes {
		if err := s.await(b.ctx, "PING\r\n", "+PONG"); err != nil {
			return nil, err
		}
	}
	if err := c.awaitVoters(shape.copies()); err != nil {
		return nil, err
	}
	if err := c.awaitBalance(); err != nil {
		return nil, err
	}
	return c.directGroups()
}

// startValkeyCluster is like startShardedCluster for a Valkey Cluster, which has a process for each copy of a shard.
func (b *bench) startValkeyCluster(c *cluster, shape clusterShape) (shards []clientGroup, err error) {
	ports, err := nonEphemeralPorts(shape.shards * shape.copies())
	if err != nil {
		return nil, err
	}
	for _, clusterPort := range ports {
		s, err := b.start("valkey", []string{c.program, "--appendonly", "yes", "--appendfsync", "always", "--save", "",
			"--repl-diskless-sync-delay", "0", "--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(clusterPort)})
		if s != nil {
			c.nodes = append(c.nodes, s)
		}
		if err != nil {
			return nil, err
		}
	}
	primaries := c.nodes[:shape.shards]
	for i, s := range primaries {
		slots := slotRange{slotCount * i / shape.shards, slotCount*(i+1)/shape.shards - 1}
		shards = append(shards, clientGroup{s, keysIn([]slotRange{slots}, costKeys/shape.shards, keyOf)})
		if _, err := b.call(s, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(slots.From), strconv.Itoa(slots.To)); err != nil {
			return nil, err
		}
	}
	for i, s := range c.nodes {
		for j, other := range c.nodes[:i] { // gossip would take many seconds
			if _, err := b.call(s, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(other.port), strconv.Itoa(ports[j])); err != nil {
				return nil, err
			}
		}
	}
	for i, replica := range c.nodes[shape.shards:] {
		id, err := b.call(primaries[i%shape.shards], "CLUSTER", "MYID")
		if err != nil {
			return nil, err
		}
		if err := replica.await(b.ctx, fmt.Sprintf("CLUSTER REPLICATE %s\r\n", id), "+OK"); err != nil { // fails until the handshake ends
			return nil, err
		}
	}
	return shards, b.poll(clusterTimeout, 100*time.Millisecond, func() (bool, error) {
		for _, s := range primaries {
			state, errState := b.call(s, "CLUSTER", "INFO")
			replication, err := b.call(s, "INFO", "replication")
			isOnline := strings.Count(fmt.Sprint(replication), "state=online") == shape.copies()-1
			if !isOnline || !strings.Contains(fmt.Sprint(state), "cluster_state:ok") {
				return false, errors.Join(errState, err)
			}
		}
		return true, nil
	})
}

// clientGroup describes the clients of one node, and the keys that they use.
type clientGroup struct {
	node *server
	keys []int
}

// directGroups returns clients that send each key to its shard's leader, as cluster clients do.
func (c *cluster) directGroups() (groups []clientGroup, err error) {
	status, err := c.status()
	for _, sh := range status.Shards {
		leader, err := c.leaderOf(sh.ID)
		if err != nil {
			return nil, err
		}
		groups = append(groups, clientGroup{leader, keysIn(sh.Slots, costKeys/len(status.Shards), keyOf)})
	}
	return groups, err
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
