package main

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

type repairCmd struct {
	privateKeys
	Config      string `arg:"" optional:"" help:"The server's configuration file, for dir and backup-to." type:"existingfile" placeholder:"larder.conf"`
	Dir         string `help:"Data directory (dir) of the server, which must be stopped." type:"existingdir"`
	From        string `help:"Backup location: a directory or s3://BUCKET/PREFIX. Defaults to backup-to." xor:"backup" placeholder:"LOCATION"`
	NoBackup    bool   `name:"no-backup" help:"Do not read backup-to." xor:"backup"`
	AcceptOlder bool   `name:"accept-older" help:"Take lost keys from a backup even if they may have changed since."`
	DropLost    bool   `name:"drop-lost" help:"Drop the keys and log entries that cannot be restored."`
}

// Help is shown below the options.
func (*repairCmd) Help() string {
	return "This is for shards without other replicas; a cluster repairs damage automatically. Without --accept-older and --drop-lost, " +
		"it lists the unreadable data, and repairs only if no write is lost. Run it as root, or as the user that runs the server. See docs/failures.md#damage-on-a-single-node."
}

func (c *repairCmd) Run() error {
	ctx, cancel := interruptible()
	defer cancel()
	var args []string
	if c.Config != "" {
		args = append(args, c.Config)
	}
	if c.Dir != "" {
		args = append(args, "--dir", c.Dir)
	}
	conf, _, err := config.Load(config.Options{Version: node.Version, Args: args})
	if err != nil {
		return fmt.Errorf("cannot use the configuration: %w", err)
	}
	o := recovery.RepairOptions{AcceptOlder: c.AcceptOlder, DropLost: c.DropLost, Out: os.Stdout}
	if from := cmp.Or(c.From, conf.Load().Backup.To); from != "" && !c.NoBackup {
		o.Backups = func() (*backup.Location, error) { return openLocation(ctx, from, &c.privateKeys) }
	}
	return recovery.Repair(ctx, conf, o, slog.New(slog.DiscardHandler)) // the report and the error cover all damage
}
