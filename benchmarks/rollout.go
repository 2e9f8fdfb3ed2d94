package main

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// The rollout benchmark restarts three nodes in turn, the leader first, while clients write through a service. The transfer
// benchmark measures the reads of a new leader whose data is ten times larger than its memory.

//go:embed rollout.py
var redisPyScript string

const (
	rolloutWriters = 50 // go-redis clients; every fifth has the default retries, and the others have none
	rolloutPeriod  = 10 * time.Millisecond
	rolloutValue   = 200 // bytes
	rolloutDelay   = "1" // shutdown-delay, which is four probe periods
	maxRolloutWait = 250 // target for the longest pause, in ms

	transferMemory = 16 << 20 // maxmemory while reads are measured
	transferValue  = 1000     // bytes
	transferRate   = 2000     // GETs per second
	// transferUse lets the leader save its hot keys, and the followers fetch them, each once a minute.
	transferUse = 125 * time.Second
)

// rolloutErrors counts the errors that the go-redis clients return.
type rolloutErrors struct {
	indeterminate, withRetries, withoutRetries atomic.Int64
}

// startService starts three nodes with health ports, and a service in front of them.
func (b *bench) startService() (*cluster, *service, error) {
	ports, err := nonEphemeralPorts(voters)
	if err != nil {
		return nil, nil, err
	}
	dir, err := os.MkdirTemp(b.dir, "service-")
	if err != nil {
		return nil, nil, err
	}
	c := &cluster{b: b}
	for _, port := range ports {
		c.directives = []string{"--cluster-secret", "benchmarks", "--maxmemory", "2gb", "--metrics-port", strconv.Itoa(port)}
		if _, err = c.addNode(); err != nil {
			break
		}
	}
	if err == nil {
		err = c.awaitVoters(voters)
	}
	if err != nil {
		c.destroy()
		return nil, nil, err
	}
	s := &service{nodes: c.nodes, healthPorts: ports, file: filepath.Join(dir, "ready")}
	s.probe()
	return c, s, nil
}

func (b *bench) rollout() error {
	c, s, err := b.startService()
	if err != nil {
		return err
	}
	defer c.destroy()
	defer every(probePeriod, s.probe)()
	var failed rolloutErrors
	var idle, stopping, whole, rates []float64
	var python redisPyResult
	for range b.rounds {
		r, err := c.restartAll(s, &failed, &python)
		if err != nil {
			return fmt.Errorf("%w; %s", err, c.logs())
		}
		idle, stopping, whole, rates = append(idle, r.idle), append(stopping, r.stopping), append(whole, r.whole), append(rates, r.rate)
	}
	work := fmt.Sprintf("rolling restart after %d MB of writes: ", b.sizes.keys/2*rolloutValue/1e6)
	b.report.valueOfRounds(work+"longest pause of a writer", "ms", whole, nil, maxRolloutWait)
	b.report.valueOfRounds("the same while the leader stops", "ms", stopping, nil, maxRolloutWait)
	b.report.valueOfRounds("the same in the two seconds before", "ms", idle, nil, 0)
	b.report.valueOfRounds("writes per second", "", rates, nil, 0)
	b.report.wantZero("INDETERMINATE replies", int(failed.indeterminate.Load()))
	b.report.wantZero("refused connections", int(s.refused.Load()))
	b.report.wantZero("errors of go-redis with default retries", int(failed.withRetries.Load()))
	b.report.value("errors of go-redis without retries", "", float64(failed.withoutRetries.Load()), 0, 0)
	if python.Version == "" {
		b.report.note("redis-py was not measured: no python3 can import redis.")
		return nil
	}
	b.report.wantZero("errors of redis-py "+python.Version+" with default settings", len(python.Errors))
	b.report.note("go-redis opened %d connections. redis-py sent %d writes; its first errors: %v", s.dials.Load(), python.Writes, python.Errors[:min(len(python.Errors), 3)])
	return nil
}

// rolloutRound holds the longest pauses of one rolling restart in milliseconds, and its writes per second.
type rolloutRound struct{ idle, stopping, whole, rate float64 }

// restartAll writes the recent data, and restarts each node under load. It adds the errors to failed and python.
func (c *cluster) restartAll(s *service, failed *rolloutErrors, python *redisPyResult) (r rolloutRound, err error) {
	leader, err := c.leader()
	if err != nil {
		return r, err
	}
	if err := c.b.fill(leader, c.b.sizes.keys/2, keyOf, rolloutValue); err != nil {
		return r, err
	}
	if err := errors.Join(c.awaitCaughtUp(), c.b.awaitAllIdleFor(3*time.Second, c.nodes...)); err != nil {
		return r, err
	}
	stopPython, err := c.b.startRedisPy(s.file, python)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, stopPython()) }()
	load, closeClients := c.b.startRolloutWriters(s, failed)
	defer closeClients()
	time.Sleep(3 * time.Second)
	if leader, err = c.leader(); err != nil {
		return r, err
	}
	begun, leaderStopped := time.Now(), time.Time{}
	for _, n := range append([]*server{leader}, slices.DeleteFunc(slices.Clone(c.nodes), func(n *server) bool { return n == leader })...) {
		_ = n.probe("CONFIG SET shutdown-delay "+rolloutDelay+"\r\n", "+OK") // releases up to 0.6.0 lack the directive
		if err := n.stop(); err != nil {
			return r, err
		}
		if n == leader {
			leaderStopped = time.Now()
		}
		s.probe()
		if err := n.launch(); err != nil {
			return r, err
		}
		if err := c.b.poll(clusterTimeout, probePeriod, func() (bool, error) { return s.isReady(n), nil }); err != nil {
			return r, fmt.Errorf("%s does not become ready: %w", n.name, err)
		}
		if err := c.awaitVoters(voters); err != nil {
			return r, err
		}
	}
	load.stop()
	ended := time.Now()
	pause := func(from, to time.Time) (longest float64) {
		for _, p := range load.clients {
			longest = max(longest, 1000*longestPause(p.events(), from, to).Seconds())
		}
		return longest
	}
	acknowledged, _ := latencies(load.events(), begun, ended)
	if first := load.firstError(); first != nil {
		c.b.report.note("An error of go-redis: %v", first)
	}
	return rolloutRound{pause(begun.Add(-2*time.Second), begun.Add(-rolloutPeriod)), pause(begun, leaderStopped), pause(begun, ended),
		float64(len(acknowledged)) / ended.Sub(begun).Seconds()}, nil
}

