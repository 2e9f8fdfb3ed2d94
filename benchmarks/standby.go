package main

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// standbyRate is the commands per second sent to the source. Half are SETs, which makes a million per minute.
const standbyRate = 2 * 1_000_000 / 60

// standby measures how far a standby lags behind a source under write load.
func (b *bench) standby() error {
	for _, interval := range []int{1, 10} {
		if err := b.standbyAge(interval); err != nil {
			return err
		}
	}
	return nil
}

// standbyAge measures the lag with the given backup-log-interval, in seconds.
func (b *bench) standbyAge(interval int) error {
	location := filepath.Join(b.dir, "source-"+strconv.Itoa(interval))
	source, err := b.startLarder("--backup-to", location, "--backup-log-interval", strconv.Itoa(interval))
	if err != nil {
		return err
	}
	defer source.destroy()
	if err := b.fill(source, b.sizes.keys, keyOf, valueBytes); err != nil {
		return err
	}
	if _, err := b.runLarder("backup", "now", "--addr", source.addr(), "--to", location); err != nil {
		return err
	}
	follower, err := b.startLarder("--follow-from", location)
	if err != nil {
		return err
	}
	defer follower.destroy()
	g := &generator{ctx: b.ctx}
	if err := g.connect(source.port, clients); err != nil {
		g.close()
		return err
	}
	stopLoad := g.runInBackground(phase{rate: standbyRate, next: getsAndSets(0.5, valueBytes, func() []byte { return keyOf(rand.IntN(b.sizes.keys)) })})
	defer stopLoad()
	var ages []float64
	time.Sleep(time.Duration(2*interval+5) * time.Second) // wait for the steady state
	for end := time.Now().Add(max(b.sizes.observation, time.Duration(3*interval)*time.Second)); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		age, err := follower.info("standby_age_seconds")
		if err != nil {
			return err
		}
		ages = append(ages, float64(age))
	}
	if _, err := stopLoad(); err != nil {
		return err
	}
	slices.Sort(ages)
	work := fmt.Sprintf("a standby while its source gets a million SETs a minute, backup-log-interval %d", interval)
	b.report.value(work+": median age", "s", median(ages), 0, 0)
	b.report.value(work+": maximum age", "s", ages[len(ages)-1], 0, 0)
	return nil
}
