package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

// The messages benchmark covers streams, Pub/Sub, blocking commands (blocking.go) and client tracking.

// minMessageRatio is the target throughput of stream commands relative to redis-server, and of GET with tracking relative to GET
// without.
const minMessageRatio = 0.9

// streamWrites are stream commands, as arguments of redis-benchmark.
var streamWrites = []struct {
	name    string
	command []string
}{
	{"XADD", []string{"XADD", "s", "*", "job", "memb__rand_int__", "state", "done"}},
	{"XADD with MAXLEN ~ 10000", []string{"XADD", "short", "MAXLEN", "~", "10000", "*", "job", "memb__rand_int__", "state", "done"}},
}

// messages runs each messaging workload on both servers, in interleaved rounds.
func (b *bench) messages() error {
	p, err := b.startPair("--client-output-buffer-limit", "pubsub 0 0 0")
	if err != nil {
		return err
	}
	defer p.destroy()
	for _, w := range streamWrites {
		err := b.compare(p, w.name+", pipeline 16, everysec", minMessageRatio, func(b *bench, s *server) (float64, error) { return b.commandRate(s, w.command...) })
		if err != nil {
			return err
		}
	}
	if err := b.compare(p, "XREADGROUP + XACK, pipeline 16, everysec", minMessageRatio, (*bench).readGroup); err != nil {
		return err
	}
	for _, n := range []int{1, 100} {
		name := fmt.Sprintf("PUBLISH, pipeline 16, subscribers: %d; messages delivered", n)
		if err := b.compare(p, name, 1, func(b *bench, s *server) (float64, error) { return b.publish(s, n) }); err != nil {
			return err
		}
	}
	if err := b.tracking(p); err != nil {
		return err
	}
	if err := b.compareWakeup(p); err != nil {
		return err
	}
	if err := b.idleWorkers(); err != nil {
		return err
	}
	return b.entryBytes()
}

// compare measures a rate on both servers, and reports the ratio.
func (b *bench) compare(p pair, name string, minRatio float64, measure func(*bench, *server) (float64, error)) error {
	rates, err := b.alternate(p, measure)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	b.report.ratioOfRounds(name, "/s", rates[0], rates[1], minRatio, false)
	return nil
}

// alternate measures both servers in turn, and returns the samples of each.
func (b *bench) alternate(p pair, measure func(*bench, *server) (float64, error)) (samples [2][]float64, err error) {
	for range b.rounds {
		for i, s := range p.both() {
			if err := b.awaitAllIdle(p.both()...); err != nil {
				return samples, err
			}
			value, err := measure(b, s)
			if err != nil {
				return samples, err
			}
			samples[i] = append(samples[i], value)
		}
	}
	return samples, nil
}

// commandRate returns the throughput of a command under redis-benchmark, with pipelines of 16.
func (b *bench) commandRate(s *server, command ...string) (float64, error) {
	requests := strconv.Itoa(int(b.sizes.seconds.Seconds() * 100_000))
	one, err := b.redisBenchmarkWith(s, append([]string{"-P", "16", "-n", requests, "-r", strconv.Itoa(b.sizes.members)}, command...)...)
	return one.rate, err
}

// addEntries adds n entries of two fields to stream s.
func (b *bench) addEntries(s *server, n int) error {
	return b.runPipelined(s, n, func(out []byte, _ *rand.Rand, _ []byte, i int) []byte {
		return appendCommand(out, []byte("XADD"), []byte("s"), []byte("*"), []byte("job"), memberOf(i), []byte("state"), []byte("done"))
	}, 0, func(reply []byte) bool { return reply[0] == '$' })
}

// readGroup returns the commands per second of a consumer group that reads and acknowledges entries one at a time.
func (b *bench) readGroup(s *server) (float64, error) {
	n := int(b.sizes.seconds.Seconds() * 50_000)
	if err := b.runCommand(s, ':', "DEL", "s"); err != nil {
		return 0, err
	}
	if err := b.addEntries(s, n); err != nil {
		return 0, err
	}
	if err := b.runCommand(s, '+', "XGROUP", "CREATE", "s", "g", "0"); err != nil {
		return 0, err
	}
	if err := b.awaitAllIdle(s); err != nil {
		return 0, err
	}
	consumers, err := b.connect(s, clients)
	defer consumers.close()
	if err != nil {
		return 0, err
	}
	begun := time.Now()
	err = consumers.all(consume)
	took := time.Since(begun)
	if err != nil {
		return 0, err
	}
	return float64(2*n) / took.Seconds(), b.runCommand(s, ':', "DEL", "s")
}