// startRolloutWriters starts the go-redis clients. The returned function stops and closes them.
func (b *bench) startRolloutWriters(s *service, failed *rolloutErrors) (load *closedLoop, stop func()) {
	var connections []*redis.Client
	var writers []*loopClient
	value := make([]byte, rolloutValue)
	for i := range rolloutWriters {
		o, count := &redis.Options{Dialer: s.dial}, &failed.withRetries
		if i%5 != 0 {
			o.MaxRetries, count = -1, &failed.withoutRetries
		}
		client := redis.NewClient(o)
		connections = append(connections, client)
		writers = append(writers, &loopClient{period: rolloutPeriod, pacing: skipping, send: func(n int) error {
			err := client.Set(b.ctx, string(writtenKey(i, n)), value, 0).Err()
			if err != nil {
				count.Add(1)
				if strings.HasPrefix(err.Error(), "INDETERMINATE") {
					failed.indeterminate.Add(1)
				}
			}
			return err
		}})
	}
	load = startLoop(b.ctx, writers)
	return load, func() {
		load.stop()
		for _, client := range connections {
			_ = client.Close() // no writes are pending
		}
	}
}

// redisPyResult is the output of rollout.py.
type redisPyResult struct {
	Version string
	Writes  int
	Errors  []string
}

// startRedisPy starts rollout.py, if a Python has redis-py. The returned function stops it, and adds its result to total.
func (b *bench) startRedisPy(readyFile string, total *redisPyResult) (stop func() error, err error) {
	programs := []string{"python3", "/usr/bin/python3"}
	i := slices.IndexFunc(programs, func(p string) bool { return exec.CommandContext(b.ctx, p, "-c", "import redis").Run() == nil })
	if i < 0 {
		return func() error { return nil }, nil
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(b.ctx, programs[i], "-c", redisPyScript, readyFile)
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return func() error {
		var r redisPyResult
		if err := errors.Join(input.Close(), cmd.Wait(), json.Unmarshal(out.Bytes(), &r)); err != nil {
			return fmt.Errorf("redis-py: %w", err)
		}
		*total = redisPyResult{r.Version, total.Writes + r.Writes, append(total.Errors, r.Errors...)}
		return nil
	}, cmd.Start()
}

// readsAfterTransfer compares the front's hit ratio of a leader with that of its successor, under Zipf reads.
func (b *bench) readsAfterTransfer() error {
	c, err := b.startCluster(voters, voters, "--maxmemory", strconv.Itoa(transferMemory))
	if err != nil {
		return err
	}
	defer c.destroy()
	const keys = 10 * transferMemory / transferValue
	if err := b.fill(c.nodes[0], keys, keyOf, transferValue); err != nil {
		return err
	}
	var before, after []float64
	for range b.rounds {
		leader, warm, err := c.hitRatioAfter(transferUse-time.Second, keys)
		if err != nil {
			return err
		}
		if err := leader.stop(); err != nil {
			return err
		}
		_, first, err := c.hitRatioAfter(0, keys)
		if err != nil {
			return err
		}
		before, after = append(before, warm), append(after, first)
		if err := errors.Join(leader.launch(), leader.await(b.ctx, "PING\r\n", "+PONG"), c.awaitCaughtUp()); err != nil {
			return err
		}
	}
	b.report.valueOfRounds("a tenth in memory, Zipf: the leader's hit ratio before it stops", "%", before, nil, 0)
	b.report.valueOfRounds("its successor's, in the first second", "%", after, nil, 0)
	return nil
}

// hitRatioAfter sends Zipf reads to the leader for warmUp and one more second. It returns the percentage of that second's reads that
// have not needed the store.
func (c *cluster) hitRatioAfter(warmUp time.Duration, keys int) (leader *server, percent float64, err error) {
	if leader, err = c.leader(); err != nil {
		return nil, 0, err
	}
	g := &generator{ctx: c.b.ctx}
	defer g.close()
	if err := g.connect(leader.port, clients); err != nil {
		return nil, 0, err
	}
	reads := phase{rate: transferRate, finished: lasting(warmUp), next: getsAndSets(0, 0, func() []byte { return keyOf(zipfKey(rand.Float64(), keys)) })}
	if _, err := g.run(reads); err != nil {
		return nil, 0, err
	}
	before, err := leader.info("front_misses")
	if err != nil {
		return nil, 0, err
	}
	reads.finished = lasting(time.Second)
	r, err := g.run(reads)
	if err != nil {
		return nil, 0, err
	}
	after, err := leader.info("front_misses")
	return leader, 100 * (1 - float64(after-before)/float64(r.sent)), errors.Join(err, r.failure())
}
