package admin

import (
	"context"
	"net/http"
	"sync"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
)

// ScrubStarted is the response to a request for a scrub.
type ScrubStarted struct {
	Skipped []metadata.NodeID `json:"skipped" doc:"Nodes that did not answer, or whose release cannot scrub"`
}

func (a server) registerScrub() {
	register(a, http.MethodPost, "/v1/scrub", "scrub", "Verify the files of all nodes, and compare the replicas; the status shows the results",
		func(ctx context.Context, _ *noInput) (*body[ScrubStarted], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
			defer cancel()
			started := make([]bool, len(v.Metadata.Nodes))
			var calls sync.WaitGroup
			for i, n := range v.Metadata.Nodes {
				calls.Go(func() {
					_, err := control.ScrubRoute.Ask(ctx, a.Local, a.Client, &n, control.None{})
					started[i] = err == nil
				})
			}
			calls.Wait()
			out := ScrubStarted{Skipped: []metadata.NodeID{}}
			for i, n := range v.Metadata.Nodes {
				if !started[i] {
					out.Skipped = append(out.Skipped, n.ID)
				}
			}
			return &body[ScrubStarted]{out}, nil
		})
}