// consume reads entries until none are left. Each pipeline also acknowledges the entries of the previous one.
func consume(i int, c *respConn) error {
	const each = 8
	name := fmt.Appendf(nil, "consumer%d", i)
	var out, reply []byte
	var ids [][]byte
	for {
		out = out[:0]
		for _, id := range ids {
			out = appendCommand(out, []byte("XACK"), []byte("s"), []byte("g"), id)
		}
		for range each {
			out = appendCommand(out, []byte("XREADGROUP"), []byte("GROUP"), []byte("g"), name, []byte("COUNT"), []byte("1"), []byte("STREAMS"), []byte("s"), []byte(">"))
		}
		if _, err := c.Write(out); err != nil {
			return err
		}
		for range ids {
			if err := skipReply(c.in); err != nil {
				return err
			}
		}
		ids = ids[:0]
		for range each {
			var err error
			if reply, err = readReply(c.in, reply[:0]); err != nil {
				return err
			}
			if bytes.HasPrefix(reply, []byte("*-1")) {
				continue
			}
			lines := bytes.SplitN(reply, []byte("\r\n"), 9) // *1 *2 $1 s *1 *2 $length ID …
			if len(lines) < 9 {
				return fmt.Errorf("unexpected reply to XREADGROUP: %.80q", reply)
			}
			ids = append(ids, bytes.Clone(lines[7]))
		}
		if len(ids) == 0 {
			return nil
		}
	}
}

// publish returns the total messages per second delivered to n subscribers.
func (b *bench) publish(s *server, n int) (float64, error) {
	message := bytes.Repeat([]byte("x"), valueBytes)
	sent := int(b.sizes.seconds.Seconds()*200_000) / (n + 9) * 10
	size := len(appendCommand(nil, []byte("message"), []byte("news"), message))
	subscribers, err := b.connect(s, n)
	defer subscribers.close()
	if err != nil {
		return 0, err
	}
	if err := subscribers.all(func(_ int, c *respConn) error { return c.do("SUBSCRIBE", "news") }); err != nil {
		return 0, err
	}
	received := make(chan error, 1)
	go func() {
		received <- subscribers.all(func(_ int, c *respConn) error {
			_, err := c.in.Discard(size * sent)
			return err
		})
	}()
	begun := time.Now()
	if _, err := b.redisBenchmarkWith(s, "-P", "16", "-n", strconv.Itoa(sent), "PUBLISH", "news", string(message)); err != nil {
		subscribers.close()
		<-received
		return 0, err
	}
	err = <-received
	return float64(n*sent) / time.Since(begun).Seconds(), err
}

// tracking compares the throughput of GET with and without client tracking.
func (b *bench) tracking(p pair) error {
	for _, s := range p.both() {
		if err := b.fill(s, b.sizes.keys/10, keyOf, valueBytes); err != nil {
			return err
		}
	}
	get := func(options ...string) func(b *bench, s *server) (float64, error) {
		return func(b *bench, s *server) (float64, error) {
			requests := strconv.Itoa(int(b.sizes.seconds.Seconds() * 200_000))
			one, err := b.redisBenchmarkWith(s, append(options, "-3", "-t", "get", "-P", "16", "-n", requests, "-r", strconv.Itoa(b.sizes.keys/10))...)
			return one.rate, err
		}
	}
	without, err := b.alternate(p, get())
	if err != nil {
		return err
	}
	with, err := b.alternate(p, get("--enable-tracking"))
	if err != nil {
		return err
	}
	ours, theirs := median(with[0])/median(without[0]), median(with[1])/median(without[1])
	b.report.addWithVerdict(row{Work: "GET, pipeline 16: with client tracking, relative to without", Unit: "times", Larder: ours, Redis: theirs, Ratio: ours, Bound: minMessageRatio})
	return nil
}

// entryBytes measures the growth of the resident size per entry of a stream.
func (b *bench) entryBytes() error {
	p, err := b.startPair()
	if err != nil {
		return err
	}
	defer p.destroy()
	n := b.sizes.manyMembers
	var bytes [2]float64
	for i, s := range p.both() {
		if bytes[i], err = b.rssGrowthPerItem(s, n, func() error { return b.addEntries(s, n) }); err != nil {
			return err
		}
	}
	b.report.ratio(fmt.Sprintf("resident bytes per entry of 2 fields, stream of %s", number(float64(n))), "bytes", bytes[0], bytes[1], 1, true)
	return nil
}
