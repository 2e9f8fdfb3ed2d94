package main

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"time"
)

// maxCheckpointDelay is the target for the milliseconds that checkpoints add to the p99.9.
const maxCheckpointDelay = 5

// smoothness compares the p99.9 of a GET/SET mix at half load with and without continuous checkpoints.
func (b *bench) smoothness() error {
	// Disable automatic checkpoints.
	s, err := b.startLarder("--appendfsync", "everysec", "--save", "", "--checkpoint-interval", "0",
		"--checkpoint-log-bytes", fmt.Sprint(math.MaxInt64))
	defer s.destroy()
	if err != nil {
		return err
	}
	if err := b.fill(s, b.sizes.keys, keyOf, valueBytes); err != nil {
		return err
	}
	if err := b.awaitAllIdle(s); err != nil {
		return err
	}
	full, err := b.runMix(s, 0, b.sizes.mix/2)
	if err != nil {
		return err
	}
	rate := float64(len(full)) / (b.sizes.mix / 2).Seconds() / 2
	var with, without, added, checkpoints []float64
	for range b.rounds {
		if err := b.awaitAllIdle(s); err != nil {
			return err
		}
		latencies, err := b.runMix(s, rate, b.sizes.mix)
		if err != nil {
			return err
		}
		without = append(without, percentile(latencies, 99.9))
		stop := b.startCheckpointLoop(s)
		latencies, err = b.runMix(s, rate, b.sizes.mix)
		checkpoints = append(checkpoints, float64(stop()))
		if err != nil {
			return err
		}
		with = append(with, percentile(latencies, 99.9))
		added = append(added, with[len(with)-1]-without[len(without)-1])
	}
	work := fmt.Sprintf("p99.9 of a GET/SET mix at half load (%s/s)", number(rate))
	b.report.valueOfRounds(work+", no checkpoints", "ms", without, nil, 0)
	b.report.valueOfRounds(work+", checkpoints back to back", "ms", with, nil, 0)
	b.report.valueOfRounds("increase of that p99.9 with checkpoints", "ms", added, nil, maxCheckpointDelay)
	b.report.note("There were %.0f checkpoints in %v. The target assumes a spare core; the load generator and the server share %d.",
		median(checkpoints), b.sizes.mix, runtime.NumCPU())
	return nil
}

// startCheckpointLoop requests checkpoints back to back. The returned function stops it and returns the number started.
func (b *bench) startCheckpointLoop(s *server) func() int {
	ctx, cancel := context.WithCancel(b.ctx)
	result := make(chan int)
	go func() {
		started := 0
		ticker := time.NewTicker(100 * time.Millisecond)
		defer ticker.Stop()
		for {
			// BGSAVE fails while a checkpoint is in progress.
			if s.probe("BGSAVE\r\n", "+Background") == nil {
				started++
			}
			select {
			case <-ctx.Done():
				result <- started
				return
			case <-ticker.C:
			}
		}
	}()
	return func() int {
		cancel()
		return <-result
	}
}
