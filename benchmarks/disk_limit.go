package main

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/larder-db/larder/internal/sys/aio"
)

const (
	randomReadSize     = 4 << 10
	randomReadFileSize = 1 << 30 // at -disk-scale 1
	randomReadQueues   = 3       // the others keep the disk busy while one is refilled
)

// randomReadRate returns the direct random reads per second that one goroutine gets from the disk, over a fifth of a round.
func (b *bench) randomReadRate() (float64, error) {
	path, size := filepath.Join(b.dir, "random-reads"), int64(randomReadFileSize*b.diskOptions.scale)
	if info, err := os.Stat(path); err != nil || info.Size() < size {
		if err := writeRandomFile(path, size); err != nil {
			return 0, err
		}
	}
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	direct, err := aio.NewFile(f.Fd())
	if err != nil {
		return 0, err
	}
	var queues [randomReadQueues]*aio.Queue
	for i := range queues {
		if queues[i], err = aio.Acquire(); err != nil {
			return 0, err
		}
		defer queues[i].Release()
	}
	var inFlight [randomReadQueues]int
	reads, began := 0, time.Now()
	for i := 0; time.Since(began) < b.diskOptions.duration/5; i = (i + 1) % len(queues) {
		q := queues[i]
		q.Wait()
		for index := range inFlight[i] {
			if _, err := q.Result(index); err != nil {
				return 0, err
			}
			reads++
		}
		q.Reset()
		for inFlight[i] = 0; ; inFlight[i]++ {
			if _, ok := q.Add(direct, rand.Int64N(size/randomReadSize)*randomReadSize, randomReadSize); !ok {
				break
			}
		}
		q.Submit()
	}
	return float64(reads) / time.Since(began).Seconds(), nil
}

// writeRandomFile creates and syncs a file of at least size incompressible bytes.
func writeRandomFile(path string, size int64) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	random, chunk := rand.New(rand.NewPCG(1, 2)), make([]byte, 1<<20)
	for ; size > 0 && err == nil; size -= int64(len(chunk)) {
		randomize(random, chunk)
		_, err = f.Write(chunk)
	}
	return errors.Join(err, syncData(f), f.Close())
}
