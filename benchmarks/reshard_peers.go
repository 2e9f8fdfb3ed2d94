package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// serverPair is two servers of another product in one cluster. The first starts with all slots.
type serverPair struct {
	b       *bench
	nodes   []*server
	clients []*redis.Client
	ids     []string
}

// add takes over a server, which may be nil after an error.
func (p *serverPair) add(s *server, err error) error {
	if s != nil {
		p.nodes = append(p.nodes, s)
		p.clients = append(p.clients, redis.NewClient(&redis.Options{Addr: s.addr(), ReadTimeout: migrationTimeout, Protocol: 2}))
	}
	return err
}

// doOnBoth runs a command on both servers.
func (p *serverPair) doOnBoth(args ...any) error {
	for _, c := range p.clients {
		if err := c.Do(p.b.ctx, args...).Err(); err != nil {
			return fmt.Errorf("%v: %w", args[:2], err)
		}
	}
	return nil
}

// awaitClusterInfo waits until CLUSTER INFO of a server contains a text.
func (p *serverPair) awaitClusterInfo(node int, want string) error {
	return p.b.poll(migrationTimeout, reshardPoll, func() (bool, error) {
		text, err := p.clients[node].ClusterInfo(p.b.ctx).Result()
		return strings.Contains(text, want), err
	})
}

func (p *serverPair) servers() []*server { return p.nodes }

func (p *serverPair) owner(back bool) (*server, error) {
	_, to := shardsOfMove(back)
	return p.nodes[to], nil
}

func (p *serverPair) destroy() {
	for i, s := range p.nodes {
		_ = p.clients[i].Close() // no request is in flight
		s.destroy()
	}
}

// kvrocksMover migrates raw keys and values without a rate limit.
type kvrocksMover struct {
	serverPair
	version int // of the topology
}

func (b *bench) startKvrocksMover(program string, set *reshardSet) (slotMover, error) {
	m := &kvrocksMover{serverPair: serverPair{b: b}, version: 1}
	for i := range 2 {
		if err := m.add(b.startKvrocks(program, reshardMemoryMB, "--cluster-enabled", "yes", "--migrate-type", "raw-key-value",
			"--migrate-batch-rate-limit-mb", "100000", "--migrate-speed", "0", "--rocksdb.wal_ttl_seconds", "3600", "--rocksdb.wal_size_limit_mb", "1024")); err != nil {
			return m, err
		}
		m.ids = append(m.ids, strings.Repeat(strconv.Itoa(i+1), 40))
		if err := m.clients[i].Do(b.ctx, "CLUSTERX", "SETNODEID", m.ids[i]).Err(); err != nil {
			return m, err
		}
	}
	topology := "%s 127.0.0.1 %d master - 0-16383\n%s 127.0.0.1 %d master -"
	if err := m.doOnBoth("CLUSTERX", "SETNODES", fmt.Sprintf(topology, m.ids[0], m.nodes[0].port, m.ids[1], m.nodes[1].port), m.version); err != nil {
		return m, err
	}
	return m, b.fillWithTTLs(m.nodes[0], set)
}

func (m *kvrocksMover) move(back bool) (copied, dropped time.Duration, err error) {
	from, to := shardsOfMove(back)
	begun := time.Now()
	if err := m.clients[from].Do(m.b.ctx, "CLUSTERX", "MIGRATE", slotText(reshardSlots), m.ids[to], "SYNC", int(migrationTimeout.Seconds())).Err(); err != nil {
		return 0, 0, err
	}
	copied = time.Since(begun)
	m.version++
	return copied, 0, m.doOnBoth("CLUSTERX", "SETSLOT", slotText(reshardSlots), "NODE", m.ids[to], m.version)
}

// valkeyMover uses atomic slot migration. Valkey keeps all data in memory, and writes no log here.
type valkeyMover struct{ serverPair }

func (b *bench) startValkeyMover(program string, set *reshardSet) (slotMover, error) {
	m := &valkeyMover{serverPair{b: b}}
	busPorts, err := nonEphemeralPorts(2)
	if err != nil {
		return m, err
	}
	for i, port := range busPorts {
		if err := m.add(b.start("valkey", []string{program, "--save", "", "--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(port)})); err != nil {
			return m, err
		}
		id, err := m.clients[i].Do(b.ctx, "CLUSTER", "MYID").Text()
		if err != nil {
			return m, err
		}
		m.ids = append(m.ids, id)
	}
	for _, args := range [][]any{{"CLUSTER", "ADDSLOTSRANGE", 0, 16383}, {"CLUSTER", "MEET", "127.0.0.1", m.nodes[1].port, busPorts[1]}} {
		if err := m.clients[0].Do(b.ctx, args...).Err(); err != nil {
			return m, err
		}
	}
	for i := range m.nodes {
		if err := m.awaitClusterInfo(i, "cluster_state:ok"); err != nil {
			return m, err
		}
	}
	return m, b.fillWithTTLs(m.nodes[0], set)
}

func (m *valkeyMover) move(back bool) (copied, dropped time.Duration, err error) {
	from, to := shardsOfMove(back)
	begun := time.Now()
	if err := m.clients[from].Do(m.b.ctx, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", reshardSlots[0].From, reshardSlots[0].To, "NODE", m.ids[to]).Err(); err != nil {
		return 0, 0, err
	}
	err = m.b.poll(migrationTimeout, reshardPoll, func() (bool, error) {
		//lint:ignore SA1019 CLUSTER SLOTS is the form that all peers support
		slots, err := m.clients[to].ClusterSlots(m.b.ctx).Result()
		for _, s := range slots {
			if s.Start == 0 && s.Nodes[0].ID == m.ids[to] {
				return true, nil
			}
		}
		return false, err
	})
	return time.Since(begun), 0, err
}
