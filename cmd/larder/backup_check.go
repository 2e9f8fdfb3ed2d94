package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/recovery"
)

type backupCheckCmd struct {
	locationFlags
	privateKeys
	Backup  string `help:"Check only this backup." placeholder:"NAME"`
	Read    bool   `help:"Read the backups, the log and the restore points, and verify their checksums, counts and digests. By default only names and sizes are checked."`
	Restore bool   `help:"Restore the second-to-last backup, apply the log, and compare the result with the last backup. Requires --scratch."`
	Scratch string `help:"Temporary directory for --restore. It needs space for the data, and is cleaned up afterwards." type:"path" placeholder:"DIR"`
}

// Validate is called by kong after the arguments are parsed.
func (c *backupCheckCmd) Validate() error {
	if c.Restore != (c.Scratch != "") {
		return errors.New("--restore and --scratch must be used together")
	}
	return nil
}

func (c *backupCheckCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	location, err := openLocation(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	histories, err := location.Histories(ctx, c.Cluster)
	if err != nil {
		return err
	}
	checked, faulty := 0, 0
	for _, h := range histories {
		for _, b := range h.Backups {
			if c.Backup != "" && b.Name != c.Backup {
				continue
			}
			if !b.Ended.IsZero() && c.Backup == "" {
				fmt.Printf("%s: %v\n", b.Name, backup.ErrEnded)
				continue
			}
			checked++
			if err := c.check(ctx, b); err != nil {
				faulty++
				fmt.Printf("%s: %v\n", b.Name, err)
			} else {
				fmt.Printf("%s: %s\n", b.Name, describeWhole(b.Manifest.Metadata.OmittedDatabases()))
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
	}
	switch {
	case checked == 0:
		return errors.New("no such backup")
	case faulty > 0:
		err = fmt.Errorf("%d of %d backups cannot be restored", faulty, checked)
	}
	if c.Backup != "" {
		return err
	}
	for _, h := range histories {
		err = errors.Join(err, printLogProblems(h), h.CheckOverlaps(ctx), checkPlan(ctx, h), c.checkHistory(ctx, h))
		if c.Restore {
			err = errors.Join(err, c.checkByRestore(ctx, h))
		}
	}
	return err
}

func (c *backupCheckCmd) check(ctx context.Context, b *backup.Backup) error {
	if !c.Read {
		return b.CheckStorage(ctx)
	}
	return b.Verify(ctx)
}

// checkPlan plans a restore of the newest state as larder restore would, and returns an error if that fails or ends early.
func checkPlan(ctx context.Context, h *backup.History) error {
	plan, err := h.Plan(ctx, backup.Target{})
	switch {
	case errors.Is(err, backup.ErrLocked), errors.Is(err, backup.ErrNoBackup): // the first needs --identity, and the second is reported already
		err = nil
	case errors.Is(err, backup.ErrIncomplete): // a restore's advice does not apply here
		err = cmp.Or(h.CheckEnd(ctx), err)
	case err == nil:
		_, _, usersErr := plan.Users(ctx)
		err = errors.Join(plan.Fault(), usersErr)
		if omitted, _ := plan.OmittedDatabases(ctx); !omitted.IsZero() { // the error is that of the users
			fmt.Printf("cluster %.8s, newest state: %s\n", h.Cluster, backup.DescribeOmitted(omitted))
		}
	}
	if err == nil {
		err = h.CheckEnd(ctx)
	}
	if err != nil {
		return fmt.Errorf("cluster %.8s: the newest state cannot be restored: take a backup: %w", h.Cluster, err)
	}
	return nil
}

// checkHistory looks for lost log files, and with --read verifies everything but the backups.
func (c *backupCheckCmd) checkHistory(ctx context.Context, h *backup.History) error {
	err := h.CheckHoles(ctx)
	if c.Read {
		err = errors.Join(err, h.Verify(ctx))
	}
	if err != nil {
		return fmt.Errorf("cluster %.8s: some points in time cannot be restored:\n%w", h.Cluster, err)
	}
	if c.Read {
		fmt.Printf("cluster %.8s: the stored log files and restore points have no damage\n", h.Cluster)
	}
	return nil
}

// maxListedAside limits how many log chunks outside the history are listed.
const maxListedAside = 20

// printLogProblems prints the holes in the archived log and the chunks that are not part of the history. It returns an
// error if the newest part of the log cannot be restored.
func printLogProblems(h *backup.History) (err error) {
	for _, hole := range h.Holes() {
		fmt.Printf("cluster %.8s, shard %d: the log has a gap from entry %d at %s to entry %d", h.Cluster, hole.Shard, hole.After.Index, backup.Moment(hole.From), hole.Next.Index+1)
		if hole.To > 0 {
			fmt.Printf(" at %s: no point in between can be restored\n", backup.Moment(hole.To))
			continue
		}
		fmt.Println(": the log after it is unusable until the next backup")
		err = errors.New("the newest part of the log cannot be restored: take a backup")
	}
	for i, a := range h.Aside {
		if i == maxListedAside {
			fmt.Printf("and %d more that are not part of the history\n", len(h.Aside)-i)
			break
		}
		fmt.Printf("%s: %s\n", a.Name(), a.Why)
	}
	return err
}

// checkByRestore implements --restore.
func (c *backupCheckCmd) checkByRestore(ctx context.Context, h *backup.History) error {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return recovery.Prove(ctx, c.Scratch, h, log, func(shard uint32, entries uint64) {
		fmt.Printf("cluster %.8s, shard %d: the previous backup plus %d entries matches the last backup\n", h.Cluster, shard, entries)
	})
}
