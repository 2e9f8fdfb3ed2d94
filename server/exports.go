package server

import (
	"context"
	"crypto/tls"
	"log/slog"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/commands"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// This file re-exports names of lower-level packages for applications.

// Version is the release version.
const Version = node.Version

// Commit returns the commit that the program was built from, and whether the working tree was modified.
func Commit() (id string, changed bool) { return node.Commit() }

// RedisVersion is the version of Redis whose behaviour clients may expect.
const RedisVersion = commands.RedisVersion

// RecoverOptions configures Recover.
type RecoverOptions = recovery.RecoverOptions

// Errors returned by Recover.
var (
	ErrNotAccepted   = recovery.ErrNotAccepted
	ErrMissingShards = recovery.ErrMissingShards
)

// Recover turns the node in the configured data directory into the only member of a new cluster.
func Recover(ctx context.Context, c *config.Config, o RecoverOptions, log *slog.Logger) error {
	return recovery.Recover(ctx, c, o, log)
}

// RestoreOptions configures Restore.
type RestoreOptions = recovery.RestoreOptions

// PlanRestore plans a restore into the configured data directory. An interrupted restore with the same target is
// resumed.
func PlanRestore(ctx context.Context, c *config.Config, h *backup.History, t backup.Target) (*backup.Plan, error) {
	return recovery.PlanRestore(ctx, c, h, t)
}

// CheckRestore returns an error if the plan cannot be executed in the configured data directory. It modifies nothing.
func CheckRestore(c *config.Config, p *backup.Plan) error { return recovery.CheckRestore(c, p) }

// Restore bootstraps a new cluster from backups in the configured data directory.
func Restore(ctx context.Context, c *config.Config, o RestoreOptions, log *slog.Logger) error {
	return recovery.Restore(ctx, c, o, log)
}

// ProveBackups rebuilds the latest complete backup from the previous one and the log, and compares all client-visible
// data. It works in its own subdirectory of dir, and calls onVerified for each shard that matches.
func ProveBackups(ctx context.Context, dir string, h *backup.History, log *slog.Logger, onVerified func(shard uint32, entries uint64)) error {
	return recovery.Prove(ctx, dir, h, log, onVerified)
}

// RestoresFirst reports whether the server will restore a backup at startup, which can be slow.
func RestoresFirst(c *config.Config) bool { return recovery.RestoresFirst(c) }

// Where queries a node's client address for the addresses of its cluster port and its admin API.
func Where(ctx context.Context, address string, own ...tls.Certificate) (peer, admin string, err error) {
	return node.Where(ctx, address, own...)
}

// HeapLimit returns the Go heap limit for the given maxmemory and machine memory, or 0 if there is no limit.
func HeapLimit(maxmemory, machine int64) int64 { return governor.HeapLimit(maxmemory, machine) }

// HeapGrowth returns by how many bytes the Go heap may currently exceed HeapLimit, because memory for data has moved there.
func HeapGrowth() int64 { return node.HeapGrowth() }

// MakeFolder creates a data directory durably, so that it survives a power loss.
func MakeFolder(path string) error { return node.MakeFolder(path) }
