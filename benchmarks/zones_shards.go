package main

import "strconv"

// furtherShards is the number of shards by which the two clusters of the idle-shards benchmark differ.
const furtherShards = 32

// idleShards measures the CPU use and the traffic that a shard without clients adds to each of its nodes.
func (b *bench) idleShards() error {
	r := &zonesRun{bench: b}
	defer r.network.close()
	if err := r.network.start(); err != nil {
		return err
	}
	if err := r.network.setRoundTrip(zoneRoundTrip); err != nil {
		return err
	}
	var cpu, traffic []float64
	for range b.rounds {
		one, err := r.measureIdleCluster(1)
		if err != nil {
			return err
		}
		many, err := r.measureIdleCluster(1 + furtherShards)
		if err != nil {
			return err
		}
		cpu = append(cpu, (many[zoneCPU]-one[zoneCPU])/furtherShards/1e6*100)
		traffic = append(traffic, (many[zoneBytes]-one[zoneBytes])/furtherShards/1e3)
	}
	b.report.valueOfRounds("CPU use of each further idle shard, per node", "% of a core", cpu, nil, 0)
	b.report.valueOfRounds("traffic of each further idle shard, per node", "kB/s", traffic, nil, 0)
	return nil
}

// measureIdleCluster returns the costs per node and second of a new cluster.
func (r *zonesRun) measureIdleCluster(shards int) (zoneSample, error) {
	d := &zoneDeployment{zonesRun: r, name: zoneDefault}
	defer d.destroy()
	if err := d.launch("--cluster-enabled", "yes", "--shards", strconv.Itoa(shards)); err != nil {
		return nil, err
	}
	if err := d.nodes[0].zone.within(func() error { return d.cluster().awaitVoters(zoneCount) }); err != nil {
		return nil, err
	}
	return d.measureIdle(zoneLoad{})
}
