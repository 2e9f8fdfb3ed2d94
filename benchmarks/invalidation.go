package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/larder-db/larder/internal/test/postgres"
)

// Invalidation: the delay from a commit in PostgreSQL to the deletion of its key, and the speed and memory of larder
// invalidate during one large UPDATE. Both servers sync every commit.

const (
	invalidationCommitRate = 1000 // per second
	invalidationWriters    = 8
	invalidationTimeout    = 10 * time.Minute
)

// invalidationRun is a PostgreSQL table, a Larder server and a follower between them.
type invalidationRun struct {
	*bench
	db               *pgxpool.Pool
	larder, follower *server
	cache            *respConn
}

func (b *bench) invalidation() error {
	rows := 5 * b.sizes.keys
	pg, err := postgres.Start("max_wal_size = 8GB", "autovacuum = off")
	if err != nil {
		return err
	}
	defer pg.Close()
	r := &invalidationRun{bench: b}
	if r.db, err = pgxpool.New(b.ctx, pg.URL("postgres", "postgres")+"&pool_max_conns="+strconv.Itoa(invalidationWriters)); err != nil {
		return err
	}
	defer r.db.Close()
	if _, err = r.db.Exec(b.ctx, fmt.Sprintf(`CREATE TABLE users AS SELECT generate_series(0, %d) AS id, 0 AS version;
		ALTER TABLE users ADD PRIMARY KEY (id); CREATE PUBLICATION larder FOR TABLE users; CHECKPOINT`, rows)); err != nil {
		return err
	}
	if r.larder, err = b.startLarder("--notify-keyspace-events", "Eg"); err != nil {
		return err
	}
	defer r.larder.destroy()
	r.follower = &server{name: "follower", args: []string{b.larder, "invalidate", pg.URL("postgres", "postgres"), "--to", r.larder.addr(), "--delete", "users=user:{id}"}}
	if err := r.follower.launch(); err != nil {
		return err
	}
	defer r.follower.kill()
	connections, err := b.connect(r.larder, 1)
	defer connections.close()
	if err != nil {
		return err
	}
	r.cache = connections.list[0]
	if err := r.awaitExists("larder:invalidate:larder", true); err != nil {
		return err
	}
	return r.measure(rows)
}

func (r *invalidationRun) measure(rows int) error {
	var p50, p99, rates []float64
	for range r.rounds {
		delays, err := r.commitDelays(int(r.sizes.mix.Seconds() * invalidationCommitRate))
		if err != nil {
			return err
		}
		p50, p99 = append(p50, delays[len(delays)/2].Seconds()*1000), append(p99, delays[len(delays)*99/100].Seconds()*1000)
	}
	work := fmt.Sprintf("invalidation at %d commits per second: ", invalidationCommitRate)
	r.report.valueOfRounds(work+"median delay", "ms", p50, nil, 0)
	r.report.valueOfRounds(work+"p99 of the delay", "ms", p99, nil, 50)
	for range r.rounds {
		took, err := r.largeUpdate()
		if err != nil {
			return err
		}
		rates = append(rates, float64(rows)/took.Seconds())
	}
	work = fmt.Sprintf("invalidation of one UPDATE of %s rows: ", number(float64(rows)))
	r.report.valueOfRounds(work+"after its commit", "rows/s", rates, nil, 0)
	peak, err := r.follower.proc("status", "VmHWM")
	if err != nil {
		return err
	}
	kilobytes, err := strconv.ParseFloat(strings.Fields(peak)[0], 64)
	r.report.value(work+"the follower's peak RSS", "MB", kilobytes*1024/1e6, 0, 100)
	return err
}

// awaitExists polls until a key exists, or until it does not.
func (r *invalidationRun) awaitExists(key string, exists bool) error {
	err := r.poll(invalidationTimeout, 10*time.Millisecond, func() (bool, error) {
		reply, err := r.cache.roundTrip(encodeCommand("EXISTS", key))
		return (fmt.Sprint(reply) == "1") == exists, err
	})
	if err != nil {
		return fmt.Errorf("%w; the follower logged: %s", err, r.follower.output.String())
	}
	return nil
}

// commitDelays updates count cached rows at a fixed rate. It returns the sorted times from sending each UPDATE to the
// notification of its key's deletion, so they include the commit itself.
func (r *invalidationRun) commitDelays(count int) ([]time.Duration, error) {
	set := []string{"MSET"}
	for id := range count {
		set = append(set, fmt.Sprint("user:", id), "cached")
	}
	subscribers, err := r.connect(r.larder, 1)
	defer subscribers.close()
	if err != nil {
		return nil, err
	}
	subscriber := subscribers.list[0]
	if err := errors.Join(r.cache.do(set...), subscriber.do("SUBSCRIBE", "__keyevent@0__:del"), subscriber.SetDeadline(time.Now().Add(invalidationTimeout))); err != nil {
		return nil, err
	}
	sent, deleted, writeErr := make([]time.Time, count), make([]time.Time, count), make(chan error)
	go func() {
		_, err := loopPlan{clients: invalidationWriters, rate: invalidationCommitRate, step: func(writer, n int) error {
			id := writer + n*invalidationWriters
			if id >= count {
				return errFinished
			}
			sent[id] = time.Now()
			_, err := r.db.Exec(r.ctx, "UPDATE users SET version = version + 1 WHERE id = $1", id)
			return err
		}}.run(r.ctx)
		if err != nil {
			subscribers.closeConns()
		}
		writeErr <- err
	}()
	readErr := readDeletions(subscriber, deleted)
	if err := cmp.Or(<-writeErr, readErr); err != nil {
		return nil, err
	}
	delays := make([]time.Duration, count)
	for id := range delays {
		delays[id] = deleted[id].Sub(sent[id])
	}
	slices.Sort(delays)
	return delays, nil
}

// readDeletions reads one notification for each user, and records its time.
func readDeletions(subscriber *respConn, deleted []time.Time) error {
	for range deleted {
		message, err := readValue(subscriber.in)
		if err != nil {
			return err
		}
		var id int
		if _, err := fmt.Sscanf(fmt.Sprint(message), "[message __keyevent@0__:del user:%d]", &id); err != nil || id >= len(deleted) {
			return fmt.Errorf("unexpected message %v", message)
		}
		deleted[id] = time.Now()
	}
	return nil
}

// largeUpdate updates all rows, and returns the time from the commit until the key of the transaction's last change is deleted.
func (r *invalidationRun) largeUpdate() (time.Duration, error) {
	if err := r.cache.do("SET", "user:0", "cached"); err != nil {
		return 0, err
	}
	if _, err := r.db.Exec(r.ctx, "UPDATE users SET version = version + 1 WHERE id > 0; UPDATE users SET version = version + 1 WHERE id = 0"); err != nil {
		return 0, err
	}
	committed := time.Now()
	err := r.awaitExists("user:0", false)
	return time.Since(committed), err
}
