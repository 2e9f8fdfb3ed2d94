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

// Targets of backups.
const (
	backupSize    = 0.7 // of redis-server's RDB file
	backupLatency = 1.5 // p99 of clients meanwhile, of what it is without
	restoreTime   = 10  // seconds until the first answer
)

// letters are what the values of backups consist of: a quarter of them can be compressed away.
const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+/"

// backup measures the size of a backup beside redis-server's RDB file of the same keys, how soon either is served again, and what
// clients feel of backups and of a log that is archived.
func (b *bench) backup() error {
	n := b.sizes.manyKeys
	larder, err := b.startLarder("--appendfsync", "everysec", "--enable-protected-configs", "yes")
	if err != nil {
		return err
	}
	defer larder.end()
	redis, err := b.start("redis-server", []string{b.redis, "--save", ""})
	if err != nil {
		return err
	}
	defer redis.end()
	for _, s := range []*server{larder, redis} {
		if err := b.fillLetters(s, n); err != nil {
			return err
		}
	}
	if err := b.rest(larder, redis); err != nil {
		return err
	}
	place := filepath.Join(b.dir, "backups")
	took, err := b.tool("backup", "now", "--addr", larder.addr(), "--to", place)
	if err != nil {
		return err
	}
	ours, err := sizeOf(place)
	if err != nil {
		return err
	}
	if err := b.once(redis, '+', "SAVE"); err != nil {
		return err
	}
	theirs, err := sizeOf(redis.dir)
	if err != nil {
		return err
	}
	keys := number(float64(n))
	b.report.figure(fmt.Sprintf("larder backup now of %s keys", keys), "s", took.Seconds(), 0, 0)
	b.report.ratio("its size, beside a compressed RDB file", "MB", float64(ours)/1e6, float64(theirs)/1e6, backupSize, true)
	if err := b.restores(place, redis, n); err != nil {
		return err
	}
	redis.end()
	return b.backupsUnderLoad(larder)
}

// fillLetters sets n keys to random letters.
func (b *bench) fillLetters(s *server, n int) error {
	return b.inParts(s, n, func(out []byte, rng *rand.Rand, value []byte, i int) []byte {
		for i := range value {
			value[i] = letters[rng.IntN(len(letters))]
		}
		return appendCommand(out, []byte("SET"), keyOf(i), value)
	}, valueBytes, func(reply []byte) bool { return reply[0] == '+' })
}

// tool runs a command of larder's.
func (b *bench) tool(args ...string) (time.Duration, error) {
	return timed(exec.CommandContext(b.ctx, b.larder, args...), os.DevNull)
}

// sizeOf is how many bytes the files below a folder have.
func sizeOf(dir string) (size int64, err error) {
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

// restores measures a restore and a start until the first answer, beside the start of redis-server with its file.
func (b *bench) restores(place string, redis *server, n int) error {
	question, answer := string(appendCommand(nil, []byte("GET"), keyOf(n/2))), fmt.Sprintf("$%d\r\n", valueBytes)
	var ours, theirs []time.Duration
	for range min(3, b.rounds) {
		redis.kill()
		begin := time.Now()
		if err := redis.launch(); err != nil {
			return err
		}
		if err := redis.await(b.ctx, question, answer); err != nil {
			return err
		}
		theirs = append(theirs, time.Since(begin))
		took, err := b.restoreOnce(place, question, answer)
		if err != nil {
			return err
		}
		ours = append(ours, took)
	}
	b.report.figure(fmt.Sprintf("restore of %s keys from a folder until the first answered GET; load of an RDB file", number(float64(n))), "s",
		median(ours).Seconds(), median(theirs).Seconds(), restoreTime)
	return nil
}

func (b *bench) restoreOnce(place, question, answer string) (time.Duration, error) {
	s, err := b.prepare("larder", []string{b.larder, "server"})
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(s.dir) }() // the whole folder goes at the end in any case
	begin := time.Now()
	if _, err := b.tool("restore", place, "--dir", s.dir); err != nil {
		return 0, err
	}
	if err := s.launch(); err != nil {
		return 0, err
	}
	defer s.kill()
	err = s.await(b.ctx, question, answer)
	return time.Since(begin), err
}

// backupsUnderLoad compares the latencies of a mix at half load while backups follow one another and the log is archived with
// those while there is neither.
func (b *bench) backupsUnderLoad(s *server) error {
	full, err := b.mix(s, 0, b.sizes.mix/2)
	if err != nil {
		return err
	}
	rate := float64(len(full)) / (b.sizes.mix / 2).Seconds() / 2
	var with, without, ratios []float64
	taken := 0
	for round := range b.rounds {
		if err := b.rest(s); err != nil {
			return err
		}
		latencies, err := b.mix(s, rate, b.sizes.mix)
		if err != nil {
			return err
		}
		without = append(without, percentile(latencies, 99))
		place := filepath.Join(b.dir, "archive-"+strconv.Itoa(round))
		if err := b.once(s, '+', "CONFIG", "SET", "backup-to", place); err != nil {
			return err
		}
		stop := b.backUpAgainAndAgain(s, place)
		latencies, err = b.mix(s, rate, b.sizes.mix)
		n, failed := stop()
		taken += n
		for _, err := range []error{err, failed, b.once(s, '+', "CONFIG", "SET", "backup-to", ""), os.RemoveAll(place)} {
			if err != nil {
				return err
			}
		}
		with = append(with, percentile(latencies, 99))
		ratios = append(ratios, with[round]/without[round])
	}
	work := fmt.Sprintf("p99 of a GET/SET mix at half load (%s/s)", number(rate))
	b.report.figureOfRounds(work+", no backups", "ms", without, nil, 0)
	b.report.figureOfRounds(work+", backups back to back and the log archived", "ms", with, nil, 0)
	b.report.figureOfRounds("how many times as long that is", "", ratios, nil, backupLatency)
	b.report.note("%d backups ended meanwhile.", taken)
	return nil
}

// backUpAgainAndAgain takes one backup after the other until the returned function is called, which waits for the last one, and
// returns how many there were.
func (b *bench) backUpAgainAndAgain(s *server, place string) (stop func() (int, error)) {
	ended, result := make(chan struct{}), make(chan error, 1)
	taken := 0
	go func() {
		for {
			if _, err := b.tool("backup", "now", "--addr", s.addr(), "--to", place); err != nil {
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
