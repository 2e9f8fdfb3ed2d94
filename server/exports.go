package server

import (
	"context"
	"crypto/tls"
	"log/slog"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/commands"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// These names belong to packages below. Programs use them through this package.

// Version is the release.
const Version = node.Version

// Commit is the commit that the program was built from.
func Commit() (id string, changed bool) { return node.Commit() }

// RedisVersion is the version of Redis whose behaviour clients may expect.
const RedisVersion = commands.RedisVersion

// RecoverOptions say what to recover, and how.
type RecoverOptions = recovery.RecoverOptions

// Why nothing was recovered.
var (
	ErrNotAccepted   = recovery.ErrNotAccepted
	ErrMissingShards = recovery.ErrMissingShards
)

// Recover makes the node whose data folder the configuration names the only one of a new cluster.
func Recover(ctx context.Context, c *config.Config, o RecoverOptions, log *slog.Logger) error {
	return recovery.Recover(ctx, c, o, log)
}

// RestoreOptions say what to restore.
type RestoreOptions = recovery.RestoreOptions

// PlanRestore plans a restore into the folder that the configuration names. If one with the same target was interrupted there, it
// goes on.
func PlanRestore(ctx context.Context, c *config.Config, h *backup.History, t backup.Target) (*backup.Plan, error) {
	return recovery.PlanRestore(ctx, c, h, t)
}

// CheckRestore says whether a plan may be carried out in the folder that the configuration names. It changes nothing.
func CheckRestore(c *config.Config, p *backup.Plan) error { return recovery.CheckRestore(c, p) }

// Restore begins a new cluster out of backups, in the folder that the configuration names.
func Restore(ctx context.Context, c *config.Config, o RestoreOptions, log *slog.Logger) error {
	return recovery.Restore(ctx, c, o, log)
}

// ProveBackups makes the last whole backup again, out of the one before and the log, and compares all that clients could see. It works
// in a folder of its own below dir. told is called for each shard that is the same.
func ProveBackups(ctx context.Context, dir string, h *backup.History, log *slog.Logger, told func(shard uint32, entries uint64)) error {
	return recovery.Prove(ctx, dir, h, log, told)
}

// RestoresFirst says whether a start of the server restores a backup, which takes its time.
func RestoresFirst(c *config.Config) bool { return recovery.RestoresFirst(c) }

// Where asks a node, at its address for clients, for the addresses of its cluster port and of its admin API.
func Where(ctx context.Context, address string, own ...tls.Certificate) (peer, admin string, err error) {
	return node.Where(ctx, address, own...)
}

// HeapLimit is how large Go's heap may become with this maxmemory, on a machine with so much memory; 0: there is no limit.
func HeapLimit(maxmemory, machine int64) int64 { return node.HeapLimit(maxmemory, machine) }

// HeapGrowth returns by how many bytes the Go heap may currently exceed HeapLimit, because memory for data has moved there.
func HeapGrowth() int64 { return node.HeapGrowth() }

// MakeFolder makes a data folder that outlives a loss of power.
func MakeFolder(path string) error { return node.MakeFolder(path) }
