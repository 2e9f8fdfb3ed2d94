package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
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
