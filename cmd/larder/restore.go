package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/plural"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// restoreTarget holds the flags that select the state to restore.
type restoreTarget struct {
	At           string `help:"Restore to this point in time: 2026-12-18 03:40:00 (UTC), or RFC 3339 with a time zone. If a step of the clock makes it ambiguous, the error lists the choices." xor:"target" placeholder:"TIME"`
	Index        uint64 `help:"Restore up to this log index. Only for a single shard." xor:"target" placeholder:"N"`
	RestorePoint string `name:"mark" help:"Restore to a restore point created by larder backup mark." xor:"target" placeholder:"NAME"`
	Backup       string `help:"Restore this backup. With --at, --index or --mark, use it as the starting point." placeholder:"NAME"`
	KeepTTL      bool   `name:"keep-ttl" help:"Preserve the remaining TTLs of keys as of the restored state. By default, expiry times are unchanged and may have passed."`
}

func (t *restoreTarget) target() (backup.Target, error) {
	target := backup.Target{Backup: t.Backup, Index: t.Index, RestorePoint: t.RestorePoint, KeepTTL: t.KeepTTL, Now: time.Now()}
	if t.At == "" {
		return target, nil
	}
	err := target.ParseTime(t.At)
	return target, err
}

type restoreCmd struct {
	privateKeys
	From string               `arg:"" help:"Backup location: a directory or s3://BUCKET/PREFIX." placeholder:"FROM"`
	Dir  string               `help:"The new data directory (dir) to create." short:"o" type:"path" placeholder:"DATA"`
	Into string               `help:"Instead, fill empty databases of this running server, or of the cluster of this node. Requires --db." placeholder:"HOST:PORT"`
	DB   transfer.DatabaseMap `name:"db" help:"With --into: the databases to restore. 2:5 puts database 2 of the backup into database 5." placeholder:"SOURCE[:TARGET],…"`
	restoreTarget
	Cluster string `help:"The cluster's ID or ID prefix, if the location has backups of several clusters." placeholder:"ID"`
	Scratch string `help:"With --into: a directory with temporary space for all data of the backup. Defaults to the temporary directory." type:"path" placeholder:"DIR"`
	DryRun  bool   `name:"dry-run" help:"Only check that the restore is possible, and print the plan."`
	clientFlags
}

// Help is shown below the options.
func (*restoreCmd) Help() string {
	return "Without --at, --index, --mark or --backup, the latest available state is restored. With --dir, the result is a new single-node cluster with a new ID. " +
		"Start that node, then let others join it with empty data directories. With --into, other databases, users, functions and settings stay as they are. " +
		"See docs/backup.md."
}

// Validate is called by kong after the arguments are parsed.
func (c *restoreCmd) Validate() error {
	switch {
	case (c.Dir == "") == (c.Into == ""):
		return errors.New("use either --dir, for a new cluster, or --into and --db, for databases of a running one")
	case (c.Into == "") != (c.DB == nil):
		return errors.New("--into and --db must be used together")
	case c.Into == "" && c.Scratch != "":
		return errors.New("--scratch requires --into")
	}
	return nil
}

func (c *restoreCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	if c.Into != "" {
		return c.restoreDatabases(ctx)
	}
	conf, history, plan, err := c.plan(ctx, c.Dir)
	if err != nil {
		return err
	}
	if c.DryRun {
		if omitted, _ := plan.OmittedDatabases(ctx); !omitted.IsZero() { // a restore survives a damaged record of the settings too
			fmt.Println(backup.DescribeOmitted(omitted))
		}
		fmt.Printf("It can be restored into %s. Nothing has been changed.\n", c.Dir)
		return nil
	}
	begun := time.Now()
	if err := recovery.Restore(ctx, conf, recovery.RestoreOptions{Plan: plan, Out: os.Stdout}, errorLogger()); err != nil {
		return fmt.Errorf("nothing was restored: %w%s", err, alternativeHint(err, plan, history))
	}
	flags := "--dir " + c.Dir
	if len(plan.Shards) > 1 {
		flags += ", and with --cluster-enabled yes if the source had that"
	}
	fmt.Printf("Restored in %s. Start a server with %s.\n", time.Since(begun).Round(time.Millisecond), flags)
	return nil
}

