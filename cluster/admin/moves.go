package admin

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// StartMove is a request to move a replica. Nodes are named by ID, ID prefix or address.
type StartMove struct {
	Shard uint32 `json:"shard"`
	From  string `json:"from"`
	To    string `json:"to"`
}

// StartMigration is a request to migrate slots.
type StartMigration struct {
	From  uint32           `json:"from" doc:"Shard"`
	To    uint32           `json:"to" doc:"Shard"`
	Slots []metadata.Range `json:"slots" maxItems:"16384"`
}

// evictingInput is a request that needs room on other nodes.
type evictingInput[T any] struct {
	Evict bool `query:"evict" doc:"Let a cache evict keys if the data does not fit"`
	Body  T
}

type movePath struct {
	Move uint64 `path:"move"`
}

type migrationPath struct {
	Migration uint64 `path:"migration"`
}

func (a server) registerMoves() {
	register(a, http.MethodGet, "/v1/moves", "list-moves", "List the replica moves in progress",
		func(ctx context.Context, _ *noInput) (*body[[]status.MoveReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]status.MoveReport]{r.Moves}, nil
		})
	register(a, http.MethodGet, "/v1/moves/{move}", "watch-move", "Get the progress of a move; 404 if it has ended",
		func(ctx context.Context, in *movePath) (*body[status.MoveReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			m := metadata.Find(r.Moves, func(m *status.MoveReport) bool { return m.ID == in.Move })
			if m == nil {
				return nil, huma.NewError(http.StatusNotFound, "no such move is in progress")
			}
			return &body[status.MoveReport]{*m}, nil
		})
	register(a, http.MethodPost, "/v1/moves", "start-move", "Move a shard's replica to another node", a.startMove)
	about := func(op func(uint64) metadata.Op) func(context.Context, *movePath) (*body[Accepted], error) {
		return func(ctx context.Context, in *movePath) (*body[Accepted], error) { return a.apply(ctx, op(in.Move)) }
	}
	register(a, http.MethodPost, "/v1/moves/{move}/pause", "pause-move", "Pause a move", about(func(id uint64) metadata.Op { return &metadata.PauseMove{Move: id} }))
	register(a, http.MethodPost, "/v1/moves/{move}/resume", "resume-move", "Resume a move", about(func(id uint64) metadata.Op { return &metadata.ResumeMove{Move: id} }))
	register(a, http.MethodDelete, "/v1/moves/{move}", "cancel-move", "Cancel a move", about(func(id uint64) metadata.Op { return &metadata.CancelMove{Move: id} }))
}

// startMove resolves the request's node names and applies MoveReplica if the replica fits. The response has the move's ID.
func (a server) startMove(ctx context.Context, in *evictingInput[StartMove]) (*body[Accepted], error) {
	from, err := a.resolveNode(ctx, in.Body.From)
	if err != nil {
		return nil, err
	}
	to, err := a.resolveNode(ctx, in.Body.To)
	if err != nil {
		return nil, err
	}
	op := &metadata.MoveReplica{Shard: in.Body.Shard, From: from, To: to, Now: a.Clock().UnixMilli()}
	if err := a.checkMove(ctx, op, in.Evict); err != nil {
		return nil, err
	}
	return a.applyWithID(ctx, op)
}

func (a server) registerMigrations() {
	register(a, http.MethodGet, "/v1/migrations", "list-migrations", "List the slot migrations in progress",
		func(ctx context.Context, _ *noInput) (*body[[]status.MigrationReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]status.MigrationReport]{r.Migrations}, nil
		})
	register(a, http.MethodGet, "/v1/migrations/{migration}", "watch-migration", "Get the progress of a migration; 404 if it has ended",
		func(ctx context.Context, in *migrationPath) (*body[status.MigrationReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			m := metadata.Find(r.Migrations, func(m *status.MigrationReport) bool { return m.ID == in.Migration })
			if m == nil {
				return nil, huma.NewError(http.StatusNotFound, "no such migration is in progress")
			}
			return &body[status.MigrationReport]{*m}, nil
		})
	register(a, http.MethodPost, "/v1/migrations", "start-migration", "Migrate slots from one shard to another", a.startMigration)
	about := func(op func(uint64) metadata.Op) func(context.Context, *migrationPath) (*body[Accepted], error) {
		return func(ctx context.Context, in *migrationPath) (*body[Accepted], error) {
			return a.apply(ctx, op(in.Migration))
		}
	}
	register(a, http.MethodPost, "/v1/migrations/{migration}/pause", "pause-migration", "Pause a migration",
		about(func(id uint64) metadata.Op { return &metadata.PauseMigration{Migration: id} }))
	register(a, http.MethodPost, "/v1/migrations/{migration}/resume", "resume-migration", "Resume a migration",
		about(func(id uint64) metadata.Op { return &metadata.ResumeMigration{Migration: id} }))
	register(a, http.MethodDelete, "/v1/migrations/{migration}", "cancel-migration", "Cancel a migration",
		about(func(id uint64) metadata.Op { return &metadata.CancelMigration{Migration: id} }))
}

// startMigration applies MigrateSlots, provided that all nodes are in cluster mode and the slots fit. The response has the migration's
// ID.
func (a server) startMigration(ctx context.Context, in *evictingInput[StartMigration]) (*body[Accepted], error) {
	if err := a.checkClusterMode(ctx); err != nil {
		return nil, err
	}
	op := &metadata.MigrateSlots{From: in.Body.From, To: in.Body.To, Slots: in.Body.Slots, Now: a.Clock().UnixMilli()}
	if err := a.checkMigration(ctx, op, in.Evict); err != nil {
		return nil, err
	}
	return a.applyWithID(ctx, op)
}
