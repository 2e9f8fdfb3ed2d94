package simulation

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"time"
)

const (
	omittedDB       = 14
	omittedKeys     = 40
	omittedPattern  = "omitted:*"
	omittedInterval = 100 * time.Millisecond // between writes
	// backupSwitchInterval is the time between two changes of the setting. Half of them are undone at once.
	backupSwitchInterval = 4 * time.Second
)

// omitted appends to keys in a database whose setting BACKUP keeps changing. By the last setting, a copy must have either exactly
// these keys, or none. The other workloads check that their databases are not affected.
type omitted struct {
	owner *Run
	rng   *rand.Rand
	want  map[string]string // the result of dump for a copy
}

func newOmitted(r *Run) workload { return &omitted{owner: r, rng: newRand(r.Seed, "no-backup")} }

func backupSetting(value string) []string {
	return []string{"DB.CONFIG", strconv.Itoa(omittedDB), "BACKUP", value}
}

// configure sets BACKUP in the healthy source, and waits for the move.
func (w *omitted) configure(value string) error {
	c := w.owner.source.newClient(0)
	defer c.close()
	if _, err := c.retry(backupSetting(value)...); err != nil {
		return err
	}
	return w.owner.source.AwaitHealthy()
}

func (w *omitted) setup() error {
	if err := w.owner.protect(omittedDB); err != nil {
		return err
	}
	return w.configure(pick(w.rng, "no", "no", "yes"))
}

func (w *omitted) run(stop <-chan struct{}) {
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		c, sent := w.owner.source.newClient(omittedDB), 0
		defer c.close()
		every(omittedInterval, stop, func() {
			sent++
			_, _ = c.do("APPEND", "omitted:"+strconv.Itoa(sent%omittedKeys), strconv.Itoa(sent)) // faults make writes fail
		})
	})
	c := w.owner.source.newClient(0)
	defer c.close()
	every(backupSwitchInterval, stop, func() {
		c.timeout = pick(w.rng, clientTimeout, randomDuration(w.rng, time.Second)+pollInterval) // the next change may interrupt the move
		for range 1 + w.rng.IntN(2) {
			_, _ = c.do(backupSetting(pick(w.rng, "no", "yes"))...) // likewise
		}
	})
}

func (w *omitted) verify() (err error) {
	time.Sleep(lateChangeTimeout)
	last := pick(w.rng, "no", "yes")
	if err := w.configure(last); err != nil {
		return err
	}
	c := w.owner.source.newClient(omittedDB)
	defer c.close()
	if w.want, err = c.dump(omittedPattern); err != nil || last == "yes" {
		return err
	}
	// The source must equal its standby. The archive omits these deletions too, so they cannot hide keys that the standby has.
	for key := 0; key < omittedKeys && w.owner.standby != nil && err == nil; key++ {
		_, err = c.retry("DEL", "omitted:"+strconv.Itoa(key))
	}
	w.want = nil
	return err
}

func (w *omitted) checkLiveness() error { return nil }

func (w *omitted) verifyCopy(c *Cluster) error {
	return database{c, omittedDB}.compareDump(omittedPattern, w.want)
}
