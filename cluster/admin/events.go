package admin

import (
	"context"
	"net/http"

	"github.com/larder-db/larder/cluster/control"
)

func (a server) registerEvents() {
	register(a, http.MethodGet, "/v1/events", "list-events", "List recent failovers, leadership transfers, repairs and backups, oldest first",
		func(ctx context.Context, _ *noInput) (*body[[]control.Event], error) {
			list := []control.Event{}
			if a.Events != nil {
				list = append(list, a.Events(ctx)...)
			}
			return &body[[]control.Event]{list}, nil
		})
}
