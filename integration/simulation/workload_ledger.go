package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/history"
)

const (
	ledgerDB       = 5
	ledgerKeys     = 24
	ledgerInterval = 100 * time.Millisecond
	scanInterval   = 400 * time.Millisecond // between the pages of an iteration
	scanPages      = 8
	ledgerRestores = 3
)

// ledger is a set of keys in all shards that exist throughout a run, and whose values are the times of their writes. It
// checks that a completed SCAN has missed none of them, and that a restore to any time has their values of that time.
type ledger struct {
	owner *Run
	db    int

	mu        sync.Mutex
	acked     [ledgerKeys][]ledgerWrite
	times     []time.Time // candidates for restores; changes of topology come first
	violation error
}

// ledgerWrite is an acknowledged write, with its times in Unix milliseconds.
type ledgerWrite struct{ sent, acked int64 }

func newLedger(r *Run) workload {
	r.ledger = &ledger{owner: r, db: r.durableDB(ledgerDB)}
	return r.ledger
}

func ledgerKey(i int) string { return "ledger:" + strconv.Itoa(i) }

// write sets a key to the current time.
func (l *ledger) write(key int, c *client) error {
	sent := time.Now().UnixMilli()
	// A delayed write must not replace a later one.
	const script = `if tonumber(redis.call('GET', KEYS[1]) or 0) < tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[1]) end`
	_, err := c.do(eval(script, ledgerKey(key), strconv.FormatInt(sent, 10))...)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.acked[key] = append(l.acked[key], ledgerWrite{sent, time.Now().UnixMilli()})
	}
	return err
}

func (l *ledger) setup() error {
	if l.db != 0 {
		if err := l.owner.protect(l.db); err != nil {
			return err
		}
	}
	c := l.owner.source.newClient(l.db)
	defer c.close()
	for key := range ledgerKeys {
		if err := eventually("the ledger cannot be written", func() error { return l.write(key, c) }); err != nil {
			return err
		}
	}
	return nil
}

func (l *ledger) run(stop <-chan struct{}) {
	var scanners sync.WaitGroup
	defer scanners.Wait()
	for node := range l.owner.source.Members {
		scanners.Go(func() {
			c := l.owner.source.newClient(l.db)
			defer c.close()
			every(scanInterval, stop, func() { l.scan(c, node) })
		})
	}
	c, rng, begun := l.owner.source.newClient(l.db), newRand(l.owner.Seed, "ledger"), time.Now()
	defer c.close()
	every(ledgerInterval, stop, func() { _ = l.write(rng.IntN(ledgerKeys), c) }) // faults make writes fail
	for range ledgerRestores {
		l.noteTime(begun.Add(time.Duration(rng.Int64N(int64(time.Since(begun)) + 1))))
	}
}

func (l *ledger) noteTime(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times = append(l.times, at)
}

// scan runs one slow iteration on a node. Unless it fails, it must return the keys that the node served at its start.
func (l *ledger) scan(c *client, node int) {
	var probes [][]string
	for key := range ledgerKeys {
		probes = append(probes, []string{"EXISTS", ledgerKey(key)})
	}
	replies, err := c.send(node, [][]string{{"DBSIZE"}})
	if err != nil || replies[0].IsError() {
		return
	}
	size, _ := strconv.Atoi(replies[0].Text)
	page := func(cursor string) []string {
		return []string{"SCAN", cursor, "MATCH", "ledger:*", "COUNT", strconv.Itoa(size/scanPages + 1)}
	}
	begun := time.Now()
	if replies, err = c.send(node, slices.Concat(probes, [][]string{page("0")}, probes)); err != nil {
		return
	}
	missing := map[string]bool{}
	for key := range ledgerKeys {
		if !replies[key].IsError() && !replies[ledgerKeys+1+key].IsError() {
			missing[ledgerKey(key)] = true
		}
	}
	for reply := replies[ledgerKeys]; !reply.IsError(); reply = replies[0] {
		for _, key := range reply.Elements[1].Elements {
			delete(missing, key.Text)
		}
		if reply.Elements[0].Text == "0" {
			if len(missing) > 0 {
				l.mu.Lock()
				defer l.mu.Unlock()
				l.violation = fmt.Errorf("a SCAN of %s from %s to %s has missed %v", c.Members[node].name(), begun.Format(time.StampMilli), time.Now().Format(time.StampMilli), missing)
			}
			return
		}
		time.Sleep(scanInterval)
		if replies, err = c.send(node, [][]string{page(reply.Elements[0].Text)}); err != nil {
			return
		}
	}
}

func (l *ledger) verify() error { return errors.Join(l.violation, l.verifyCopy(l.owner.source)) }

func (l *ledger) checkLiveness() error { return nil }

func (l *ledger) verifyCopy(c *Cluster) error { return l.verifyValues(c, time.Now(), time.Now()) }

