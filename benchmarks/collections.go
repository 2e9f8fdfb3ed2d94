package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"time"
)

// minCollectionRatio is the target throughput of collection commands, relative to redis-server.
const minCollectionRatio = 1.2

// Collection commands, as arguments of redis-benchmark. Its random numbers have leading zeros and are not valid as a rank or index, so
// commands that need one use a fixed position.
var (
	collectionWrites = [][]string{
		{"HSET", "h", "memb__rand_int__", "memb__rand_int__"},
		{"ZADD", "z", "__rand_int__", "memb__rand_int__"},
		{"LPUSH", "l", "memb__rand_int__"},
		{"SADD", "s", "memb__rand_int__"},
	}
	collectionReads = [][]string{
		{"HGET", "h", "memb__rand_int__"},
		{"ZSCORE", "z", "memb__rand_int__"},
		{"ZRANGE", "z", "77777", "77786"},
		{"ZRANGE", "z", "__rand_int__", "inf", "BYSCORE", "LIMIT", "0", "10"},
		{"SISMEMBER", "s", "memb__rand_int__"},
		{"LINDEX", "l", "55555"},
	}
)

// memberOf returns the i-th member in redis-benchmark's format, which has 16 bytes.
func memberOf(i int) []byte { return fmt.Appendf(nil, "memb%012d", i) }

func isInteger(reply []byte) bool { return reply[0] == ':' }

// adders append the command that adds the i-th element to each of the collections h, z, s and l.
var adders = map[string]func(out []byte, i int) []byte{
	"h": func(out []byte, i int) []byte {
		return appendCommand(out, []byte("HSET"), []byte("h"), memberOf(i), memberOf(i))
	},
	"z": func(out []byte, i int) []byte {
		return appendCommand(out, []byte("ZADD"), []byte("z"), strconv.AppendInt(nil, int64(i), 10), memberOf(i))
	},
	"s": func(out []byte, i int) []byte { return appendCommand(out, []byte("SADD"), []byte("s"), memberOf(i)) },
	"l": func(out []byte, i int) []byte { return appendCommand(out, []byte("RPUSH"), []byte("l"), memberOf(i)) },
}

// fillWith adds n elements in a scattered order.
func (b *bench) fillWith(s *server, n int, add func(out []byte, i int) []byte) error {
	return b.runPipelined(s, n, func(out []byte, _ *rand.Rand, _ []byte, i int) []byte {
		return add(out, int(uint64(i)*2654435761%uint64(n)))
	}, 0, isInteger)
}

// startPair starts Larder and redis-server with appendfsync everysec and the given directives.
func (b *bench) startPair(directives ...string) (p pair, err error) {
	directives = append([]string{"--appendfsync", "everysec"}, directives...)
	if p.larder, err = b.startLarder(directives...); err != nil {
		return p, err
	}
	if p.redis, err = b.startRedis(directives...); err != nil {
		p.larder.destroy()
	}
	return p, err
}

func (p pair) destroy() {
	p.larder.destroy()
	p.redis.destroy()
}

func (p pair) both() []*server { return []*server{p.larder, p.redis} }

// collections measures commands on large collections.
func (b *bench) collections() error {
	writes, err := b.startPair()
	if err != nil {
		return err
	}
	err = b.compareCommands(writes, collectionWrites, ", everysec")
	writes.destroy()
	if err != nil {
		return err
	}
	reads, err := b.startPair()
	if err != nil {
		return err
	}
	defer reads.destroy()
	for _, s := range reads.both() {
		for _, add := range adders {
			if err := b.fillWith(s, b.sizes.members, add); err != nil {
				return err
			}
		}
	}
	if err := b.compareCommands(reads, collectionReads, fmt.Sprintf(", %s members", number(float64(b.sizes.members)))); err != nil {
		return err
	}
	return b.compareSetOperations(reads)
}

