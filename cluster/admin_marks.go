package cluster

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
)

// NamedCut is a named restore point, which is stored at the backup location.
type NamedCut struct {
	Name string `json:"name"`
	Cut
}

// Marks stores named restore points.
type Marks interface {
	// Takes returns an error if a restore point with this name cannot be stored.
	Takes(ctx context.Context, name string) error
	// Keep stores a restore point. It returns when the restore point can be restored.
	Keep(ctx context.Context, m NamedCut) error
	// List returns the stored restore points, oldest first. It fails only if none could be read.
	List(ctx context.Context) ([]NamedCut, error)
}

// MakeMark is a request to create a restore point.
type MakeMark struct {
	Name string `json:"name,omitempty" doc:"Without a name, the restore point is returned but not stored"`
}

// Cut creates a restore point across all shards, without storing it.
func (s *Source) Cut(ctx context.Context) (Cut, error) {
	m := Marker{Self: s.Self, Latest: s.Meta.Latest, Client: s.Client, Markable: s.Markable, Clock: s.Clock}
	return m.Cut(ctx)
}

func (a admin) registerMarks() {
	register(a, http.MethodGet, "/v1/marks", "list-marks", "List the restore points at the backup location",
		func(ctx context.Context, _ *noInput) (*body[[]NamedCut], error) {
			if a.Marks == nil {
				return nil, errNoMarks
			}
			list, err := a.Marks.List(ctx)
			if err != nil {
				return nil, huma.NewError(http.StatusConflict, err.Error())
			}
			return &body[[]NamedCut]{list}, nil
		})
	register(a, http.MethodPost, "/v1/marks", "make-mark", "Create a restore point that is consistent across all shards", a.createRestorePoint)
}

var errNoMarks = huma.NewError(http.StatusNotFound, "this node does not store restore points")

// createRestorePoint creates a restore point, and stores it if the request gives it a name.
func (a admin) createRestorePoint(ctx context.Context, in *body[MakeMark]) (*body[NamedCut], error) {
	name := in.Body.Name
	if name != "" {
		if a.Marks == nil {
			return nil, errNoMarks
		}
		if err := a.Marks.Takes(ctx, name); err != nil {
			return nil, huma.NewError(http.StatusConflict, err.Error())
		}
	}
	cut, err := a.Source.Cut(ctx)
	if err != nil {
		return nil, adminError(err)
	}
	m := NamedCut{name, cut}
	if name != "" {
		if err := a.Marks.Keep(ctx, m); err != nil {
			return nil, adminError(err)
		}
	}
	return &body[NamedCut]{m}, nil
}

// Cut creates a restore point across all shards, without storing it.
func (c *AdminClient) Cut(ctx context.Context) (Cut, error) {
	var m NamedCut
	err := c.Call(ctx, http.MethodPost, "/v1/marks", MakeMark{}, &m)
	return m.Cut, err
}
