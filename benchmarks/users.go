package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"
)

// The part "users" measures how much a user at its rate limit slows down another user. The quiet user sends one GET per millisecond on
// one connection. The greedy user sends pipelines of GETs on many connections, as fast as the server answers.
const (
	greedyRate        = 10_000 // commands per second
	greedyConnections = 32
	greedyPipeline    = 16
	quietInterval     = time.Millisecond
	greedyBurst       = 1500 * time.Millisecond // longer than the burst that the server allows at first
	maxSlowdown       = 2
)

func (b *bench) users() error {
	s, err := b.startLarder()
	defer s.destroy()
	if err != nil {
		return err
	}
	quiet, err := b.connect(s, 1)
	defer quiet.close()
	if err != nil {
		return err
	}
	c := quiet.list[0]
	for _, command := range [][]string{
		{"SET", "key", "value"},
		{"ACL", "SETUSER", "limited", "on", "nopass", "~*", "+get", fmt.Sprint("max-commands-per-second=", greedyRate)},
		{"ACL", "SETUSER", "unlimited", "on", "nopass", "~*", "+get"},
	} {
		if err := c.do(command...); err != nil {
			return err
		}
	}
	p99, rates := map[string][]float64{}, map[string][]float64{}
	for range b.rounds {
		for _, user := range []string{"", "limited", "unlimited"} {
			latency, rate, err := b.besideUser(s, c, user)
			if err != nil {
				return err
			}
			p99[user], rates[user] = append(p99[user], latency), append(rates[user], rate)
		}
	}
	work := fmt.Sprintf("p99 of GET beside a user with %d connections", greedyConnections)
	b.report.valueOfRounds("p99 of GET without other users", "ms", p99[""], nil, 0)
	b.report.valueOfRounds(work+" and no limit", "ms", p99["unlimited"], nil, 0)
	b.report.valueOfRounds(work+" at its rate limit", "ms", p99["limited"], nil, 0)
	b.report.value(work+" at its rate limit, relative to none", "times", median(p99["limited"])/median(p99[""]), 0, maxSlowdown)
	b.report.note("The limited user ran %s commands per second, with a limit of %s.", number(median(rates["limited"])), number(greedyRate))
	return nil
}

// besideUser returns the p99 of the quiet connection in milliseconds, and the commands per second of the greedy user. If that user is
// "", the quiet connection is alone.
func (b *bench) besideUser(s *server, quiet *respConn, user string) (p99, rate float64, err error) {
	connections := greedyConnections
	if user == "" {
		connections = 0
	}
	greedy, err := b.connect(s, connections)
	defer greedy.close()
	if err != nil {
		return 0, 0, err
	}
	var stop atomic.Bool
	var commands atomic.Int64
	pipeline := bytes.Repeat(appendCommand(nil, []byte("GET"), []byte("key")), greedyPipeline)
	replies := make([]byte, greedyPipeline*len("$5\r\nvalue\r\n"))
	done := make(chan error, 1)
	go func() {
		done <- greedy.all(func(_ int, c *respConn) error {
			err, replies := c.do("AUTH", user, "any"), slices.Clone(replies)
			for err == nil && !stop.Load() {
				if _, err = c.Write(pipeline); err == nil {
					_, err = io.ReadFull(c.in, replies)
				}
				commands.Add(greedyPipeline)
			}
			return err
		})
	}()
	time.Sleep(greedyBurst)
	var latencies []time.Duration
	begun, before := time.Now(), commands.Load()
	for err == nil && time.Since(begun) < b.sizes.seconds {
		sent := time.Now()
		err = quiet.do("GET", "key")
		latencies = append(latencies, time.Since(sent))
		time.Sleep(quietInterval)
	}
	rate = float64(commands.Load()-before) / time.Since(begun).Seconds()
	stop.Store(true)
	slices.Sort(latencies)
	return percentile(latencies, 99), rate, errors.Join(err, <-done)
}
