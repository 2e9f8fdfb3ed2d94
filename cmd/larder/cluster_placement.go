package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// placementFlags holds the arguments that move-database and spread-database share.
type placementFlags struct {
	adminTarget
	Database string `arg:"" help:"Number of the database, or several, such as 1,4-6."`
	reshardFlags
	Check     bool          `help:"Watch the traffic, and report the requests that would fail or lose atomicity. Changes nothing." xor:"check"`
	CheckTime time.Duration `help:"How long to watch: by default 1m with --check, and 3s before a change." placeholder:"DURATION"`
	Force     bool          `help:"Make the change without watching, even if requests will fail." xor:"check"`
}

func (c *placementFlags) request() (q admin.PlacementRequest, err error) {
	if c.CheckTime < 0 || c.CheckTime > 24*time.Hour {
		return q, errors.New("--check-time must be between 0 and 24h")
	}
	q.Evict, q.DryRun, q.Check, q.Force = c.Evict, c.DryRun, c.Check, c.Force
	q.WatchMillis = (c.CheckTime + time.Millisecond - 1).Milliseconds()
	q.Databases, err = keyspace.ParseDatabaseSet(c.Database)
	return q, err
}

// send sends a request that includes q, and prints the findings and the plan. notice follows them if the change starts.
func (c *placementFlags) send(change string, q *admin.PlacementRequest, request any, notice, whyEmpty string) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	if c.Check {
		fmt.Printf("Watching the traffic of all nodes for %v.\n", q.WatchTime())
	}
	ctx, cancel := context.WithTimeout(context.Background(), q.WatchTime()+2*adminTimeout)
	defer cancel()
	var plan admin.PlacementPlan
	if err := client.Call(ctx, http.MethodPost, "/v1/placement/"+change, request, &plan); err != nil {
		return err
	}
	if err := printFindings(os.Stdout, &plan); err != nil {
		return err
	}
	switch {
	case len(plan.Nodes) == 0 && plan.Splits != "" && !c.Check && !c.DryRun:
		fmt.Printf("No slots have to move. %s", splitNotices[plan.Splits])
		return nil
	case len(plan.Nodes) == 0:
	case c.Check && plan.Breaks():
		return fmt.Errorf("the %s would break clients, and is refused without --force until a check passes", change)
	case c.Check && plan.Requests == 0:
		fmt.Println("The check is inconclusive: it saw no request in the database. Repeat it while the applications run. Nothing has changed.")
		return nil
	case c.Check:
		fmt.Printf("None of %d requests would fail. Nothing has changed.\n", plan.Requests)
		return nil
	case notice != "":
		fmt.Println(notice + splitNotices[plan.Splits])
	}
	return c.follow(c.adminTarget, &plan.ReshardPlan, change, whyEmpty)
}

func printFindings(w io.Writer, plan *admin.PlacementPlan) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	for _, node := range plan.Unwatched {
		p("Node %s did not answer, so its clients were not watched.\n", node)
	}
	if len(plan.Findings) == 0 {
		return t.Flush()
	}
	p("DATABASE\tCOMMAND\tUSER\tCOUNT\tRESULT\tREASON\n")
	for _, f := range plan.Findings {
		db, result := strconv.Itoa(f.DB), "not atomic"
		if f.Dependency.NeedsOneShard() {
			db = "all"
		}
		if f.Fails {
			result = "fails"
		} else if f.Dependency == command.CaughtScriptCall {
			result = "caught"
		}
		p("%s\t%s\t%s\t%d\t%s\t%s\n", db, printable(f.Command), printable(f.User), f.Count, result, f.Reason)
	}
	p("\n")
	return t.Flush()
}

// printable escapes the control characters in a name that a client has chosen.
func printable(name string) string {
	quoted := strconv.Quote(cmp.Or(name, "-"))
	return quoted[1 : len(quoted)-1]
}

type clusterMoveDatabaseCmd struct {
	placementFlags
	To string `required:"" help:"The target shard, or new to add one." placeholder:"SHARD"`
}

func (c *clusterMoveDatabaseCmd) Run() error {
	q, err := c.request()
	if err != nil {
		return err
	}
	var to uint64
	if !strings.EqualFold(c.To, "new") {
		if to, err = strconv.ParseUint(c.To, 10, 32); err != nil || to == metadata.MetaGroup {
			return fmt.Errorf("invalid shard %q: use a number that larder cluster status lists, or new", c.To)
		}
	}
	return c.send("move", &q, admin.MoveDatabasesRequest{PlacementRequest: q, To: uint32(to)}, "", "that shard has the database already")
}

type clusterSpreadDatabaseCmd struct {
	placementFlags
	Shards            int  `help:"Number of shards to use. Existing ones are used first." placeholder:"N"`
	SplitTransactions bool `help:"Run transactions across slots shard by shard, instead of refusing them, unless they watch keys."`
}

// spreadNotice summarizes docs/guarantees.md for the operator who spreads a database.
const spreadNotice = `In a spread database, MGET, MSET, DEL and their like are atomic only within each shard, pipelined commands on different
shards may overlap, and other commands across slots fail. larder cluster move-database makes it whole again.
`

// splitNotices describes the values of admin.PlacementPlan.Splits.
var splitNotices = map[command.Dependency]string{
	command.DivisibleTransaction: "Transactions without WATCH are split by shard.\n",
	command.SimpleTransaction: "Transactions that only set, expire or delete keys are split by shard. " +
		"To split the others too, pass --split-transactions after larder cluster finalize.\n",
}

func (c *clusterSpreadDatabaseCmd) Run() error {
	q, err := c.request()
	if err != nil {
		return err
	}
	request := admin.SpreadDatabasesRequest{PlacementRequest: q, Shards: c.Shards, SplitTransactions: c.SplitTransactions}
	return c.send("spread", &q, request, spreadNotice, "the database is already divided equally among that many shards")
}

// formatPlacements returns a table of the shards of all databases, or "" if they are the same for all.
func formatPlacements(list []metadata.Placement) string {
	if len(list) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nDATABASES\tPLACEMENT\tSHARDS\n")
	for _, p := range list {
		var shards []string
		for _, id := range p.Shards() {
			shards = append(shards, strconv.FormatUint(uint64(id), 10))
		}
		kind := "whole"
		if len(shards) > 1 {
			kind = "spread"
		}
		fmt.Fprintf(&b, "%v\t%s\t%s\n", p.Databases, kind, strings.Join(shards, ", "))
	}
	return b.String()
}

// formatRefusals returns a line for each of the latest classes of refused requests.
func formatRefusals(list []status.RefusedRequests) string {
	const maxLines = 10
	var b strings.Builder
	for _, x := range list[:min(len(list), maxLines)] {
		fmt.Fprintf(&b, "database %d has refused %d %s of user %s, the last %v ago: %s\n",
			x.DB, x.Count, printable(x.Command), printable(x.User), time.Duration(x.AgeSeconds)*time.Second, x.Reason)
	}
	if len(list) > maxLines {
		fmt.Fprintf(&b, "--json lists %d more kinds of refused requests\n", len(list)-maxLines)
	}
	return b.String()
}