// plan plans, checks and prints a restore into a data directory.
func (c *restoreCmd) plan(ctx context.Context, dir string) (*config.Config, *backup.History, *backup.Plan, error) {
	target, err := c.target()
	if err != nil {
		return nil, nil, nil, err
	}
	// The directory need not exist yet.
	conf, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir}})
	if err != nil {
		return nil, nil, nil, fmt.Errorf("cannot use the data directory: %w", err)
	}
	location, err := openLocation(ctx, c.From, &c.privateKeys)
	if err != nil {
		return nil, nil, nil, err
	}
	history, err := location.Catalog(ctx, c.Cluster, c.Backup)
	if err != nil {
		return nil, nil, nil, err
	}
	plan, err := recovery.PlanRestore(ctx, conf, history, target)
	if err != nil {
		return nil, nil, nil, err
	}
	if err := recovery.CheckRestore(conf, plan); err != nil {
		return nil, nil, nil, err
	}
	printPlan(os.Stdout, plan)
	if err := plan.Fault(); err != nil {
		return nil, nil, nil, fmt.Errorf("nothing was restored: %w%s", err, alternativeHint(err, plan, history))
	}
	return conf, history, plan, nil
}

// errorLogger returns a logger that prints only errors.
func errorLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
}

// alternativeHint returns a message suffix that suggests another backup if err means that the chosen one is damaged.
func alternativeHint(err error, p *backup.Plan, h *backup.History) string {
	if !errors.Is(err, backup.ErrDamaged) {
		return ""
	}
	if other := p.Backup.Instead(h.Backups); other != "" {
		return other + ", judging by names and sizes: select it with --backup"
	}
	return "; this location has no other backup: look for a copy of this one"
}

// printPlan prints what is about to be restored.
func printPlan(w io.Writer, p *backup.Plan) {
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // output errors do not affect the restore
	m := p.Backup.Manifest
	say("backup %s of cluster %.8s, taken %s: %s, %s, %s\n", m.Name, m.Cluster(), m.Time().Format(time.DateTime+" UTC"),
		plural.Of(len(m.Shards), "shard"), plural.Of(m.Keys(), "key"), formatSize(m.Size()))
	say("target: %s\n", p.Goal.Target)
	first, last := p.Clock(), int64(0)
	for _, s := range p.Shards {
		what := "from the backup"
		if len(s.Log) > 0 {
			var size int64
			for _, l := range s.Log {
				size += l.Size
			}
			what = fmt.Sprintf("from the backup and %s of log in %s", formatSize(size), plural.Of(len(s.Log), "object"))
			if !s.State.HasSnapshot() {
				what = fmt.Sprintf("added after the backup, from %s of log in %s", formatSize(size), plural.Of(len(s.Log), "object"))
			}
			if s.StartsEmpty() {
				what = fmt.Sprintf("emptied by a recovery after the backup, from %s of log in %s", formatSize(size), plural.Of(len(s.Log), "object"))
			}
		}
		end := ""
		if s.Newest {
			end = "; this is the latest stored state"
		}
		if s.EndsBefore != 0 {
			end = fmt.Sprintf("; it ends before the handover of migration %d, which the other shard's log does not reach", s.EndsBefore)
		}
		say("shard %d: %s, up to %s%s\n", s.State.ID, what, backup.Moment(s.Clock), end)
		first, last = min(first, s.Clock), max(last, s.Clock)
	}
	switch {
	case len(p.Shards) == 1:
	case p.Exact:
		say("The shards agree exactly: if a write is included, so is every write that was acknowledged before it was sent.\n")
	case last > first:
		say("The shards agree to within %s, plus the clock skew between their leaders.\n", time.Duration(last-first)*time.Millisecond)
	default:
		say("The shards agree to within the clock skew between their leaders.\n")
	}
	for _, warning := range p.Warnings() {
		say("warning: %s\n", warning)
	}
	if p.Goal.Later > 0 {
		say("Expiry times are postponed by %s.\n", time.Duration(p.Goal.Later)*time.Millisecond)
	}
}
