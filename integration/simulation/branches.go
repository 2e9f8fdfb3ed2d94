package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// The feature branches recovers shards in ways that lose acknowledged writes, which the workloads would reject. It therefore has a cluster
// of its own, with one voter and one learner per shard. After each recovery, a restore must have exactly the surviving history.

const (
	branchingNodes, branchingShards = 3, 2
	branchingRounds                 = 3
)

// branchingKeys has a list in each shard.
var branchingKeys = [branchingShards]string{"{b}list", "{a}list"}

// branching is the state of the feature branches.
type branching struct {
	*Cluster
	owner    *Run
	rng      *rand.Rand
	location string
	standby  *Cluster // nil if there is none

	// writes has the surviving history of each shard. A write without a value has emptied the shard.
	writes [branchingShards][]branchingWrite
	times  []time.Time // that must be restorable
	serial int         // of the last value or cluster
}

type branchingWrite struct {
	acked time.Time
	value string
}

// checkBranches runs the feature branches.
func (r *Run) checkBranches() error {
	if !r.Features["branches"] {
		return nil
	}
	b := &branching{owner: r, rng: newRand(r.Seed, "branches"), location: filepath.Join(r.Dir, "branches-bucket")}
	b.Cluster = b.newCluster("branching", branchingNodes, "--replicas", "2", "--replace-after", "600",
		"--backup-to", b.location, "--backup-log-interval", "1", "--backup-interval", pick(b.rng, "0", "0", "3600"))
	defer b.close()
	defer b.closeStandby()
	each(b.Members, (*Node).Start)
	err := errors.Join(b.awaitReplicas(), b.write(), b.takeBackup())
	b.times = nil // they precede the backup
	for range branchingRounds {
		for _, step := range []func() error{b.write, b.maybePrune, b.maybeStartStandby, b.recoverShard, b.write, b.checkStandby, b.checkRestores} {
			if err == nil {
				err = step()
			}
		}
	}
	if err != nil {
		return fmt.Errorf("branches: %w", err)
	}
	return nil
}

func (b *branching) newCluster(name string, nodes int, directives ...string) *Cluster {
	b.serial++
	name += "-" + strconv.Itoa(b.serial)
	c := newCluster(b.owner.Seed, nodes, branchingShards, filepath.Join(b.owner.Dir, name))
	for _, n := range c.Members {
		n.extraArgs = directives
	}
	b.owner.clusters[name] = c
	return c
}

func (b *branching) running() *Node {
	return b.Members[slices.IndexFunc(b.Members, func(n *Node) bool { return n.up })]
}

// awaitReplicas waits until all nodes are up, and each shard has two replicas with the same entries.
func (b *branching) awaitReplicas() error {
	return eventually("the shards lack replicas", func() error {
		report, err := b.running().status()
		if err != nil {
			return err
		}
		isAway := func(n status.NodeReport) bool { return !n.Answers || n.State != metadata.NodeUp }
		if !report.Settled || len(report.Nodes) < branchingNodes || slices.ContainsFunc(report.Nodes, isAway) || report.Groups[0].Voters < branchingNodes {
			return errors.New(report.Verdict)
		}
		for _, g := range report.Groups[1:] {
			if len(g.Replicas) != 2 || g.Leader == "" || g.Replicas[0].Applied != g.Replicas[1].Applied {
				return fmt.Errorf("shard %d has %+v", g.Group, g.Replicas)
			}
		}
		return nil
	})
}

// write appends to the lists of all shards.
func (b *branching) write() error { return errors.Join(b.writeTo(0), b.writeTo(1)) }

// writeTo appends a few values to a shard's list, and notes a time after them.
func (b *branching) writeTo(shard int) error {
	c := b.newClient(0)
	defer c.close()
	c.node = b.running().index
	// A repeated call must not repeat the value.
	const script = `if redis.call('LINDEX', KEYS[1], -1) ~= ARGV[1] then redis.call('RPUSH', KEYS[1], ARGV[1]) end`
	for range 1 + b.rng.IntN(4) {
		b.serial++
		if _, err := c.retry(eval(script, branchingKeys[shard], strconv.Itoa(b.serial))...); err != nil {
			return err
		}
		b.writes[shard] = append(b.writes[shard], branchingWrite{time.Now(), strconv.Itoa(b.serial)})
	}
	b.noteTime()
	return nil
}

