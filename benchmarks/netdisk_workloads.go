package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	coldConnections = 50
	coldValueSize   = 200
	jobDataSize     = 500
	listLength      = 1000
	coldWarmup      = 500 * time.Millisecond
	hotPause        = 5 * time.Millisecond // between the requests of a client that uses a hot key
)

// coldWorkload is a template (see newTemplate) for the data of fillColdData.
type coldWorkload struct {
	name, command string
	divisor       int // the numbers in the command are below the number of keys over this, if it is set
}

var (
	memberPrefix = strings.Repeat("m", 40) + ":"

	smallHash   = coldWorkload{name: "HINCRBY, hash of 500 bytes", command: "HINCRBY job:# attempts 1"}
	listRange   = coldWorkload{name: "LRANGE of 200 KB", command: "LRANGE list:# 0 -1", divisor: listLength}
	computedKey = coldWorkload{name: "script, computed key", command: "EVAL return(redis.call('HINCRBY',ARGV[1],'attempts',1)) 0 job:#"}
	nextJob     = coldWorkload{name: "script, next job", command: "EVAL return(redis.call('HINCRBY','job:'..redis.call('LPOP',KEYS[1]),'attempts',1)) 1 queue"}

	coldWorkloads = []coldWorkload{
		{name: "SET, hot key", command: "SET busy 1"},
		{name: "GET", command: "GET string:#"},
		{name: "MGET of 20", command: "MGET" + strings.Repeat(" string:#", 20)},
		{name: "SET", command: "SET string:# VALUE"},
		smallHash,
		{name: "HGET, large hash", command: "HGET hash #"},
		{name: "HMGET of 20, large hash", command: "HMGET hash" + strings.Repeat(" #", 20)},
		{name: "HSET, large hash", command: "HSET hash # VALUE"},
		{name: "ZINCRBY, large set", command: "ZINCRBY ranking # " + memberPrefix + "#"},
		listRange,
		{name: "script, declared key", command: "EVAL return(redis.call('HINCRBY',KEYS[1],'attempts',1)) 1 job:#"},
		{name: "script, large hash", command: "EVAL return(redis.call('HSET',KEYS[1],ARGV[1],1)) 1 hash #"},
		computedKey,
		nextJob,
	}
)

// fillColdData writes, for each number, a string, a hash of its own, and an element of each large collection and of one list.
func (b *bench) fillColdData(s *server) error {
	const group = 100 // numbers per round trip
	conns, err := b.connect(s, 1)
	defer conns.close()
	if err != nil {
		return err
	}
	keys, random := b.netDiskOptions.keys, rand.New(rand.NewPCG(1, 2))
	value := func(size int) string {
		data := make([]byte, size)
		randomize(random, data)
		return string(data)
	}
	for first := 0; first < keys; first += group {
		commands := [][]string{{"MSET"}, {"HSET", "hash"}, {"ZADD", "ranking"}, {"RPUSH", "queue"}, {"RPUSH", fmt.Sprintf("list:%012d", first/listLength)}}
		for n := first; n < first+group; n++ {
			id := fmt.Sprintf("%012d", n)
			for i, more := range [][]string{{"string:" + id, value(coldValueSize)}, {id, value(coldValueSize)},
				{strconv.Itoa(random.IntN(keys)), memberPrefix + id}, {id}, {value(coldValueSize)}} {
				commands[i] = append(commands[i], more...)
			}
			commands = append(commands, []string{"HSET", "job:" + id, "data", value(jobDataSize), "attempts", "0"})
		}
		var pipeline []byte
		for _, command := range commands {
			pipeline = append(pipeline, encodeCommand(command...)...)
		}
		if err := conns.list[0].exchange(pipeline, len(commands)); err != nil {
			return err
		}
	}
	return nil
}

// coldSample is one round of a workload. The counts are those of the leader, and the times are in milliseconds.
type coldSample struct {
	Rate          float64 `json:"rate"`
	ReadsEach     float64 `json:"reads_each"`
	BlockingEach  float64 `json:"blocking_each"` // reads for which all writes have waited
	ReadsInFlight float64 `json:"reads_in_flight"`
	WrittenKBEach float64 `json:"written_kb_each"`
	HotGetP99     float64 `json:"hot_get_p99"`
	HotSetP99     float64 `json:"hot_set_p99"`
	FollowerLag   float64 `json:"follower_lag,omitempty"` // when the workload ends
}

