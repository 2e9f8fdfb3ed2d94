package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/recovery"
)

type clusterRecoverShardCmd struct {
	adminTarget
	Shards     []uint32 `arg:"" optional:"" name:"shard" help:"Numbers of the shards."`
	All        bool     `help:"Recover every shard that has lost its quorum."`
	FromBackup bool     `help:"Restore the shards from backup-to. With --all, only those without a surviving replica that is as recent."`
	Empty      bool     `help:"Start the shards without keys. With --all, only those without a survivor or a backup."`
	AcceptLoss bool     `name:"accept-data-loss" help:"Perform the recovery. Without this flag, only show what would be done and lost."`
}

// Help is shown below the options.
func (*clusterRecoverShardCmd) Help() string {
	return "Use this only if a majority of a shard's voters is permanently lost, or if a voter cannot return after a power failure without appendfsync always. " +
		"The shard continues from its most recent surviving replica, and the other shards keep serving. Writes that only the lost nodes had are lost. Read docs/failures.md first."
}

// recoveryPlanTimeout exceeds the time for which a node searches backup-to.
const recoveryPlanTimeout = 3 * time.Minute

func (c *clusterRecoverShardCmd) Run() error {
	api, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), recoveryPlanTimeout)
	defer cancel()
	request := status.RecoverRequest{Shards: c.Shards, All: c.All, FromBackup: c.FromBackup, Empty: c.Empty, AcceptDataLoss: c.AcceptLoss}
	var plan status.RecoveryPlan
	if err := api.Call(ctx, http.MethodPost, "/v1/shards/recover", request, &plan); err != nil {
		return err
	}
	if len(plan.Shards) == 0 {
		fmt.Println("Nothing to do: no further shard has lost its quorum.")
		return nil
	}
	if err := printRecoveryPlan(os.Stdout, &plan); err != nil {
		return err
	}
	if !c.AcceptLoss {
		return recovery.ErrNotAccepted
	}
	fmt.Println("\nThe recovery has begun, and continues if this command is interrupted.")
	return c.await(&plan)
}

// maxRecoveryTrouble is how long the command waits for a recovery that makes no progress.
const maxRecoveryTrouble = time.Minute

// await prints the progress of a recovery until its shards serve clients, or one of them needs the operator.
func (c *clusterRecoverShardCmd) await(plan *status.RecoveryPlan) error {
	var failure error
	lastProgress := time.Now()
	err := c.watch(func(r *status.Report) string {
		step, isStuck := recoveryStep(r, plan)
		if !isStuck {
			lastProgress = time.Now()
		} else if time.Since(lastProgress) > maxRecoveryTrouble {
			failure = fmt.Errorf("%s; the cluster keeps trying, until another recover-shard replaces this recovery", step)
			return ""
		}
		return step
	})
	if err = errors.Join(err, failure); err == nil {
		fmt.Println("The shards serve clients again. Now replace or remove the lost nodes, and then run larder cluster wait --settled.")
	}
	return err
}

// recoveryStep describes what a recovery waits for, or returns "" if it has ended.
func recoveryStep(r *status.Report, plan *status.RecoveryPlan) (step string, isStuck bool) {
	if r.Version < plan.Version {
		return "waiting for the cluster metadata", true
	}
	for _, g := range r.Groups {
		switch {
		case g.Recovery == nil || !slices.ContainsFunc(plan.Shards, func(s status.PlannedRecovery) bool { return s.Shard == g.Group }):
		case !slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return n.ID == g.Recovery.Node && n.Answers }):
			return fmt.Sprintf("node %s, which prepares shard %d, does not answer", shortID(g.Recovery.Node), g.Group), true
		case g.Recovery.Trouble != "":
			return fmt.Sprintf("shard %d: %s", g.Group, g.Recovery.Trouble), true
		default:
			step = cmp.Or(step, fmt.Sprintf("node %s is preparing shard %d", shortID(g.Recovery.Node), g.Group))
		}
	}
	return step, false
}

func printRecoveryPlan(w io.Writer, plan *status.RecoveryPlan) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	for _, n := range plan.Lost {
		p("give up node %s (%s)\n", shortID(n.ID), n.Client)
	}
	p("\nSHARD\tSOURCE\tON NODE\tLAST WRITE\n")
	for _, s := range plan.Shards {
		source, node, lastWrite := string(s.Source), s.Client, "-"
		switch s.Source {
		case "":
			source, node = "none", "-"
		case metadata.FromBackup:
			source = "backup " + s.Archive.Backup
		}
		if s.State.Time > 0 {
			lastWrite = backup.Moment(s.State.Time)
		}
		p("%d\t%s\t%s\t%s\n", s.Shard, source, node, lastWrite)
	}
	p("\n")
	for _, s := range plan.Shards {
		for _, note := range s.Notes {
			p("shard %d: %s\n", s.Shard, note)
		}
	}
	p("THIS MAY LOSE ACKNOWLEDGED WRITES: any after the last write of a shard's source.\n")
	p("Make sure that the nodes which are given up are not running, and that no client can reach them.\n")
	return t.Flush()
}