func (b *branching) noteTime() {
	time.Sleep(pollInterval)
	b.times = append(b.times, time.Now())
	time.Sleep(pollInterval)
}

// listAt returns the values of a shard's list at a time.
func (b *branching) listAt(shard int, at time.Time) (values []string) {
	for _, w := range b.writes[shard] {
		switch {
		case w.acked.After(at):
		case w.value == "":
			values = nil
		default:
			values = append(values, w.value)
		}
	}
	return values
}

// readList returns the values of a shard's list in a cluster.
func readList(c *Cluster, shard int) (values []string, err error) {
	client := c.newClient(0)
	defer client.close()
	reply, err := client.retry("LRANGE", branchingKeys[shard], "0", "-1")
	for _, e := range reply.Elements {
		values = append(values, e.Text)
	}
	return values, err
}

// compare returns an error unless a cluster has the lists of a time.
func (b *branching) compare(c *Cluster, at time.Time) error {
	for shard := range branchingShards {
		if got, err := readList(c, shard); err != nil || !slices.Equal(got, b.listAt(shard, at)) {
			return fmt.Errorf("shard %d has %v (%v), want %v", shard+1, got, err, b.listAt(shard, at))
		}
	}
	return nil
}

func (b *branching) openLocation() (*backup.Location, error) {
	bucket, err := backup.At(b.location, b.rng.Uint64)
	if err != nil {
		return nil, err
	}
	return backup.Open(context.Background(), bucket)
}

// takeBackup waits for a backup with all writes so far.
func (b *branching) takeBackup() error {
	begun := time.Now()
	return eventually("no backup is taken", func() error {
		status, err := b.running().status()
		switch {
		case err != nil:
			return err
		case status.Backups != nil && status.Backups.LastOK >= begun.UnixMilli():
			return nil
		case status.Backups != nil && status.Backups.Running == nil:
			err = b.running().call(http.MethodPost, "/v1/backups", nil, nil)
			time.Sleep(time.Second)
		}
		return errors.Join(err, fmt.Errorf("the backups are %+v", status.Backups))
	})
}

// awaitArchive waits for a complete restore point after the present.
func (b *branching) awaitArchive() error {
	begun := time.Now()
	return eventually("no restore point is stored", func() error {
		status, err := b.running().status()
		location, openErr := b.openLocation()
		if err = errors.Join(err, openErr); err != nil {
			return err
		}
		m, err := location.Complete(context.Background(), status.ClusterID, begun, time.Now())
		if err == nil && m == nil {
			err = errors.New(status.Verdict)
		}
		return err
	})
}

// maybePrune keeps only what is needed from now on. The second run, dated a day later, deletes the files.
func (b *branching) maybePrune() error {
	if b.rng.IntN(2) == 0 {
		return nil
	}
	status, err := b.running().status()
	location, openErr := b.openLocation()
	if err = errors.Join(err, openErr); err != nil {
		return err
	}
	b.times = nil
	for _, later := range []time.Duration{0, 25 * time.Hour} {
		o := backup.PruneOptions{Cluster: status.ClusterID, Keep: later + time.Millisecond, Now: time.Now().Add(later)}
		if _, err := location.Prune(context.Background(), o); err != nil {
			return err
		}
	}
	b.closeStandby() // the pruning may have overtaken it
	return nil
}

func (b *branching) maybeStartStandby() error {
	if b.standby != nil || b.rng.IntN(2) == 0 {
		return nil
	}
	b.standby = b.newCluster("branching-standby", 1, "--follow-from", b.location)
	return b.standby.start()
}

func (b *branching) closeStandby() {
	if b.standby != nil {
		b.standby.close()
		b.standby = nil
	}
}