// runWorkload measures a workload that begins with an empty page cache.
func (c *coldServers) runWorkload(w coldWorkload) (coldSample, error) {
	if err := c.findLeader(); err != nil {
		return coldSample{}, err
	}
	c.dropTables()
	sample, err := c.drive(w)
	if err != nil || len(c.nodes) == 1 {
		return sample, err
	}
	lag, err := c.followerLag()
	sample.FollowerLag = lag.Seconds() * 1000
	return sample, err
}

// drive sends a workload to the leader, with one request at a time on each connection.
func (c *coldServers) drive(w coldWorkload) (coldSample, error) {
	conns, err := c.connect(c.nodes[c.leader], coldConnections)
	defer conns.close()
	if err != nil {
		return coldSample{}, err
	}
	type sender struct {
		random   *rand.Rand
		template *template
		request  []byte
	}
	senders := make([]sender, len(conns.list))
	for i, conn := range conns.list {
		conn.in = bufio.NewReaderSize(conn.Conn, 64<<10)
		random := rand.New(rand.NewPCG(rand.Uint64(), 0))
		senders[i] = sender{random: random, template: newTemplate(w.command, coldValueSize, random)}
	}
	var replies atomic.Int64
	var stop atomic.Bool
	loadErr := make(chan error)
	go func() {
		_, err := conns.loop(c.ctx, loopPlan{step: func(client, _ int) error {
			if stop.Load() {
				return errFinished
			}
			s := &senders[client]
			s.request = s.template.appendRequest(s.request[:0], s.random, func() int { return s.random.IntN(c.netDiskOptions.keys / max(w.divisor, 1)) })
			defer replies.Add(1)
			return conns.list[client].exchange(s.request, 1)
		}})
		loadErr <- err
	}()
	time.Sleep(coldWarmup)
	sample, err := c.observe(func() (int64, error) { return replies.Load(), nil }, func() error {
		time.Sleep(c.netDiskOptions.duration)
		return nil
	})
	stop.Store(true)
	return sample, errors.Join(err, <-loadErr)
}

// leaderTotals are the counts of which a coldSample has the differences.
type leaderTotals struct {
	diskCounts
	operations, blocking int64
	at                   time.Time
}

func (c *coldServers) totals(conn *respConn, operations func() (int64, error)) (t leaderTotals, err error) {
	info, err := conn.info("everything")
	if err != nil {
		return t, err
	}
	if _, rest, found := strings.Cut(info, "cold_reads_blocking:"); found { // Kvrocks has no such field
		if _, err := fmt.Sscan(rest, &t.blocking); err != nil {
			return t, err
		}
	}
	if t.operations, err = operations(); err != nil {
		return t, err
	}
	t.at = time.Now()
	t.diskCounts, err = c.disks[c.leader].counts()
	return t, err
}

// observe measures a running workload, and two clients of hot keys, until wait returns. operations counts the workload's progress.
func (c *coldServers) observe(operations func() (int64, error), wait func() error) (s coldSample, err error) {
	conns, err := c.connect(c.nodes[c.leader], 3)
	defer conns.close()
	if err != nil {
		return s, err
	}
	hotCommands := [][]string{{"GET", "hot"}, {"SET", "other", "1"}}
	if err := errors.Join(conns.list[0].do(hotCommands[0]...), conns.list[1].do(hotCommands[1]...)); err != nil { // their keys may be cold
		return s, err
	}
	var before, after leaderTotals
	var latencies [2][]time.Duration
	observing, stop := context.WithCancel(c.ctx)
	defer stop()
	err = conns.all(func(i int, conn *respConn) (err error) {
		if i == len(hotCommands) {
			defer stop()
			if before, err = c.totals(conn, operations); err != nil {
				return err
			}
			waitErr := wait()
			after, err = c.totals(conn, operations)
			return cmp.Or(waitErr, err)
		}
		for ; err == nil && observing.Err() == nil; time.Sleep(hotPause) {
			sent := time.Now()
			err = conn.do(hotCommands[i]...)
			latencies[i] = append(latencies[i], time.Since(sent))
		}
		slices.Sort(latencies[i])
		return err
	})
	count, elapsed := float64(max(after.operations-before.operations, 1)), after.at.Sub(before.at).Seconds()
	return coldSample{
		Rate: count / elapsed, ReadsEach: float64(after.reads-before.reads) / count, BlockingEach: float64(after.blocking-before.blocking) / count,
		ReadsInFlight: (after.readTime - before.readTime).Seconds() / elapsed, WrittenKBEach: float64(after.writtenBytes-before.writtenBytes) / 1000 / count,
		HotGetP99: percentile(latencies[0], 99), HotSetP99: percentile(latencies[1], 99),
	}, err
}
