package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// Event is a log record that helps an operator to follow an incident.
type Event struct {
	Time    int64           `json:"time" doc:"Unix milliseconds, by the clock of the node"`
	Node    metadata.NodeID `json:"node" doc:"The node that logged the event"`
	Kind    string          `json:"kind" doc:"The subject, such as failover, transfer, repair or backup"`
	Message string          `json:"message"`
	Details string          `json:"details,omitempty" doc:"The other attributes of the log record, as name=value"`
}

func (s *Server) handleEvents(_ context.Context, theirs []Event) ([]Event, error) {
	return s.MergeEvents(theirs), nil
}
