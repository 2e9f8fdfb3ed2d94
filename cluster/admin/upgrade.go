package admin

import (
	"context"
	"net/http"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/arch"
)

func (a server) registerFinalize() {
	register(a, http.MethodPost, "/v1/finalize", "finalize", "Finalize an upgrade, after which nodes cannot return to the previous release",
		func(ctx context.Context, _ *noInput) (*body[Accepted], error) {
			ctx, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
			defer cancel()
			v, err := a.Meta.Latest(ctx)
			if err != nil {
				return nil, apiError(err)
			}
			own := a.Local.UpgradeWindow()
			switch r := a.Meta.SurveyUpgrade(ctx, v, own); {
			case r == nil:
				return &body[Accepted]{Accepted{Version: v.Metadata.Version}}, nil
			case r.Obstacle != "":
				return nil, apiError(metadata.Refuse("the upgrade cannot be finalized while %s: start that node with this release, or remove it", r.Obstacle))
			}
			return a.apply(ctx, metadata.Finalize{Level: own.Level, Architecture: arch.Native})
		})
}
