package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

type clusterAutoBalanceCmd struct {
	adminTarget
	Mode      string `arg:"" enum:"on,off,once" help:"on, off, or once for a single run."`
	Databases bool   `help:"Also move whole databases to new shards. MOVE, SWAPDB and COPY then fail between those that it has separated."`
	DryRun    bool   `help:"Print the plan for the present sizes and loads, but change nothing."`
	Watch     bool   `help:"Wait until the run has ended, and print its progress."`
}

// Help is shown below the options.
func (*clusterAutoBalanceCmd) Help() string {
	return "While it is on, a new node gets a shard and its share of the slots, and a drained node's shard is removed. " +
		"A node that is much fuller or busier than the others for auto-balance-after seconds is relieved. " +
		"--databases never spreads a database, nor separates two that requests have used together, or that were moved together."
}

func (c *clusterAutoBalanceCmd) Run() error {
	var plan admin.BalancePlan
	if err := c.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: c.Mode, Databases: c.Databases, DryRun: c.DryRun}, &plan); err != nil {
		return err
	}
	if c.Mode != "off" {
		fmt.Print(formatBalancePlan(&plan))
	}
	switch {
	case c.DryRun:
		fmt.Println("This was a dry run: nothing has changed.")
		return nil
	case c.Mode == "once":
		fmt.Println("A run has started. larder cluster status shows its progress.")
	case c.Databases:
		fmt.Println("Auto-balance is on, also for whole databases.")
	default:
		fmt.Printf("Auto-balance is %s.\n", c.Mode)
	}
	if !c.Watch {
		return nil
	}
	return c.watchRun()
}

// watchRun prints the progress of the run until it has ended.
func (c *clusterAutoBalanceCmd) watchRun() error {
	var shown status.ReshardReport
	canceled := false
	err := c.watch(func(r *status.Report) string {
		running := r.Balance != nil && r.Balance.Running
		if now := r.Reshard; now != nil && now.Automatic {
			canceled = !running
			if now.State != shown.State || now.Moved != shown.Moved || now.Begun != shown.Begun || now.Trouble != shown.Trouble {
				shown = *now
			}
			return reshardLine(&shown)
		}
		if !running {
			return ""
		}
		return balanceLine(r.Balance)
	})
	switch {
	case err != nil || c.Mode == "off":
		return err
	case canceled:
		return errors.New("the run was canceled: larder cluster auto-balance once starts another")
	}
	fmt.Println("The run has ended.")
	return nil
}

func formatBalancePlan(plan *admin.BalancePlan) string {
	switch {
	case plan.Trouble != "":
		return fmt.Sprintf("There is no plan yet: %s.\n", plan.Trouble)
	case len(plan.Steps) == 0:
		return "No step would clearly improve the balance.\n"
	}
	var b strings.Builder
	for i, s := range plan.Steps {
		fmt.Fprintf(&b, "Step %d, because %s:\n", i+1, s.Reason)
		for _, change := range s.Changes {
			fmt.Fprintf(&b, "  %s\n", change)
		}
		fmt.Fprintf(&b, "  It copies about %s. The fullest node goes from %.2f to %.2f times its share, and the busiest from %.2f to %.2f.\n",
			formatSize(s.Bytes), s.DataBefore, s.DataAfter, s.LoadBefore, s.LoadAfter)
	}
	return b.String()
}

// balanceLine describes the state of automatic balancing, or returns "" if it is off.
func balanceLine(b *status.BalanceReport) string {
	var line string
	switch {
	case b.Running:
		line = "auto-balance: running"
	case b.On:
		line = "auto-balance: on"
	default:
		return ""
	}
	if b.Databases {
		line += ", also for whole databases"
	}
	if b.Trouble != "" {
		line += ", waiting: " + b.Trouble
	}
	return line
}

// formatBalance returns the lines of the status about automatic balancing.
func formatBalance(r *status.Report) string {
	if r.Balance == nil {
		return ""
	}
	var b strings.Builder
	if line := balanceLine(r.Balance); line != "" {
		fmt.Fprintln(&b, line)
		var manual []string
		for _, g := range r.Groups {
			if g.Pinned {
				manual = append(manual, fmt.Sprint("shard ", g.Group))
			}
		}
		if len(r.Balance.PinnedSlots) > 0 {
			manual = append(manual, "slots "+formatRanges(r.Balance.PinnedSlots))
		}
		if len(manual) > 0 {
			fmt.Fprintf(&b, "placed manually, until larder cluster rebalance: %s\n", strings.Join(manual, ", "))
		}
	}
	for _, group := range r.Balance.Together {
		fmt.Fprintf(&b, "databases %v stay on one shard\n", group)
	}
	for _, advice := range r.Balance.Advice {
		fmt.Fprintln(&b, advice)
	}
	return b.String()
}

// formatShare returns the cells of a node's shares of the data and the load.
func formatShare(s *status.NodeShare) string {
	if s == nil {
		return "-\t-"
	}
	return fmt.Sprintf("%.0f%%\t%.0f%%", 100*s.Data, 100*s.Load)
}

// formatBusySlots returns a table of slots, or "" if there are none.
func formatBusySlots(slots []plan.BusySlot) string {
	if len(slots) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nBUSIEST SLOTS\tSHARD\tREADS/S\tWRITES/S\tEXAMPLE\n")
	for _, s := range slots {
		fmt.Fprintf(&b, "%d\t%d\t%.0f\t%.0f\t%q\n", s.Slot, s.Shard, s.Reads, s.Writes, s.Tag)
	}
	return b.String()
}