// verifyValues checks that a cluster has the writes that were acknowledged by from, and none that was sent after until.
func (l *ledger) verifyValues(c *Cluster, from, until time.Time) error {
	client := c.newClient(l.db)
	defer client.close()
	for key, writes := range l.acked {
		reply, err := client.retry("GET", ledgerKey(key))
		if err != nil {
			return err
		}
		var oldest int64
		for _, w := range writes {
			if w.acked <= from.UnixMilli() {
				oldest = w.sent
			}
		}
		if got, _ := strconv.ParseInt(reply.Text, 10, 64); got < oldest || got > until.UnixMilli() {
			return fmt.Errorf("%s is %q, want %d to %d", ledgerKey(key), reply.Text, oldest, until.UnixMilli())
		}
	}
	return nil
}

// verifyRestores restores some of the noted times. Only faults excuse a time that is not restorable. The source has stopped.
func (l *ledger) verifyRestores() error {
	r := l.owner
	h, err := r.readArchive()
	if err != nil {
		return err
	}
	margin := time.Millisecond
	if r.Features["clock"] {
		margin = clockMargin
	}
	var times []time.Time
	spans := h.Spans() // verifyArchive has found some
	for _, at := range l.times {
		ms := at.UnixMilli()
		switch {
		case slices.ContainsFunc(spans, func(s backup.Span) bool { return s.From <= ms && ms <= s.To }):
			times = append(times, at)
		case spans[0].From < ms && ms < spans[len(spans)-1].To && !r.mayLoseArchivedLog(h):
			return fmt.Errorf("%s cannot be restored, although no fault explains a gap between %+v", backup.Moment(ms), spans)
		}
	}
	for i, at := range times[:min(len(times), ledgerRestores)] {
		plan, restoreAt, err := planTrueTime(h, backup.Target{At: at})
		if err != nil {
			return err
		}
		from := at
		for _, s := range plan.Shards {
			if s.EndsBefore != 0 && s.Clock < from.UnixMilli() { // verifyArchive allows that only if the shards' clocks may differ
				from = time.UnixMilli(s.Clock)
			}
		}
		c := r.newCopy("restored-"+strconv.Itoa(i), 1, "--restore-from", r.backupLocation(), "--restore-at", restoreAt)
		if err = c.start(); err == nil {
			err = l.verifyValues(c, from.Add(-margin), at.Add(margin))
		}
		if c.close(); err != nil {
			return fmt.Errorf("restore to %s: %w", at.Format(time.StampMilli), err)
		}
	}
	return nil
}

// mayLoseArchivedLog reports whether the archive may lack entries. The removal of a shard alone must lose none, but a leader that has
// started from a snapshot leaves a hole.
func (r *Run) mayLoseArchivedLog(h *backup.History) bool {
	disrupts := func(f feature) bool {
		return f.inject != nil && f.name != "ledger" || f.operation != nil && f.impact != history.Harmless
	}
	return len(h.Holes()) > 0 || r.Features["clock-offset"] || slices.ContainsFunc(r.Features.list(), disrupts)
}

// borrowShard adds a shard, migrates slots to it and back, and removes it. The ledger later restores random times in between.
func borrowShard(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	const description = "add and remove a shard"
	if r.Features.hasAny("reshard", "auto-balance") {
		return "leave the topology to the reshard operations", noUndo
	}
	via, begun := r.source.adminNode(s), time.Now()
	report, err := via.awaitMigrations(func(status.GroupReport) bool { return true })
	if err == nil {
		err = via.call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
	}
	if err != nil {
		return fmt.Sprintf("%s %s: %v", skipped, description, err), noUndo
	}
	from, slots := longestRange(report)
	var added uint32
	err = eventually("the added shard gets no slots", func() error {
		report, err := via.status()
		if err != nil || len(report.Groups) <= r.source.shards+1 {
			return errors.Join(err, errors.New("it is not listed"))
		}
		added = report.Groups[len(report.Groups)-1].Group
		if len(report.Groups[len(report.Groups)-1].Slots) > 0 {
			return nil
		}
		from, slots = longestRange(report)
		return via.migrateAndWait(from, added, slots)
	})
	time.Sleep(time.Duration(rng.IntN(4000)) * time.Millisecond)
	if r.Features["archive"] && rng.IntN(3) > 0 { // the removal must then wait for the archive
		d := mounted.Load().disk.Load()
		d.outages.Add(1)
		time.AfterFunc(2*s.Duration, func() { d.outages.Add(-1) })
	}
	err = errors.Join(err, eventually("the added shard cannot be removed", func() error {
		report, err := via.awaitMigrations(func(status.GroupReport) bool { return true })
		i := slices.IndexFunc(report.Groups, func(g status.GroupReport) bool { return g.Group == added })
		if err != nil || i < 0 {
			return err
		}
		for _, slots := range report.Groups[i].Slots {
			err = errors.Join(err, via.migrateAndWait(added, from, slots))
		}
		return errors.Join(err, via.call(http.MethodDelete, fmt.Sprint("/v1/shards/", added), nil, nil))
	}))
	for range 2 {
		r.ledger.noteTime(begun.Add(time.Duration(rng.Int64N(int64(time.Since(begun) + 2*time.Second)))))
	}
	return fmt.Sprintf("%s, with slots %d to %d: %v", description, slots.From, slots.To, err), noUndo
}
