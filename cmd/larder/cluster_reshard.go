package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

type clusterReshardCmd struct {
	adminTarget
	Count int `arg:"" help:"Number of shards at the end."`
	reshardFlags
}

// reshardFlags holds the flags of the commands that start a reshard.
type reshardFlags struct {
	DryRun bool `help:"Check and print the plan, but change nothing."`
	Evict  bool `help:"Let a cache evict keys where the data does not fit."`
	Watch  bool `help:"Wait for the change to finish, and print its progress. Fails if it is canceled."`
}

func (c *clusterReshardCmd) Run() error {
	var planned plan.ReshardPlan
	if err := c.call(http.MethodPost, "/v1/reshard", admin.ReshardRequest{Shards: c.Count, Evict: c.Evict, DryRun: c.DryRun}, &planned); err != nil {
		return err
	}
	return c.follow(c.adminTarget, &planned, "reshard", "the slots are already divided equally among that many shards")
}

// follow prints the plan of a change that has been requested, and waits for its end if the flags ask for that. whyEmpty explains
// an empty plan.
func (c *reshardFlags) follow(target adminTarget, planned *plan.ReshardPlan, change, whyEmpty string) error {
	if len(planned.Nodes) == 0 {
		fmt.Printf("Nothing to do: %s.\n", whyEmpty)
		return nil
	}
	if err := printReshardPlan(os.Stdout, planned); err != nil {
		return err
	}
	switch {
	case c.DryRun:
		fmt.Println("\nThis was a dry run: nothing has changed.")
		return nil
	case !c.Watch:
		fmt.Printf("\nThe %s has started. larder cluster status shows its progress.\n", change)
		return nil
	}
	fmt.Println()
	var complete bool
	var shown status.ReshardReport
	err := target.watch(func(r *status.Report) string {
		if r.Reshard == nil {
			complete = hasCompleted(r, planned)
			return ""
		}
		if now := r.Reshard; now.State != shown.State || now.Moved != shown.Moved || now.Trouble != shown.Trouble {
			shown = *now
		}
		return reshardLine(&shown)
	})
	if err == nil && !complete {
		err = fmt.Errorf("the %s was canceled: run the command again to continue", change)
	} else if err == nil {
		fmt.Printf("The %s is complete.\n", change)
	}
	return err
}

// hasCompleted reports whether the targets of a plan own its slots, and the shards that it removes are gone.
func hasCompleted(r *status.Report, planned *plan.ReshardPlan) bool {
	if slices.ContainsFunc(r.Groups, func(g status.GroupReport) bool { return slices.Contains(planned.Remove, g.Group) }) {
		return false
	}
	for _, t := range planned.Transfers {
		if !hasSlots(r, planned.Databases.First(), t.To, t.Slots) {
			return false
		}
	}
	return true
}

func printReshardPlan(w io.Writer, planned *plan.ReshardPlan) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	for _, s := range planned.Add {
		p("add shard %d on %s\n", s.Shard, strings.Join(s.Nodes, ", "))
	}
	for _, x := range planned.Transfers {
		p("migrate slots %s from shard %d to shard %d: about %s\n", formatSlotsOf(planned.Databases, x.Slots), x.From, x.To, formatSize(x.Bytes))
	}
	for _, id := range planned.Remove {
		p("remove shard %d\n", id)
	}
	p("\nNODE\tCLIENTS\tDATA NOW\tAFTERWARDS\tCAPACITY\n")
	for _, n := range planned.Nodes {
		p("%s\t%s\t%s\t%s\t%s\n", shortID(n.Node), n.Client, formatSize(n.Before), formatSize(n.After), formatCapacity(n.Capacity))
	}
	return t.Flush()
}

// formatSlotsOf describes slots of some databases. An empty set stands for all.
func formatSlotsOf(databases metadata.DatabaseSet, slots []metadata.Range) string {
	if databases.IsZero() {
		return formatRanges(slots)
	}
	return fmt.Sprintf("%s of database %v", formatRanges(slots), databases)
}

func formatCapacity(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return formatSize(bytes)
}

// reshardLine describes the progress of a reshard.
func reshardLine(r *status.ReshardReport) string {
	goal := fmt.Sprintf("reshard to %d", r.Shards)
	if !r.Databases.IsZero() || r.Automatic {
		goal = strings.TrimPrefix(r.Goal, "a ")
	}
	line := fmt.Sprintf("%s: %s, %d of %d slots moved, %s", goal, r.State, r.Moved, r.Slots, r.Estimate)
	if r.Trouble != "" {
		line += ": " + r.Trouble
	}
	return line
}

// formatSpace returns the size of a node's data and its capacity: in memory if that is the fuller one, and otherwise on disk.
func formatSpace(s *status.NodeSpace) string {
	share := func(used, capacity int64) float64 { return float64(used) / float64(max(capacity, 1)) }
	switch {
	case s == nil:
		return "-"
	case s.Capacity.Memory > 0 && (s.Capacity.Disk == 0 || share(s.Used.Memory, s.Capacity.Memory) > share(s.Used.Disk, s.Capacity.Disk)):
		return formatSize(s.Used.Memory) + " of " + formatSize(s.Capacity.Memory) + " in memory"
	case s.Capacity.Disk > 0:
		return formatSize(s.Used.Disk) + " of " + formatSize(s.Capacity.Disk)
	}
	return formatSize(s.Used.Disk)
}

// formatLoads returns a table of the keys, the size and the request rate of each shard, or "" if none is known.
func formatLoads(groups []status.GroupReport) string {
	var rows strings.Builder
	for _, g := range groups {
		if l := g.Load; l != nil {
			fmt.Fprintf(&rows, "%d\t%d\t%s\t%d\n", g.Group, l.Keys, formatSize(l.Bytes), l.Requests)
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	return "\nSHARD\tKEYS\tSIZE\tREQUESTS/S\n" + rows.String()
}
