package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
)

type backupPruneCmd struct {
	locationFlags
	Keep          dayDuration `help:"Retention period within which any point in time stays restorable, such as 7d or 36h." default:"7d" placeholder:"TIME"`
	RestorePoints bool        `name:"marks" help:"Also delete older restore points, and the data that only they need."`
	DryRun        bool        `name:"dry-run" help:"Only show what would be deleted."`
}

// Help is shown below the options.
func (*backupPruneCmd) Help() string {
	return "The newest complete backup is always kept. A backup is first marked as expired; a run at least a day later deletes its data. See docs/backup.md."
}

// dayDuration is a duration that is written in days, such as 7d, or in the syntax of time.ParseDuration.
type dayDuration time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *dayDuration) UnmarshalText(text []byte) error {
	if days, ok := strings.CutSuffix(string(text), "d"); ok {
		n, err := strconv.ParseUint(days, 10, 16)
		*s = dayDuration(time.Duration(n) * 24 * time.Hour)
		return err
	}
	d, err := time.ParseDuration(string(text))
	*s = dayDuration(d)
	return err
}

func (c *backupPruneCmd) Run() error {
	if c.Keep <= 0 {
		return errors.New("--keep must be a positive duration, such as 7d")
	}
	ctx, cancel := interruptible()
	defer cancel()
	location, err := openLocation(ctx, c.From, nil)
	if err != nil {
		return err
	}
	list, err := location.List(ctx, c.Cluster)
	if err != nil {
		return err
	}
	for i, b := range list {
		if i > 0 && list[i-1].Cluster == b.Cluster || !strings.HasPrefix(b.Cluster, c.Cluster) {
			continue
		}
		done, err := location.Prune(ctx, backup.PruneOptions{Cluster: b.Cluster, Keep: time.Duration(c.Keep), Now: time.Now(), RestorePoints: c.RestorePoints, DryRun: c.DryRun})
		printPruned(b.Cluster, done)
		if err != nil {
			return fmt.Errorf("cluster %.8s: %w", b.Cluster, err)
		}
	}
	if c.DryRun {
		fmt.Println("Nothing has been deleted.")
	}
	return nil
}

func printPruned(cluster string, done backup.Pruned) {
	for _, name := range done.Backups {
		fmt.Printf("backup %s expired; a run tomorrow deletes its parts\n", name)
	}
	for _, name := range done.Parts {
		fmt.Printf("backup %s: parts deleted\n", name)
	}
	for _, point := range done.RestorePoints {
		fmt.Printf("mark %s expired\n", point)
	}
	fmt.Printf("cluster %.8s: %d backups expired; %s freed, including %d log objects\n", cluster, len(done.Backups), formatSize(done.Bytes), done.Log)
}
