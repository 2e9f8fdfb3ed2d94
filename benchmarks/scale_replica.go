package main

import (
	"errors"
	"fmt"
	"slices"
)

// measureReplicas measures a new replica of each server, as the bulk benchmark does. The source and the replica have a cgroup each.
func (s *scaleSession) measureReplicas() (err error) {
	conditions := slices.DeleteFunc([]string{"idle", "clients"}, func(c string) bool { return !listHas(s.scaleOptions.runs, "replica-"+c) })
	if len(conditions) == 0 {
		return nil
	}
	set, sessions := s.scaleOptions.usualDataSet(), map[string]*bulkSession{}
	var cgroups [2]*controlGroup // of sources and of replicas
	for i := 0; i < len(cgroups) && s.diskOptions.cgroups; i++ {
		if cgroups[i], err = newMemoryCgroup(set.cgroupMB); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, cgroups[i].remove()) }()
	}
	for _, e := range s.engines {
		b := &bulkSession{bench: s.bench, keys: set.keys, valueSize: set.valueSize, memoryMB: set.memoryMB, rate: scaleReplicaRequestRate,
			key: scatteredKeyOf, template: s.filledDir(e.name), samples: map[bulkKey][]float64{}}
		sessions[e.name] = b
		if e.program == "" {
			continue
		}
		if b.cluster, err = s.startCluster(1, 1, "--appendfsync", "everysec", "--maxmemory", fmt.Sprint(set.memoryMB, "mb")); err != nil {
			return err
		}
		source := b.cluster.nodes[0]
		source.destroy() // each round starts it on a copy of the template
		source.args[0], source.cgroup, b.cluster.program = e.program, cgroups[0], e.program
		defer b.cluster.destroy()
	}
	for range s.diskOptions.rounds {
		for _, condition := range conditions {
			for _, e := range s.engines {
				if err := s.measureReplicaOf(e, sessions[e.name], condition, cgroups[1]); err != nil {
					return fmt.Errorf("a replica of %s, %s: %w", e.name, condition, err)
				}
			}
		}
	}
	s.summarizeReplicas(sessions, conditions)
	return nil
}

// measureReplicaOf runs one round for one server.
func (s *scaleSession) measureReplicaOf(e diskEngine, b *bulkSession, condition string, replicaCgroup *controlGroup) (err error) {
	defer func() { s.cgroup = nil }()
	if e.program != "" {
		s.cgroup = replicaCgroup
		return b.measureReplica(condition)
	}
	source := &diskServer{bench: s.bench, name: e.name, set: s.scaleOptions.usualDataSet()}
	defer func() { err = errors.Join(err, source.close()) }()
	if _, err := s.startFilled(source, e); err != nil {
		return err
	}
	s.cgroup, b.master, b.kvrocks = replicaCgroup, source.server, func() (*server, error) { return e.start(b.memoryMB) }
	return b.measureKvrocksReplica(condition)
}

func (s *scaleSession) summarizeReplicas(sessions map[string]*bulkSession, conditions []string) {
	samples := func(server, condition, metric string) []float64 {
		b := sessions[server]
		if b == nil {
			return nil
		}
		return slices.Concat(b.samples[bulkKey{"replica", condition, metric}], b.samples[bulkKey{"kvrocks", condition, metric}])
	}
	megabytes := float64(s.scaleOptions.keys) * float64(diskKeySize+s.scaleOptions.valueSize) / 1e6
	for _, condition := range conditions {
		for _, e := range s.engines {
			var rate, p99 target
			if e.name == "larder" && condition == "clients" && s.scaleOptions.valueSize >= diskValueSize {
				rate.AtLeast, p99.AtMost = minScaleReplicaRate, maxScaleReplicaP99
			}
			name := fmt.Sprintf("replica of %s, %s", e.name, condition)
			s.summarize(name+": MB of keys and values per second", column(samples(e.name, condition, "s"), func(seconds float64) float64 { return megabytes / seconds }), rate)
			s.summarize(name+": their p99, ms", samples(e.name, condition, "ms p99"), p99)
		}
	}
	s.summarize("replica, idle: speed over Kvrocks's", ratios(samples("kvrocks", "idle", "s"), samples("larder", "idle", "s")), target{AtLeast: minReplicaSpeed})
}
