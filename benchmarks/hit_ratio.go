package main

import (
	"bufio"
	"math/rand/v2"
	"time"
)

// hitRatioStep is the sampling interval of the hit ratio. A hit is a GET that does not read the store.
const hitRatioStep = 200 * time.Millisecond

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
		case <-time.After(hitRatioStep):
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
