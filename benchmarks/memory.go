package main

import (
	"fmt"
	"time"
)

// maxStartSeconds is the target for the time from a start to the first reply.
const maxStartSeconds = 1

// keyBytes is the length of shortKeyOf's keys.
const keyBytes = 11

// memoryAndRestart fills both servers with small keys, and measures the memory per key and the restart time after a kill.
func (b *bench) memoryAndRestart() error {
	n := b.sizes.manyKeys
	larder, err := b.startLarder("--appendfsync", "everysec")
	defer larder.destroy()
	if err != nil {
		return err
	}
	ours, err := b.bytesPerKey(larder, n)
	if err != nil {
		return err
	}
	redis, err := b.startRedis("--appendfsync", "everysec")
	defer redis.destroy()
	if err != nil {
		return err
	}
	theirs, err := b.bytesPerKey(redis, n)
	if err != nil {
		return err
	}
	b.report.value(fmt.Sprintf("memory per key over key and value, %s keys of %d + %d bytes",
		number(float64(n)), keyBytes, valueBytes), "bytes", ours, theirs, 36)

	oursRestart, err := b.restartTime(larder, n)
	if err != nil {
		return err
	}
	theirsRestart, err := b.restartTime(redis, n)
	if err != nil {
		return err
	}
	b.report.value(fmt.Sprintf("start to first answered GET after kill -9, %s keys", number(float64(n))), "s",
		oursRestart.Seconds(), theirsRestart.Seconds(), maxStartSeconds)
	return nil
}

// bytesPerKey returns the growth of the resident size per key, excluding the bytes of the key and value.
func (b *bench) bytesPerKey(s *server, n int) (float64, error) {
	before, err := s.resident()
	if err != nil {
		return 0, err
	}
	if err := b.fill(s, n, shortKeyOf, valueBytes); err != nil {
		return 0, err
	}
	if err := b.awaitAllIdle(s); err != nil {
		return 0, err
	}
	after, err := s.resident()
	return float64(after-before)/float64(n) - keyBytes - valueBytes, err
}

// restartTime returns the median time to restart after a kill, with recent writes that are only in the log.
func (b *bench) restartTime(s *server, n int) (time.Duration, error) {
	var times []time.Duration
	for range min(3, b.rounds) {
		if err := b.fill(s, n/10, shortKeyOf, valueBytes); err != nil {
			return 0, err
		}
		s.kill()
		before := time.Now()
		if err := s.launch(); err != nil {
			return 0, err
		}
		request := appendCommand(nil, []byte("GET"), shortKeyOf(n/2))
		if err := s.await(b.ctx, string(request), fmt.Sprintf("$%d\r\n", valueBytes)); err != nil {
			return 0, err
		}
		times = append(times, time.Since(before))
	}
	return median(times), nil
}
