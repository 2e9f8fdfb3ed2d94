package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"text/tabwriter"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/plural"
)

type backupRestorePointCmd struct {
	adminTarget
	Name    string        `arg:"" optional:"" help:"Name of the restore point: letters, digits, dots, underscores and hyphens. Without a name, the existing restore points are listed."`
	Timeout time.Duration `help:"How long to wait until the log is archived up to the restore point." default:"30m"`
}

// Help is shown below the options.
func (*backupRestorePointCmd) Help() string {
	return "A restore point (mark) is consistent across all shards. Restore it with larder restore --mark NAME. It is stored in the cluster's backup-to, next to the log. " +
		"The command succeeds once the restore point can be restored."
}

func (c *backupRestorePointCmd) Run() error {
	if c.Name == "" {
		var list []admin.RestorePoint
		if err := c.call(http.MethodGet, "/v1/marks", nil, &list); err != nil {
			return err
		}
		t := tabwriter.NewWriter(os.Stdout, 0, 8, 2, ' ', 0)
		_, _ = fmt.Fprintln(t, "MARK\tMADE\tSHARDS") // Flush returns any error
		for _, m := range list {
			_, _ = fmt.Fprintf(t, "%s\t%s\t%d\n", m.Name, restorePointTime(&m), len(m.Shards))
		}
		return t.Flush()
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	var m admin.RestorePoint
	if err := client.Call(ctx, http.MethodPost, "/v1/marks", admin.MakeRestorePoint{Name: c.Name}, &m); err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("the restore point was not confirmed within %v: larder backup status shows how far the log is archived", c.Timeout)
		}
		return err
	}
	fmt.Printf("mark %s: %s, %s\n", m.Name, restorePointTime(&m), plural.Of(len(m.Shards), "shard"))
	return nil
}

func restorePointTime(m *admin.RestorePoint) string {
	return time.UnixMilli(m.Time).UTC().Format("2006-01-02 15:04:05.000 UTC")
}
