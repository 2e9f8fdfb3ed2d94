package simulation

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster"
)

// followPatience is how long a standby may take to reach the present of a healed cluster.
const followPatience = 20 * time.Second

func (r *Run) bucket() string { return filepath.Join(r.Folder, "bucket") }

// backupArguments has servers store backups and their logs.
func (r *Run) backupArguments() []string {
	return []string{"--backup-to", r.bucket(), "--backup-log-interval", "1", "--backup-interval", strconv.Itoa(int(r.Backups.Seconds()))}
}

// checkBackups starts a standby cluster from the newest backup and the log after it. It must come to the data of the cluster, which nobody writes to.
// Faults may have left a hole in the log. The cluster then takes another backup by itself, so there is a second attempt.
func (r *Run) checkBackups(c *Cluster) (err error) {
	for attempt := range 2 {
		standby := newCluster(r.Seed, 1, r.Shards, filepath.Join(r.Folder, "standby"+strconv.Itoa(attempt)))
		if err = standby.follow(r.bucket()); err == nil {
			defer standby.close()
			return awaitSameData(append(standby.Members, c.Members...))
		}
		standby.close()
	}
	return err
}

// follow starts a cluster of one node as a standby, and waits until it has reached the present.
func (c *Cluster) follow(place string) error {
	n, begun := c.Members[0], time.Now()
	n.extraArgs = []string{"--follow-from", place}
	for n.Start(); time.Since(begun) < followPatience; time.Sleep(200 * time.Millisecond) {
		if report, err := n.status(); err == nil && standbyTime(&report) > begun.UnixMilli() {
			return nil
		}
	}
	return fmt.Errorf("a standby does not reach the present from the backups; it logs:\n%s", n.output.String())
}

// standbyTime is the time up to which all shards of a standby cluster have the writes of its source; 0: a shard does not report one.
func standbyTime(report *cluster.Report) int64 {
	if len(report.Standby) == 0 || len(report.Standby) != len(report.Groups)-1 {
		return 0
	}
	return slices.MinFunc(report.Standby, func(a, b cluster.StandbyShard) int { return cmp.Compare(a.Moment, b.Moment) }).Moment
}
