package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
)

// restoreTarget says which state is restored.
type restoreTarget struct {
	At      string `help:"The state at a moment: 2026-12-18 03:40:00 is in UTC; RFC 3339 may name a zone." aliases:"timestamp" xor:"target" placeholder:"TIME"`
	Index   uint64 `help:"The state after an entry of the log, where there is one shard." xor:"target" placeholder:"N"`
	Mark    string `help:"The state at a mark that larder backup mark has set." xor:"target" placeholder:"NAME"`
	Backup  string `help:"The state of this backup. With one of the others: begin with it." placeholder:"NAME"`
	KeepTTL bool   `name:"keep-ttl" help:"Have keys live on as long as they would have after that state. Without, their deadlines stay, and may be over."`
}

func (t *restoreTarget) target() (backup.Target, error) {
	target := backup.Target{Backup: t.Backup, Index: t.Index, Mark: t.Mark, KeepTTL: t.KeepTTL, Now: time.Now()}
	if t.At == "" {
		return target, nil
	}
	var err error
	target.At, err = backup.ParseMoment(t.At)
	return target, err
}

type restoreCmd struct {
	privateKeys
	From string `arg:"" help:"Where the backups are: a folder, or s3://BUCKET/PREFIX." placeholder:"FROM"`
	Dir  string `help:"Data folder (dir) to make: a new one." required:"" short:"o" type:"path" placeholder:"DATA"`
	restoreTarget
	Cluster string `help:"The cluster's ID, or the beginning of it, where there are backups of several." placeholder:"ID"`
	DryRun  bool   `name:"dry-run" help:"Only look whether it can be done, and say what would be."`
}

// Help is shown below the options.
func (*restoreCmd) Help() string {
	return "Without --at, --index, --mark and --backup it is the newest state that there is. It begins a new cluster, with an ID of its own, on one node. " +
		"Start that one, and have others join with empty folders. See docs/backup.md."
}

func (c *restoreCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	target, err := c.target()
	if err != nil {
		return err
	}
	// The folder need not be there, and config wants to work in it.
	conf, _, err := config.Load(config.Options{Version: server.Version, Args: []string{"--dir", c.Dir}})
	if err != nil {
		return fmt.Errorf("the folder cannot be used: %w", err)
	}
	place, err := openPlace(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	history, err := place.Catalog(ctx, c.Cluster, c.Backup)
	if err != nil {
		return err
	}
	plan, err := server.PlanRestore(ctx, conf, history, target)
	if err != nil {
		return err
	}
	if err := server.CheckRestore(conf, plan); err != nil {
		return err
	}
	tellPlan(os.Stdout, plan)
	if c.DryRun {
		fmt.Printf("It can be restored into %s. Nothing has been changed.\n", c.Dir)
		return nil
	}
	begun := time.Now()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	if err := server.Restore(ctx, conf, server.RestoreOptions{Plan: plan, Out: os.Stdout}, log); err != nil {
		return fmt.Errorf("nothing was restored: %w%s", err, wayOn(err, plan, history))
	}
	fmt.Printf("Restored in %s. Start the node with --dir %s, and join others with empty folders to it.\n", time.Since(begun).Round(time.Millisecond), c.Dir)
	return nil
}

// wayOn says what there is instead of a backup that turned out to be damaged, as the end of a message.
func wayOn(err error, p *backup.Plan, h *backup.History) string {
	if !errors.Is(err, backup.ErrDamaged) {
		return ""
	}
	if other := p.Backup.Instead(h.Backups); other != "" {
		return other + ", as far as names and sizes tell: choose it with --backup"
	}
	return "; there is no other backup here: look for a copy of this one"
}

// tellPlan says what is about to be restored.
func tellPlan(w io.Writer, p *backup.Plan) {
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // what is told does not matter to what is done
	m := p.Backup.Manifest
	say("backup %s of cluster %.8s, taken %s: %d shards, %d keys, %s\n", m.Name, m.Cluster(), m.Time().Format(time.DateTime+" UTC"), len(m.Shards), m.Keys(), sizeText(m.Size()))
	say("target: %s\n", p.Goal.Target)
	first, last := p.Clock(), int64(0)
	for _, s := range p.Shards {
		what := "as the backup has it"
		if len(s.Log) > 0 {
			var size int64
			for _, l := range s.Log {
				size += l.Size
			}
			what = fmt.Sprintf("as the backup has it, and %s of its log, in %d objects", sizeText(size), len(s.Log))
		}
		end := ""
		if s.Newest {
			end = "; nothing later is there"
		}
		say("shard %d: %s, up to %s%s\n", s.State.ID, what, backup.Moment(s.Clock), end)
		first, last = min(first, s.Clock), max(last, s.Clock)
	}
	switch {
	case len(p.Shards) == 1:
	case p.Exact:
		say("The shards agree exactly: with a write, all that was acknowledged before it was sent is there.\n")
	case last > first:
		say("The shards agree to within %s, and what their leaders' clocks differed by.\n", time.Duration(last-first)*time.Millisecond)
	default:
		say("The shards agree to within what their leaders' clocks differed by.\n")
	}
	if p.Goal.Later > 0 {
		say("Deadlines are moved by %s.\n", time.Duration(p.Goal.Later)*time.Millisecond)
	}
}