// checkStandby waits until the standby has the surviving history, or reports that it cannot follow.
func (b *branching) checkStandby() error {
	if b.standby == nil {
		return nil
	}
	return eventually("the standby has stopped without an error", func() error {
		if b.standby.Members[0].info("standby_last_error") != "" {
			b.closeStandby()
			return nil
		}
		return b.compare(b.standby, time.Now())
	})
}

// recoverShard loses the voter of a shard, and recovers the shard from a random source.
func (b *branching) recoverShard() error {
	if err := errors.Join(b.awaitArchive(), b.awaitReplicas()); err != nil {
		return err
	}
	report, err := b.running().status()
	if err != nil {
		return err
	}
	shard, source := b.rng.IntN(branchingShards), pick(b.rng, metadata.FromSurvivor, metadata.FromSurvivor, metadata.FromBackup, metadata.FromNothing)
	var voter, learner *Node
	for _, r := range report.Groups[shard+1].Replicas {
		i := slices.IndexFunc(report.Nodes, func(n status.NodeReport) bool { return n.ID == r.Node })
		if n := b.Members[b.NodeIndex(report.Nodes[i].Client)]; r.Votes() {
			voter = n
		} else {
			learner = n
		}
	}
	if source == metadata.FromSurvivor {
		if err := b.writeWithout(learner, shard, &report); err != nil {
			return err
		}
	}
	voter.Kill()
	learner.Start()
	b.noteTime()

	// The node may be the voter of the other shard too, whose learner has all its writes.
	named := status.RecoverRequest{Shards: []uint32{uint32(shard + 1)}, FromBackup: source == metadata.FromBackup, Empty: source == metadata.FromNothing}
	for _, q := range []status.RecoverRequest{named, {All: true}} {
		q.AcceptDataLoss = true
		if err := eventually("the recovery is refused", func() error { _, err := b.running().recoverShards(q); return err }); err != nil {
			return err
		}
	}
	if err := b.running().awaitRecoveries(); err != nil {
		return err
	}
	if source == metadata.FromNothing {
		b.writes[shard] = append(b.writes[shard], branchingWrite{acked: time.Now()})
	}
	voter.Start()
	if err := b.compare(b.Cluster, time.Now()); err != nil {
		return fmt.Errorf("after a recovery of shard %d from %s: %w", shard+1, source, err)
	}
	return nil
}

// writeWithout stops the learner of a shard, and has writes archived that it lacks. They do not survive.
func (b *branching) writeWithout(learner *Node, shard int, report *status.Report) error {
	learner.Kill()
	kept := len(b.writes[shard])
	defer func() { b.writes[shard] = b.writes[shard][:kept] }()
	if err := b.writeTo(shard); err != nil {
		return err
	}
	if slices.Contains(b.votersOf(report, uint32(branchingShards-shard)), learner) { // the other shard has stopped, and with it the restore points
		time.Sleep(3 * time.Second)
		return nil
	}
	if b.rng.IntN(3) > 0 {
		return errors.Join(b.takeBackup(), b.awaitArchive())
	}
	return b.awaitArchive()
}

// checkRestores checks the backup location, and restores the newest state and an earlier one.
func (b *branching) checkRestores() error {
	if err := b.awaitArchive(); err != nil {
		return err
	}
	location, err := b.openLocation()
	if err != nil {
		return err
	}
	ctx := context.Background()
	h, err := location.History(ctx, "", "")
	if err != nil {
		return err
	}
	if err := errors.Join(h.CheckEnd(ctx), h.CheckHoles(ctx), h.Verify(ctx)); err != nil {
		return err
	}
	earlier := pick(b.rng, b.times...)
	return errors.Join(b.checkRestore(time.Now()), b.checkRestore(earlier, "--restore-at", earlier.UTC().Format(time.RFC3339Nano)))
}

// checkRestore restores the location, which must give the lists of a time.
func (b *branching) checkRestore(at time.Time, directives ...string) error {
	c := b.newCluster("branching-restored", 1, append(directives, "--restore-from", b.location)...)
	defer c.close()
	err := c.start()
	if err == nil {
		err = b.compare(c, at)
	}
	if err != nil {
		return fmt.Errorf("a restore with %q: %w", directives, err)
	}
	return nil
}
