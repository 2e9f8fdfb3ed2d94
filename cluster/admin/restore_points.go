package admin

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/larder-db/larder/cluster/metadata"
)

// RestorePoint is a named restore point, which is stored at the backup location.
type RestorePoint struct {
	Name string `json:"name"`
	metadata.Cut
}

// RestorePoints stores named restore points.
type RestorePoints interface {
	// Takes returns an error if a restore point with this name cannot be stored.
	Takes(ctx context.Context, name string) error
	// Keep stores a restore point. It returns when the restore point can be restored.
	Keep(ctx context.Context, m RestorePoint) error
	// List returns the stored restore points, oldest first. It fails only if none could be read.
	List(ctx context.Context) ([]RestorePoint, error)
}

// MakeRestorePoint is a request to create a restore point.
type MakeRestorePoint struct {
	Name string `json:"name,omitempty" doc:"Without a name, the restore point is returned but not stored"`
}

func (a server) registerRestorePoints() {
	register(a, http.MethodGet, "/v1/marks", "list-marks", "List the restore points at the backup location",
		func(ctx context.Context, _ *noInput) (*body[[]RestorePoint], error) {
			if a.RestorePoints == nil {
				return nil, errNoRestorePoints
			}
			list, err := a.RestorePoints.List(ctx)
			if err != nil {
				return nil, huma.NewError(http.StatusConflict, err.Error())
			}
			return &body[[]RestorePoint]{list}, nil
		})
	register(a, http.MethodPost, "/v1/marks", "make-mark", "Create a restore point that is consistent across all shards", a.createRestorePoint)
}

var errNoRestorePoints = huma.NewError(http.StatusNotFound, "this node does not store restore points")

// createRestorePoint creates a restore point, and stores it if the request gives it a name.
func (a server) createRestorePoint(ctx context.Context, in *body[MakeRestorePoint]) (*body[RestorePoint], error) {
	name := in.Body.Name
	if name != "" {
		if a.RestorePoints == nil {
			return nil, errNoRestorePoints
		}
		if err := a.RestorePoints.Takes(ctx, name); err != nil {
			return nil, huma.NewError(http.StatusConflict, err.Error())
		}
	}
	cut, err := a.Source.Cut(ctx)
	if err != nil {
		return nil, apiError(err)
	}
	m := RestorePoint{name, cut}
	if name != "" {
		if err := a.RestorePoints.Keep(ctx, m); err != nil {
			return nil, apiError(err)
		}
	}
	return &body[RestorePoint]{m}, nil
}

// Cut creates a restore point across all shards, without storing it.
func (c *Client) Cut(ctx context.Context) (metadata.Cut, error) {
	var m RestorePoint
	err := c.Call(ctx, http.MethodPost, "/v1/marks", MakeRestorePoint{}, &m)
	return m.Cut, err
}
