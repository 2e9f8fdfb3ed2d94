package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// The warmup benchmark measures how quickly a server with a tenth of its data in memory regains its hit ratio after a restart. Clients
// send GETs at a fixed rate with a Zipf distribution, and a hit is a GET that does not read the store. The server is restarted cleanly
// twice: with its saved list of hot data, and without.

const (
	warmupRate      = 10_000                 // GETs per second after the restart
	preRestartRate  = 60_000                 // GETs per second before it, to stabilize the front
	warmupStep      = 200 * time.Millisecond // sampling interval of the hit ratio
	warmupRecovered = 0.95                   // fraction of the earlier hit ratio that counts as recovered
	maxWarmupRatio  = 0.1                    // target time, relative to a restart without the list
)

func (b *bench) warmup() error {
	maxmemory := b.sizes.warmupMax
	n := int(10 * maxmemory / 100) // about 100 bytes per key
	s, err := b.startLarder("--appendfsync", "everysec", "--maxmemory", fmt.Sprint(maxmemory))
	defer s.destroy()
	if err != nil {
		return err
	}
	if err := b.fill(s, n, keyOf, valueBytes); err != nil {
		return err
	}
	trace := newZipf(n, rand.New(rand.NewPCG(7, 7)))
	before := 0.0
	if _, err := b.sampleHitRatio(s, trace, preRestartRate, func(elapsed time.Duration, hitRatio float64) bool {
		before = hitRatio + (before-hitRatio)*0.95 // moving average over the last few seconds
		return elapsed < b.sizes.warmupUse
	}); err != nil {
		return err
	}
	var took [2]time.Duration
	for i := range took {
		if err := s.stop(); err != nil {
			return err
		}
		if lists, err := filepath.Glob(filepath.Join(s.dir, "hot-*")); err != nil || i == 1 {
			for _, list := range lists {
				_ = os.Remove(list) // a failure would show in the hit ratios
			}
		}
		if err := s.launch(); err != nil {
			return err
		}
		if err := s.await(b.ctx, "PING\r\n", "+PONG"); err != nil {
			return err
		}
		if took[i], err = b.sampleHitRatio(s, trace, warmupRate, func(elapsed time.Duration, hitRatio float64) bool {
			return hitRatio < warmupRecovered*before && elapsed < b.sizes.warmupUse
		}); err != nil {
			return err
		}
	}
	work := fmt.Sprintf("restart with %s keys, a tenth in memory, Zipf %.1f: until the front's hit ratio is back at %.0f %%", number(float64(n)), zipfExponent, 100*warmupRecovered)
	b.report.value(work, "s", took[0].Seconds(), 0, 0)
	b.report.value(work+", relative to a restart without the hot list", "times", took[0].Seconds()/took[1].Seconds(), 0, maxWarmupRatio)
	b.report.note("The front's hit ratio before the restart was %.1f %%. Without the hot list, it recovered after %.1f s.", 100*before, took[1].Seconds())
	return nil
}

// sampleHitRatio sends GETs at a rate, and passes the front's hit ratio in each interval to more until that returns false. It returns
// the elapsed time.
func (b *bench) sampleHitRatio(s *server, trace *zipf, rate int, more func(elapsed time.Duration, hitRatio float64) bool) (time.Duration, error) {
	t, err := b.connect(s, clients)
	defer t.close()
	if err != nil {
		return 0, err
	}
	begun, done := time.Now(), make(chan struct{})
	errs := make(chan error, 1)
	go func() {
		errs <- t.all(func(i int, c *respConn) error { return sendGets(c, trace, i, rate, done) })
	}()
	misses, commands, err := s.frontMisses()
	for running := true; running && err == nil; {
		select {
		case err = <-errs:
			return 0, err
		case <-time.After(warmupStep):
		}
		var missed, all int
		if missed, all, err = s.frontMisses(); err == nil {
			running = more(time.Since(begun), 1-float64(missed-misses)/float64(max(all-commands, 1)))
			misses, commands = missed, all
		}
	}
	close(done)
	if e := <-errs; err == nil {
		err = e
	}
	return time.Since(begun), err
}

// frontMisses returns the number of reads that missed the front, and the total number of commands.
func (s *server) frontMisses() (misses, commands int, err error) {
	if misses, err = s.info("front_misses"); err == nil {
		commands, err = s.info("total_commands_processed")
	}
	return misses, commands, err
}

// sendGets sends one connection's share of the GETs until done is closed. Replies are read concurrently, so that a slow one does not
// delay later requests.
func sendGets(c *respConn, trace *zipf, i, rate int, done chan struct{}) error {
	const batch = 4
	own := &zipf{sums: trace.sums, ranks: trace.ranks, rng: rand.New(rand.NewPCG(uint64(i), uint64(time.Now().UnixNano())))}
	pending := make(chan struct{}, 1<<16)
	read := make(chan error, 1)
	go func() {
		in, reply := bufio.NewReader(c.in), []byte(nil)
		for range pending {
			var err error
			if reply, err = readReply(in, reply[:0]); err != nil {
				read <- err
				return
			}
		}
		read <- nil
	}()
	period := time.Second * clients * batch / time.Duration(rate)
	var out []byte
	for due := time.Now().Add(period * time.Duration(i) / clients); ; due = due.Add(period) {
		select {
		case err := <-read:
			return err
		case <-done:
			close(pending)
			return <-read
		case <-time.After(time.Until(due)):
		}
		out = out[:0]
		for range batch {
			out = appendCommand(out, []byte("GET"), keyOf(own.next()))
		}
		if _, err := c.Write(out); err != nil {
			return err
		}
		for range batch {
			pending <- struct{}{}
		}
	}
}

// stop shuts the server down with SIGTERM.
func (s *server) stop() error {
	if err := s.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-s.exited:
		return nil
	case <-time.After(time.Minute):
		return fmt.Errorf("%s does not stop", s.name)
	}
}
