// Command larder runs the server and its administration tools.
package main

import (
	"fmt"
	"os"

	"github.com/alecthomas/kong"

	"github.com/larder-db/larder/cmd/internal/rediscli"
	"github.com/larder-db/larder/server/node"
)

type commands struct {
	Server     serverCmd     `cmd:"" passthrough:"" help:"Run a server: larder server [larder.conf] [--directive value …]"`
	Demo       demoCmd       `cmd:"" help:"Run three nodes with a small application, kill the leader, and count the lost writes."`
	Config     configCmd     `cmd:"" help:"Check a configuration."`
	AOF        aofCmd        `cmd:"" name:"aof" help:"Check, print or export the log in a data directory."`
	Import     importCmd     `cmd:"" help:"Import data from Redis files or from a running Redis server."`
	Export     exportFileCmd `cmd:"" help:"Export a server's data to an RDB file that redis-server can load."`
	Invalidate invalidateCmd `cmd:"" help:"Follow PostgreSQL, and delete the keys of rows that change."`
	Keys       keysCmd       `cmd:"" help:"Show which prefixes of keys take the space of a database."`
	Cluster    clusterCmd    `cmd:"" help:"Inspect and change a cluster through a node's admin API."`
	Backup     backupCmd     `cmd:"" help:"Take and manage backups of a cluster."`
	Restore    restoreCmd    `cmd:"" help:"Restore a backup as a new cluster, or single databases into a running one."`
	Repair     repairCmd     `cmd:"" help:"Find and repair damage in the data directory of a stopped single node."`
	Snapshot   snapshotCmd   `cmd:"" help:"Inspect or verify a shard snapshot from a backup."`
	Health     healthCmd     `cmd:"" help:"Check whether a server responds."`
	PreStart   preStartCmd   `cmd:"" help:"In a Kubernetes pod, determine with how many nodes an empty one may bootstrap a cluster."`
	PreUpgrade preUpgradeCmd `cmd:"" help:"In a Kubernetes pod, let Helm upgrade a StatefulSet that was scaled with kubectl."`
	PreStop    preStopCmd    `cmd:"" help:"In a Kubernetes pod, wait until the node can stop without harm to its cluster."`
	PreDelete  preDeleteCmd  `cmd:"" help:"In a Kubernetes pod, stop all nodes of a StatefulSet before it is uninstalled."`
	Debug      debugCmd      `cmd:"" help:"Collect diagnostics from a running server."`
	Version    versionCmd    `cmd:"" help:"Print the version."`
}

func main() {
	hideSecrets()
	args, isClient := argumentsOf(os.Args)
	if isClient {
		os.Exit(rediscli.Main(args, node.Version))
	}
	if asksVersion(args) {
		fmt.Println(versionLine())
		return
	}
	var c commands
	k, err := parser(&c)
	if err != nil {
		fmt.Fprintln(os.Stderr, "larder:", err)
		os.Exit(1)
	}
	run, err := k.Parse(withHelpFlag(args))
	k.FatalIfErrorf(err)
	if err := run.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "larder:", err)
		os.Exit(exitCode(err))
	}
}

// parser returns the command-line parser that fills c.
func parser(c *commands, options ...kong.Option) (*kong.Kong, error) {
	return kong.New(c, append(options, kong.Name("larder"), kong.Description("A durable, Redis-compatible cache."), kong.ShortUsageOnError())...)
}

// withHelpFlag turns "help [command …]" into "[command …] --help". Other arguments are returned unchanged.
func withHelpFlag(args []string) []string {
	if len(args) == 0 || args[0] != "help" {
		return args
	}
	return append(args[1:len(args):len(args)], "--help")
}
