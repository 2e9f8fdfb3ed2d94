package main

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

const (
	zoneKeys       = 20_000
	zoneValueBytes = 1000
	clientsPerZone = 12
)

// zoneRoute selects the nodes to which clients connect.
type zoneRoute int

const (
	toOwnNode zoneRoute = iota
	toLeader
	toAnyNode
)

// zoneLoad describes the requests of the clients in all zones. Those that are neither writes nor scripts are GETs.
type zoneLoad struct {
	route           zoneRoute
	rate            float64 // requests per second
	writes, scripts float64 // fractions of the requests
	valueBytes      int     // 0 means zoneValueBytes
}

// queueScript adds a job, and completes the oldest one. Like the scripts of job queues, it computes the names of keys.
const queueScript = `local id = redis.call('INCR', KEYS[1] .. ':id')
redis.call('HSET', KEYS[1] .. ':' .. id, 'data', ARGV[1])
if redis.call('LPUSH', KEYS[1], id) > 10 then redis.call('DEL', KEYS[1] .. ':' .. redis.call('RPOP', KEYS[1])) end
return id`

func appendZoneSet(out []byte, key int, value []byte) []byte {
	return appendCommand(out, []byte("SET"), keyOf(key), value, []byte("EX"), []byte("3600"))
}

// zoneClient sends one request at a time, at random intervals.
type zoneClient struct {
	home           *zoneNode // the node in its zone
	reader, writer *respConn // the same, unless the reader is one of Valkey's replicas
	latencies      zoneLatencies
	err            error

	random         *rand.Rand
	value, request []byte
}

// zoneLatencies are the times from sending each request to its reply.
type zoneLatencies struct{ gets, sets, scripts []time.Duration }

type zoneClients []*zoneClient

// connectClients connects the clients of all zones. The caller closes them, also after an error.
func (d *zoneDeployment) connectClients(route zoneRoute) (clients zoneClients, err error) {
	for _, home := range d.nodes {
		for i := range clientsPerZone {
			node := [...]*zoneNode{toOwnNode: home, toLeader: d.leader, toAnyNode: d.nodes[i%zoneCount]}[route]
			conn, err := d.dial(home, node)
			if err != nil {
				return clients, err
			}
			c := &zoneClient{home: home, reader: conn, writer: conn, random: rand.New(rand.NewPCG(rand.Uint64(), 0))}
			clients = append(clients, c)
			if d.name == zoneValkey && node != d.leader {
				if conn, err = d.dial(home, d.leader); err != nil {
					return clients, err
				}
				c.writer = conn
			}
			if d.trust != nil { // keeps the handshakes out of the measurement
				if err := cmp.Or(c.reader.do("PING"), c.writer.do("PING")); err != nil {
					return clients, err
				}
			}
		}
	}
	return clients, nil
}

func (clients zoneClients) close() {
	for _, c := range clients {
		_, _ = c.reader.Close(), c.writer.Close()
	}
}

// in returns the clients in a node's zone.
func (clients zoneClients) in(home *zoneNode) zoneClients {
	return slices.DeleteFunc(slices.Clone(clients), func(c *zoneClient) bool { return c.home != home })
}

// run sends the load for some time, and returns the sorted latencies. A client stops at its first error or miss.
func (clients zoneClients) run(ctx context.Context, load zoneLoad, length time.Duration) (all zoneLatencies, err error) {
	defer context.AfterFunc(ctx, clients.close)()
	for _, c := range clients {
		c.latencies, c.value = zoneLatencies{}, make([]byte, cmp.Or(load.valueBytes, zoneValueBytes))
	}
	_, err = loopPlan{clients: len(clients), rate: load.rate, pacing: poisson, duration: length, step: func(i, _ int) error {
		if clients[i].err != nil {
			return errFinished
		}
		clients[i].sendRequest(load)
		return nil
	}}.run(ctx)
	for _, c := range clients {
		all = zoneLatencies{append(all.gets, c.latencies.gets...), append(all.sets, c.latencies.sets...), append(all.scripts, c.latencies.scripts...)}
		err = cmp.Or(err, c.err)
	}
	slices.Sort(all.gets)
	slices.Sort(all.sets)
	return all, err
}

// sendRequest sends a random request of the load, and records its latency and its error.
func (c *zoneClient) sendRequest(load zoneLoad) {
	conn, latencies, key := c.writer, &c.latencies.sets, zipfKey(c.random.Float64(), zoneKeys)
	switch draw := c.random.Float64(); {
	case draw < load.writes:
		randomize(c.random, c.value)
		c.request = appendZoneSet(c.request[:0], key, c.value)
	case draw < load.writes+load.scripts:
		latencies, c.request = &c.latencies.scripts, encodeCommand("EVAL", queueScript, "1", "{jobs}", string(keyOf(key)))
	default:
		conn, latencies, c.request = c.reader, &c.latencies.gets, appendCommand(c.request[:0], []byte("GET"), keyOf(key))
	}
	sent := time.Now()
	c.err = conn.exchange(c.request, 1)
	*latencies = append(*latencies, time.Since(sent))
}

// staleReads returns the fraction of GETs on reader that miss a SET which writer has just had acknowledged.
func staleReads(writer, reader *respConn) (float64, error) {
	const probes = 20
	stale := 0.0
	for range probes {
		value := strconv.Itoa(rand.Int())
		if err := writer.do("SET", "probe", value); err != nil {
			return 0, err
		}
		got, err := reader.roundTrip(encodeCommand("GET", "probe"))
		if err != nil {
			return 0, err
		}
		if got != value {
			stale++
		}
	}
	return stale / probes, nil
}
