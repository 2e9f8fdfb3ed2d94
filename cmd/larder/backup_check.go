package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server"
)

type backupCheckCmd struct {
	backupPlace
	privateKeys
	Backup  string `help:"Only this one." placeholder:"NAME"`
	Read    bool   `help:"Read everything, and compare checksums, counts and digests. Without, only names and sizes are looked at."`
	Restore bool   `help:"Restore the backup before the last one, apply the log, and compare with the last one. It takes --scratch."`
	Scratch string `help:"Folder for --restore. It needs room for the data, and is left as it was." type:"path" placeholder:"DIR"`
}

// Validate is called once the arguments are known.
func (c *backupCheckCmd) Validate() error {
	if c.Restore != (c.Scratch != "") {
		return errors.New("--restore and --scratch go together")
	}
	return nil
}

func (c *backupCheckCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	place, err := openPlace(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	histories, err := place.Histories(ctx, c.Cluster)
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
				fmt.Printf("%s: whole\n", b.Name)
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
	}
	switch {
	case checked == 0:
		return errors.New("there is no such backup")
	case faulty > 0:
		err = fmt.Errorf("%d of %d backups cannot be restored", faulty, checked)
	}
	if c.Backup != "" {
		return err
	}
	for _, h := range histories {
		err = errors.Join(err, tellLog(h), h.CheckOverlaps(ctx))
		if c.Restore {
			err = errors.Join(err, c.prove(ctx, h))
		}
	}
	return err
}

func (c *backupCheckCmd) check(ctx context.Context, b *backup.Backup) error {
	if b.Fault != nil || !c.Read {
		return b.Fault
	}
	return b.Verify(ctx)
}

// mostAside is how many stretches of a side branch are named.
const mostAside = 20

// tellLog names what is missing of the log between backups. It fails if the newest part is of no use.
func tellLog(h *backup.History) (err error) {
	for _, hole := range h.Holes() {
		fmt.Printf("cluster %.8s, shard %d: the log has a hole from entry %d, of %s, to entry %d", h.Cluster, hole.Shard, hole.After.Index, backup.Moment(hole.From), hole.Next.Index+1)
		if hole.To > 0 {
			fmt.Printf(", of %s: no moment in between can be restored\n", backup.Moment(hole.To))
			continue
		}
		fmt.Println(": what follows is of no use before the next backup")
		err = errors.New("the newest part of the log cannot be restored: take a backup")
	}
	for i, a := range h.Aside {
		if i == mostAside {
			fmt.Printf("and %d others that are no part of the history\n", len(h.Aside)-i)
			break
		}
		fmt.Printf("%s: %s\n", a.Name(), a.Why)
	}
	return err
}

func (c *backupCheckCmd) prove(ctx context.Context, h *backup.History) error {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	return server.ProveBackups(ctx, c.Scratch, h, log, func(shard uint32, entries uint64) {
		fmt.Printf("cluster %.8s, shard %d: the backup before the last one and %d entries give the last one\n", h.Cluster, shard, entries)
	})
}
