package cluster

import (
	"context"
	"net/http"
)

// Event is a log record that helps an operator to follow an incident.
type Event struct {
	Time    int64  `json:"time" doc:"Unix milliseconds, by the clock of the node"`
	Node    NodeID `json:"node" doc:"The node that logged the event"`
	Kind    string `json:"kind" doc:"The subject, such as failover, transfer, repair or backup"`
	Message string `json:"message"`
	Details string `json:"details,omitempty" doc:"The other attributes of the log record, as name=value"`
}

func (s *Server) handleEvents(_ context.Context, theirs []Event) ([]Event, error) {
	return s.MergeEvents(theirs), nil
}

func (a admin) registerEvents() {
	register(a, http.MethodGet, "/v1/events", "list-events", "List recent failovers, leadership transfers, repairs and backups, oldest first",
		func(ctx context.Context, _ *noInput) (*body[[]Event], error) {
			list := []Event{}
			if a.Events != nil {
				list = append(list, a.Events(ctx)...)
			}
			return &body[[]Event]{list}, nil
		})
}
