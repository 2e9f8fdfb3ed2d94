package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The part "steps" counts the round trips of the steps that queues, locks and sessions take. Its clients are in the followers'
// zones, and use the node in their zone, or Valkey's primary.

// stepSamples is how often each step is timed in a round.
const stepSamples = 7

const (
	takeScript   = "local n = redis.call('INCR', KEYS[1]) redis.call('HSET', 'job:' .. n, 'state', 'active') return n"
	pollScript   = "local j = redis.call('ZRANGEBYSCORE', KEYS[1], 0, 1)[1] if j then redis.call('ZREM', KEYS[1], j) end return j"
	unlockScript = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end"
)

// pipeline is a list of encoded commands that are sent together.
type pipeline [][]byte

// pipelineOf encodes commands whose arguments are separated by spaces.
func pipelineOf(commands ...string) (p pipeline) {
	for _, c := range commands {
		p = append(p, encodeCommand(strings.Fields(c)...))
	}
	return p
}

func scriptCall(source, key string, args ...string) pipeline {
	return pipeline{encodeCommand(append([]string{"EVAL", source, "1", key}, args...)...)}
}

func (p pipeline) times(n int) []pipeline { return []pipeline{slices.Repeat(p, n)} }

// run sends the commands, and discards their replies.
func (p pipeline) run(c *respConn) error {
	_, err := c.Write(slices.Concat(p...))
	for i := 0; i < len(p) && err == nil; i++ {
		err = skipReply(c.in)
	}
	return err
}

// zoneStep is a series of pipelines, each of which waits for the replies to the previous one.
type zoneStep struct {
	name      string
	pipelines []pipeline
	// receiver is a command that a client in the third zone sends first, or "". The step then ends with that client's next reply.
	receiver string
}

// The steps that have targets.
const (
	stepSet      = "SET"
	stepTake     = "script that takes a job"
	stepPoll     = "script that finds no job"
	stepEmptyPop = "RPOP of an empty list"
	stepLock     = "lock, GET, SET, unlock"
	stepDelivery = "from LPUSH to a blocked BRPOP"
	stepSession  = "pipeline: GET, EXPIRE"
)

var zoneSteps = []zoneStep{
	{name: stepSet, pipelines: pipelineOf("SET k v").times(1)},
	{name: "SET of 100 KB", pipelines: pipelineOf("SET page " + strings.Repeat("x", 100_000)).times(1)},
	{name: stepTake, pipelines: scriptCall(takeScript, "id").times(1)},
	{name: stepPoll, pipelines: scriptCall(pollScript, "delayed").times(1)},
	{name: stepEmptyPop, pipelines: pipelineOf("RPOP empty").times(1)},
	{name: "SET NX of a held lock", pipelines: pipelineOf("SET k other NX").times(1)},
	{name: stepLock, pipelines: []pipeline{
		pipelineOf("SET lock me NX PX 9000"), pipelineOf("GET k"), pipelineOf("SET k v"), scriptCall(unlockScript, "lock", "me")}},
	{name: "WATCH, GET, transaction", pipelines: []pipeline{pipelineOf("WATCH k"), pipelineOf("GET k"), pipelineOf("MULTI", "SET k v", "EXEC")}},
	{name: stepDelivery, pipelines: pipelineOf("LPUSH queue job").times(1), receiver: "BRPOP queue 5"},
	{name: "from XADD to a blocked XREAD", pipelines: pipelineOf("XADD stream * a b").times(1), receiver: "XREAD BLOCK 5000 STREAMS stream $"},
	{name: stepSession, pipelines: pipelineOf("GET k", "EXPIRE k 900").times(1)},
	{name: "pipeline: 10 × (GET, SET)", pipelines: pipelineOf("GET k", "SET k v").times(10)},
	{name: "pipeline: 10 scripts", pipelines: scriptCall(takeScript, "id").times(10)},
	{name: "pipeline: 10 transactions", pipelines: pipelineOf("MULTI", "INCR n", "EXPIRE n 9", "EXEC").times(10)},
	{name: "pipeline: 10 × (SET, PUBLISH)", pipelines: pipelineOf("SET k v", "PUBLISH other v").times(10)},
	{name: "pipeline: 10 × (SET, PING)", pipelines: pipelineOf("SET k v", "PING").times(10)},
	{name: "pipeline: 10 × (SELECT, SET)", pipelines: pipelineOf("SELECT 1", "SET k v", "SELECT 0", "SET k v").times(5)},
	{name: "pipeline: 10 × (LPUSH, BRPOP)", pipelines: pipelineOf("LPUSH jobs j", "BRPOP jobs 1").times(10)},
}

func zoneStepNames() (names []string) {
	for _, step := range zoneSteps {
		names = append(names, step.name)
	}
	return names
}

// measure runs the step once.
func (step zoneStep) measure(client, receiver *respConn) (time.Duration, error) {
	if step.receiver != "" {
		if err := receiver.send(strings.Fields(step.receiver)...); err != nil {
			return 0, err
		}
		time.Sleep(4 * distantRoundTrip)
	}
	start := time.Now()
	for _, p := range step.pipelines {
		if err := p.run(client); err != nil {
			return 0, err
		}
	}
	var err error
	if step.receiver != "" {
		err = discardReply(receiver.in)
	}
	return time.Since(start), err
}

// measureSteps returns the median number of round trips of each step.
func (d *zoneDeployment) measureSteps(zoneLoad) (zoneSample, error) {
	if err := d.network.setRoundTrip(distantRoundTrip); err != nil {
		return nil, err
	}
	var conns []*respConn
	for _, home := range d.nodes {
		if home == d.leader {
			continue
		}
		conn, err := d.dial(home, d.nodeFor(home))
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	sample := zoneSample{}
	for _, step := range zoneSteps {
		times := make([]time.Duration, stepSamples)
		for i := range times {
			var err error
			if times[i], err = step.measure(conns[0], conns[1]); err != nil {
				return nil, fmt.Errorf("%s: %w", step.name, err)
			}
		}
		slices.Sort(times)
		sample[step.name] = float64(times[stepSamples/2]) / float64(distantRoundTrip)
	}
	return sample, d.network.setRoundTrip(zoneRoundTrip)
}
