package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

type clusterRecoverCmd struct {
	Dir         string `help:"Data directory (dir) of the surviving node, which must be stopped." required:"" type:"existingdir"`
	AcceptLoss  bool   `name:"accept-data-loss" help:"Perform the recovery. Without this flag, only show what would be done and lost."`
	Clone       bool   `help:"Make this node the only member of the new cluster, with its own replicas, and give up all other nodes." xor:"clone"`
	DropMissing bool   `name:"drop-missing-shards" help:"Like --clone, and recreate shards empty if the node has no replica of them." xor:"mode"`
	Join        string `help:"Move this survivor, with its shards, into the cluster that the recovery of another one has created." placeholder:"TICKET" xor:"mode,clone"`
	ScriptSteps int64  `name:"script-max-steps" help:"Stop a script at the end of the log that has written and does not end, as the directive does." placeholder:"STEPS"`
}

// Help is shown below the options.
func (*clusterRecoverCmd) Help() string {
	return "Use this only if a majority of the meta group's voters is permanently lost, or if a voter cannot return after a power failure of all nodes without appendfsync always. It creates a cluster with a new ID, which keeps all shards and surviving nodes. Continue with --join on the other survivors, and then with recover-shard. Writes that only the lost nodes had are lost. Read docs/failures.md first."
}

// loadConfig returns the configuration with which the node's shards are replayed.
func (c *clusterRecoverCmd) loadConfig() (*config.Config, error) {
	args := []string{"--dir", c.Dir, "--script-max-steps", strconv.FormatInt(c.ScriptSteps, 10)}
	conf, _, err := config.Load(config.Options{Version: node.Version, Args: args})
	return conf, err
}

func (c *clusterRecoverCmd) Run() error {
	conf, err := c.loadConfig()
	if err != nil {
		return fmt.Errorf("cannot use the data directory: %w", err)
	}
	ctx, cancel := server.WithStartTimeout(context.Background(), startTimeout)
	defer cancel()
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	o := recovery.RecoverOptions{AcceptLoss: c.AcceptLoss, DropMissing: c.DropMissing, Clone: c.Clone || c.DropMissing, Join: c.Join, Out: os.Stdout}
	return recovery.Recover(ctx, conf, o, log)
}
