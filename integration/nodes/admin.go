package nodes

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/status"
)

func (c *Cluster) cli() CLI { return CLI{Program: c.options.Binary, AdminToken: adminToken} }

// RunCLI is CLI.Run with the cluster's binary and admin token.
func (c *Cluster) RunCLI(timeout time.Duration, args ...string) (string, error) {
	return c.cli().Run(timeout, args...)
}

// Status returns the cluster's status as reported by one node.
func (c *Cluster) Status(timeout time.Duration, via *Node) (status.Report, error) {
	return c.cli().Status(timeout, via.Addr())
}

// AwaitHealthy waits until every node responds, every group has its full number of voters, and no voter is unreachable or damaged.
// A permanently lost voter would use up the group's tolerance for failures.
func (c *Cluster) AwaitHealthy() error {
	if err := c.awaitCluster(); err != nil || len(c.Nodes) == 1 {
		return err
	}
	for deadline := time.Now().Add(Timeout); ; time.Sleep(50 * time.Millisecond) {
		r, err := c.Status(commandTimeout, c.Nodes[0])
		if err == nil {
			if err = CheckReplicas(&r); err == nil {
				return nil
			}
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

// CheckReplicas returns an error if a voter does not answer, or a replica is damaged.
func CheckReplicas(r *status.Report) error {
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Votes() && !v.Answers {
				return fmt.Errorf("%s, which votes in group %d, does not answer", v.Node, g.Group)
			}
			if v.Damage != "" {
				return fmt.Errorf("%s is damaged in group %d: %s; %s", v.Node, g.Group, v.Damage, v.RepairFailure)
			}
		}
	}
	return nil
}

// AwaitSettled resumes paused moves and migrations, and waits until all have finished and every group has its voters.
func (c *Cluster) AwaitSettled() error {
	if len(c.Nodes) == 1 {
		return c.awaitCluster()
	}
	return errors.Join(c.resumeAll(), c.awaitCluster("--settled"))
}

// awaitCluster waits until every node responds, and then runs larder cluster wait with the given flags.
func (c *Cluster) awaitCluster(flags ...string) error {
	for _, n := range c.Nodes {
		if err := n.awaitReady(); err != nil {
			return err
		}
	}
	if len(c.Nodes) == 1 {
		return nil
	}
	return c.cli().AwaitVoters(Timeout, c.Nodes[0].Addr(), voters(c.options.Replicas), flags...)
}

// resumeAll resumes all paused moves and migrations.
func (c *Cluster) resumeAll() error {
	r, err := c.Status(commandTimeout, c.Nodes[0])
	if err != nil {
		return err
	}
	resume := func(flag string, id uint64) {
		_, e := c.RunCLI(commandTimeout, "cluster", "resume", flag, strconv.FormatUint(id, 10), "--addr", c.Nodes[0].Addr())
		err = errors.Join(err, e)
	}
	for _, m := range r.Moves {
		if m.Paused {
			resume("--move", m.ID)
		}
	}
	for _, m := range r.Migrations {
		if m.Paused {
			resume("--migration", m.ID)
		}
	}
	return err
}

// voters returns how many of a shard's replicas vote. The number is odd, because one more voter would tolerate no additional
// failure.
func voters(replicas int) int { return replicas - 1 + replicas%2 }
