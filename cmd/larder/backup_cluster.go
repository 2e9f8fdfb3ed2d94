package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
)

// A cluster with backup-to takes its own backups. The commands in this file control them through a node's admin API.

// backupPollInterval is how often the progress of a backup is polled.
const backupPollInterval = 200 * time.Millisecond

// runOnCluster asks the cluster to take a backup to backup-to, and waits for it.
func (c *backupNowCmd) runOnCluster() error {
	if len(c.EncryptTo) > 0 {
		return errors.New("--encrypt-to requires --to: the cluster's own backups use the backup-encrypt-to directive")
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	var begun control.BackupBegun
	if err := client.Call(ctx, http.MethodPost, "/v1/backups", nil, &begun); err != nil {
		return fmt.Errorf("backup failed: %w", err)
	}
	fmt.Printf("backup %s started\n", begun.Name)
	var status backupStatusLine
	defer status.clear()
	for done, waits := 0, false; ; {
		select {
		case <-time.After(backupPollInterval):
		case <-ctx.Done():
			return fmt.Errorf("backup %s continues on the cluster; see larder backup status for its progress", begun.Name)
		}
		r, err := client.BackupStatus(ctx)
		if s := r.Backups; s == nil || s.Running == nil || s.Running.Name != begun.Name || s.Running.Done > done {
			status.clear()
		}
		switch s := r.Backups; {
		case err != nil && ctx.Err() == nil:
			return fmt.Errorf("cannot get the status of backup %s: %w", begun.Name, err)
		case err != nil || s == nil: // for example during an election
		case s.Last == begun.Name:
			fmt.Printf("backup %s completed\n", begun.Name)
			return nil
		case s.Queued == begun.Name:
			if !waits {
				waits = true
				fmt.Println("waiting for the backup or the pruning in progress")
			}
		case s.Running != nil && s.Running.Name == begun.Name:
			if s.Running.Done > done {
				done = s.Running.Done
				fmt.Printf("%d of %d shards, %s\n", done, s.Running.Shards, formatSize(s.Running.Bytes))
			}
			status.print(s.Running.Estimate)
		default:
			return c.reportOutcome(ctx, client, begun.Name, s)
		}
	}
}

// reportOutcome reports the result of a backup that is neither running nor the latest one in the status.
func (c *backupNowCmd) reportOutcome(ctx context.Context, client *admin.Client, name string, s *status.BackupStatus) error {
	var b status.BackupReport
	if err := client.Call(ctx, http.MethodGet, admin.BackupPath(name), nil, &b); err == nil && b.State == "whole" {
		fmt.Printf("backup %s completed\n", name)
		return nil
	}
	if s.Canceled == name {
		return fmt.Errorf("backup %s was canceled on request", name)
	}
	if s.Error == "" {
		return fmt.Errorf("backup %s was interrupted: another node has taken over the backups, and takes a new one; see larder backup status", name)
	}
	return fmt.Errorf("backup failed: %s", s.Error)
}

// runOnCluster prints the cluster's own backup status. It fails if there is no recent complete backup.
func (c *backupStatusCmd) runOnCluster(w io.Writer, now time.Time) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
	defer cancel()
	r, err := client.BackupStatus(ctx)
	if err != nil {
		return err
	}
	if r.Backups == nil {
		return errors.New("the cluster has no automatic backups: set backup-to, or use --from LOCATION")
	}
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // output errors do not affect the result
	p("%s\n", backupLine(&r, now))
	for _, l := range r.Logs {
		p("shard %d: log up to entry %d, %d s behind%s\n", l.Shard, l.Index, l.Behind, errorSuffix(l.Error))
	}
	s := r.Backups
	age := now.Sub(time.UnixMilli(s.LastOK))
	switch {
	case s.LastOK == 0:
		return errors.New("there is no complete backup")
	case c.MaxAge > 0 && age > c.MaxAge:
		return fmt.Errorf("the last complete backup is older than %s", c.MaxAge)
	}
	return nil
}

// errorSuffix returns ": " followed by err, or "" if err is empty.
func errorSuffix(err string) string {
	if err == "" {
		return ""
	}
	return ": " + err
}

// backupLine summarizes a cluster's backups in one line. It returns "" if the cluster takes none.
func backupLine(r *status.BackupsReport, now time.Time) string {
	s := r.Backups
	if s == nil {
		return ""
	}
	line := "backups: none yet"
	if s.LastOK > 0 {
		line = fmt.Sprintf("backups: %s, %s old", s.Last, now.Sub(time.UnixMilli(s.LastOK)).Round(time.Second))
	}
	if s.Late {
		line += ", LATE"
	}
	if s.Running != nil {
		line += fmt.Sprintf(", one is being taken (%d of %d shards)", s.Running.Done, s.Running.Shards)
	}
	behind := int64(0)
	for _, l := range r.Logs {
		behind = max(behind, l.Behind)
	}
	if len(r.Logs) > 0 {
		line += fmt.Sprintf("; log %d s behind", behind)
	}
	return line + errorSuffix(s.Error)
}
