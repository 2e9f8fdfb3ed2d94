package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
)

// Targets of the memory benchmark.
const (
	maxKeyOverheadBytes = 36
	maxMemberBytesRatio = 0.6 // relative to redis-server
)

// shortKeyBytes is the length of shortKeyOf's keys.
const shortKeyBytes = 11

// shortKeyOf returns the i-th short key.
func shortKeyOf(i int) []byte { return fmt.Appendf(nil, "%011d", i) }

// memberOf returns the i-th member, which has 16 bytes.
func memberOf(i int) []byte { return fmt.Appendf(nil, "memb%012d", i) }

// collectionKinds have the command that adds the i-th member to a collection.
var collectionKinds = []struct {
	name string
	add  func(out []byte, i int) []byte
}{
	{"sorted set", func(out []byte, i int) []byte {
		return appendCommand(out, []byte("ZADD"), []byte("z"), strconv.AppendInt(nil, int64(i), 10), memberOf(i))
	}},
	{"hash (16-byte fields and values)", func(out []byte, i int) []byte {
		return appendCommand(out, []byte("HSET"), []byte("h"), memberOf(i), memberOf(i))
	}},
	{"set", func(out []byte, i int) []byte { return appendCommand(out, []byte("SADD"), []byte("s"), memberOf(i)) }},
}

// memory measures the growth of the resident size per key and per member, beside redis-server.
func (b *bench) memory() error {
	n := b.sizes.manyItems
	ours, theirs, err := b.bytesPerItem(n, func(s *server) error { return b.fill(s, n, shortKeyOf, valueBytes) })
	if err != nil {
		return err
	}
	const payload = shortKeyBytes + valueBytes
	b.report.value(fmt.Sprintf("memory per key over key and value, %s keys of %d + %d bytes", number(float64(n)), shortKeyBytes, valueBytes),
		"bytes", ours-payload, theirs-payload, maxKeyOverheadBytes)
	for _, kind := range collectionKinds {
		scattered := func(out []byte, _ *rand.Rand, _ []byte, i int) []byte {
			return kind.add(out, int(uint64(i)*2654435761%uint64(n)))
		}
		ours, theirs, err := b.bytesPerItem(n, func(s *server) error {
			return b.runPipelined(s, n, scattered, 0, func(reply []byte) bool { return reply[0] == ':' })
		})
		if err != nil {
			return err
		}
		b.report.ratio(fmt.Sprintf("resident bytes per member, %s of %s members of 16 bytes", kind.name, number(float64(n))),
			"bytes", ours, theirs, maxMemberBytesRatio, true)
	}
	return nil
}

// bytesPerItem returns by how much a new Larder and a new redis-server grow per item, while fill adds n items.
func (b *bench) bytesPerItem(n int, fill func(*server) error) (larder, redis float64, err error) {
	measure := func(start func(directives ...string) (*server, error)) (float64, error) {
		s, err := start("--appendfsync", "everysec")
		defer s.destroy()
		if err != nil {
			return 0, err
		}
		before, err := s.resident()
		if err != nil {
			return 0, err
		}
		if err := fill(s); err != nil {
			return 0, err
		}
		if err := b.awaitAllIdle(s); err != nil {
			return 0, err
		}
		after, err := s.resident()
		return float64(after-before) / float64(n), err
	}
	if larder, err = measure(b.startLarder); err != nil {
		return 0, 0, err
	}
	redis, err = measure(b.startRedis)
	return larder, redis, err
}