// compareCommands measures the throughput of each command on both servers, in interleaved rounds.
func (b *bench) compareCommands(p pair, commands [][]string, suffix string) error {
	rates := make([][2][]float64, len(commands))
	requests := strconv.Itoa(int(b.sizes.seconds.Seconds() * 250_000))
	for range b.rounds {
		for i, command := range commands {
			for j, s := range p.both() {
				if err := b.awaitAllIdle(p.both()...); err != nil {
					return err
				}
				one, err := b.redisBenchmarkWith(s, append([]string{"-P", "16", "-n", requests, "-r", strconv.Itoa(b.sizes.members)}, command...)...)
				if err != nil {
					return err
				}
				rates[i][j] = append(rates[i][j], one.rate)
			}
		}
	}
	for i, command := range commands {
		name := command[0]
		if name == "ZRANGE" {
			name += " of 10 by rank"
			if len(command) > 4 {
				name = "ZRANGE of 10 by score"
			}
		}
		b.report.ratioOfRounds(name+", pipeline 16"+suffix, "/s", rates[i][0], rates[i][1], minCollectionRatio, false)
	}
	return nil
}

// compareSetOperations measures the throughput of commands that combine two whole collections.
func (b *bench) compareSetOperations(p pair) error {
	n := b.sizes.members
	for _, s := range p.both() {
		err := b.runPipelined(s, n, func(out []byte, _ *rand.Rand, _ []byte, i int) []byte {
			return appendCommand(out, []byte("SADD"), []byte("s2"), memberOf(i+n/2))
		}, 0, isInteger)
		for _, key := range []string{"za", "zb"} {
			if err == nil {
				err = b.runPipelined(s, n/10, func(out []byte, rng *rand.Rand, _ []byte, i int) []byte {
					return appendCommand(out, []byte("ZADD"), []byte(key), strconv.AppendInt(nil, rng.Int64N(1000), 10), memberOf(i*3/2))
				}, 0, isInteger)
			}
		}
		if err != nil {
			return err
		}
	}
	for _, work := range []struct{ name, command string }{
		{fmt.Sprintf("SINTER of two sets of %s", number(float64(n))), "SINTER s s2"},
		{fmt.Sprintf("ZUNIONSTORE of two sorted sets of %s", number(float64(n/10))), "ZUNIONSTORE zu 2 za zb"},
	} {
		var rates [2][]float64
		for range b.rounds + 2 {
			for j, s := range p.both() {
				took, err := b.timeCommand(s, work.command)
				if err != nil {
					return err
				}
				rates[j] = append(rates[j], 1/took.Seconds())
			}
		}
		b.report.ratioOfRounds(work.name, "/s", rates[0], rates[1], 1, false)
	}
	return nil
}

// timeCommand returns the time to send a command and read its whole reply.
func (b *bench) timeCommand(s *server, command string) (time.Duration, error) {
	conn, err := net.Dial("tcp", s.addr())
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(b.ctx, func() { _ = conn.Close() })()
	in := bufio.NewReaderSize(conn, 1<<16)
	begun := time.Now()
	if _, err := io.WriteString(conn, command+"\r\n"); err != nil {
		return 0, err
	}
	err = skipReply(in)
	return time.Since(begun), err
}

// maxMemberBytesRatio is the target memory per member, relative to redis-server.
const maxMemberBytesRatio = 0.6

// members measures the growth of the resident size per member.
func (b *bench) members() error {
	n := b.sizes.manyMembers
	for _, kind := range []struct{ key, name string }{{"z", "sorted set"}, {"h", "hash (16-byte fields and values)"}, {"s", "set"}} {
		p, err := b.startPair()
		if err != nil {
			return err
		}
		var bytes [2]float64
		for i, s := range p.both() {
			if bytes[i], err = b.bytesPerMember(s, n, adders[kind.key]); err != nil {
				break
			}
		}
		p.destroy()
		if err != nil {
			return err
		}
		b.report.ratio(fmt.Sprintf("resident bytes per member, %s of %s members of 16 bytes", kind.name, number(float64(n))), "bytes",
			bytes[0], bytes[1], maxMemberBytesRatio, true)
	}
	return nil
}

func (b *bench) bytesPerMember(s *server, n int, add func([]byte, int) []byte) (float64, error) {
	return b.rssGrowthPerItem(s, n, func() error { return b.fillWith(s, n, add) })
}

// rssGrowthPerItem returns the growth of the resident size per item while fill adds n items.
func (b *bench) rssGrowthPerItem(s *server, n int, fill func() error) (float64, error) {
	before, err := s.resident()
	if err != nil {
		return 0, err
	}
	if err := fill(); err != nil {
		return 0, err
	}
	if err := b.awaitAllIdle(s); err != nil {
		return 0, err
	}
	after, err := s.resident()
	return float64(after-before) / float64(n), err
}
