package nodes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster"
)

// RunCLI runs the larder binary outside the nodes' namespaces and returns its combined output. The process is killed after the
// timeout.
func (c *Cluster) RunCLI(timeout time.Duration, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.options.Binary, args...)
	cmd.Env = append(os.Environ(), "LARDER_ADMIN_TOKEN="+secret)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("larder %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// Status returns the cluster's status as reported by one node.
func (c *Cluster) Status(timeout time.Duration, via *Node) (r cluster.Report, err error) {
	text, err := c.RunCLI(timeout, "cluster", "status", "--json", "--addr", via.Addr())
	if err != nil {
		return r, err
	}
	return r, json.Unmarshal([]byte(text), &r)
}

// AwaitHealthy waits until every node responds, every group has its full number of voters, and no voter is unreachable or damaged.
// A permanently lost voter would use up the group's tolerance for failures.
func (c *Cluster) AwaitHealthy() error {
	if err := c.awaitCluster(); err != nil || len(c.Nodes) == 1 {
		return err
	}
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(50 * time.Millisecond) {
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
func CheckReplicas(r *cluster.Report) error {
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
		if err := c.awaitNode(n); err != nil {
			return err
		}
	}
	if len(c.Nodes) == 1 {
		return nil
	}
	_, err := c.RunCLI(2*waitTimeout, append([]string{"cluster", "wait", "--addr", c.Nodes[0].Addr(), "--voters",
		strconv.Itoa(voters(c.options.Replicas)), "--timeout", waitTimeout.String()}, flags...)...)
	return err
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
