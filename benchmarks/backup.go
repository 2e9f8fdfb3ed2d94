package main

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

// Targets of the backup benchmark.
const (
	maxBackupSizeRatio = 0.7 // relative to redis-server's RDB file
	maxBackupP99Ratio  = 1.5 // client p99 during backups, relative to the baseline
	maxRestoreSeconds  = 10  // until the first reply
)

// letters is the alphabet of the values, which makes them compressible by a quarter.
const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+/"

// backup compares the size and restore time of a backup with those of an RDB file of the same keys, and measures the effect of backups
// and log archiving on client latency.
func (b *bench) backup() error {
	n := b.sizes.manyKeys
	larder, err := b.startLarder("--appendfsync", "everysec", "--enable-protected-configs", "yes")
	if err != nil {
		return err
	}
	defer larder.destroy()
	redis, err := b.start("redis-server", []string{b.redis, "--save", ""})
	if err != nil {
		return err
	}
	defer redis.destroy()
	for _, s := range []*server{larder, redis} {
		if err := b.fillLetters(s, n); err != nil {
			return err
		}
	}
	if err := b.awaitAllIdle(larder, redis); err != nil {
		return err
	}
	location := filepath.Join(b.dir, "backups")
	took, err := b.runLarder("backup", "now", "--addr", larder.addr(), "--to", location)
	if err != nil {
		return err
	}
	ours, err := dirSize(location)
	if err != nil {
		return err
	}
	if err := b.runCommand(redis, '+', "SAVE"); err != nil {
		return err
	}
	theirs, err := dirSize(redis.dir)
	if err != nil {
		return err
	}
	keys := number(float64(n))
	b.report.value(fmt.Sprintf("larder backup now of %s keys", keys), "s", took.Seconds(), 0, 0)
	b.report.ratio("backup size, compared with a compressed RDB file", "MB", float64(ours)/1e6, float64(theirs)/1e6, maxBackupSizeRatio, true)
	if err := b.measureRestore(location, redis, n); err != nil {
		return err
	}
	redis.destroy()
	return b.backupsUnderLoad(larder)
}

// fillLetters sets n keys to random letters.
func (b *bench) fillLetters(s *server, n int) error {
	return b.runPipelined(s, n, func(out []byte, rng *rand.Rand, value []byte, i int) []byte {
		for i := range value {
			value[i] = letters[rng.IntN(len(letters))]
		}
		return appendCommand(out, []byte("SET"), keyOf(i), value)
	}, valueBytes, func(reply []byte) bool { return reply[0] == '+' })
}

// runLarder runs a larder subcommand and returns its duration.
func (b *bench) runLarder(args ...string) (time.Duration, error) {
	return timeProcess(exec.CommandContext(b.ctx, b.larder, args...), os.DevNull)
}

// dirSize returns the total size of the files under dir.
func dirSize(dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		i, err := e.Info()
		if err == nil {
			size += i.Size()
		}
		return err
	})
	return size, err
}

// measureRestore measures the time to restore, start and serve a GET, compared with redis-server loading its RDB file.
func (b *bench) measureRestore(location string, redis *server, n int) error {
	request, wantPrefix := string(appendCommand(nil, []byte("GET"), keyOf(n/2))), fmt.Sprintf("$%d\r\n", valueBytes)
	var ours, theirs []time.Duration
	for range min(3, b.rounds) {
		redis.kill()
		begin := time.Now()
		if err := redis.launch(); err != nil {
			return err
		}
		if err := redis.await(b.ctx, request, wantPrefix); err != nil {
			return err
		}
		theirs = append(theirs, time.Since(begin))
		took, err := b.restoreOnce(location, request, wantPrefix)
		if err != nil {
			return err
		}
		ours = append(ours, took)
	}
	b.report.value(fmt.Sprintf("restore of %s keys from a directory until the first GET reply, compared with loading an RDB file", number(float64(n))), "s",
		median(ours).Seconds(), median(theirs).Seconds(), maxRestoreSeconds)
	return nil
}

func (b *bench) restoreOnce(location, request, wantPrefix string) (time.Duration, error) {
	s, err := b.prepare("larder", []string{b.larder, "server"})
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(s.dir) }() // the parent is removed at the end in any case
	begin := time.Now()
	if _, err := b.runLarder("restore", location, "--dir", s.dir); err != nil {
		return 0, err
	}
	if err := s.launch(); err != nil {
		return 0, err
	}
	defer s.kill()
	err = s.await(b.ctx, request, wantPrefix)
	return time.Since(begin), err
}

// backupsUnderLoad compares the latency of a GET/SET mix at half load with and without continuous backups and log archiving.
func (b *bench) backupsUnderLoad(s *server) error {
	full, err := b.runMix(s, 0, b.sizes.mix/2)
	if err != nil {
		return err
	}
	rate := float64(len(full)) / (b.sizes.mix / 2).Seconds() / 2
	var with, without, ratios []float64
	taken := 0
	for round := range b.rounds {
		if err := b.awaitAllIdle(s); err != nil {
			return err
		}
		latencies, err := b.runMix(s, rate, b.sizes.mix)
		if err != nil {
			return err
		}
		without = append(without, percentile(latencies, 99))
		location := filepath.Join(b.dir, "archive-"+strconv.Itoa(round))
		if err := b.runCommand(s, '+', "CONFIG", "SET", "backup-to", location); err != nil {
			return err
		}
		stop := b.startBackupLoop(s, location)
		latencies, err = b.runMix(s, rate, b.sizes.mix)
		n, failed := stop()
		taken += n
		for _, err := range []error{err, failed, b.runCommand(s, '+', "CONFIG", "SET", "backup-to", ""), os.RemoveAll(location)} {
			if err != nil {
				return err
			}
		}
		with = append(with, percentile(latencies, 99))
		ratios = append(ratios, with[round]/without[round])
	}
	work := fmt.Sprintf("p99 of a GET/SET mix at half load (%s/s)", number(rate))
	b.report.valueOfRounds(work+", no backups", "ms", without, nil, 0)
	b.report.valueOfRounds(work+", backups back to back and the log archived", "ms", with, nil, 0)
	b.report.valueOfRounds("ratio of these two p99 latencies", "", ratios, nil, maxBackupP99Ratio)
	b.report.note("%d backups completed during the measurement.", taken)
	return nil
}

// startBackupLoop takes backups back to back. stop waits for the current one and returns the number taken.
func (b *bench) startBackupLoop(s *server, location string) (stop func() (int, error)) {
	ended, result := make(chan struct{}), make(chan error, 1)
	taken := 0
	go func() {
		for {
			if _, err := b.runLarder("backup", "now", "--addr", s.addr(), "--to", location); err != nil {
				result <- err
				return
			}
			taken++
			select {
			case <-ended:
				result <- nil
				return
			default:
			}
		}
	}()
	return func() (int, error) {
		close(ended)
		err := <-result
		return taken, err
	}
}
