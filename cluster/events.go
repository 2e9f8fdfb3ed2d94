package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// pathEvents is the control API's path for exchanging events, and the admin API's path for listing them.
const pathEvents = "/v1/events"

// Event is a log record that helps an operator to follow an incident.
type Event struct {
	Time    int64  `json:"time" doc:"Unix milliseconds, by the clock of the node"`
	Node    NodeID `json:"node" doc:"The node that logged the event"`
	Kind    string `json:"kind" doc:"The subject, such as failover, transfer, repair or backup"`
	Message string `json:"message"`
	Details string `json:"details,omitempty" doc:"The other attributes of the log record, as name=value"`
}

// ExchangeEvents sends events to the node at an address, and returns those that the node knows.
func (c *Client) ExchangeEvents(ctx context.Context, address string, own []Event) (theirs []Event, err error) {
	err = c.call(ctx, http.MethodPost, address, pathEvents, false, own, &theirs)
	return theirs, err
}

// handleEvents serves another node's Client.ExchangeEvents.
func (c control) handleEvents(r *http.Request) (any, error) {
	b, err := readBody(r)
	if err != nil || c.MergeEvents == nil {
		return nil, err
	}
	var theirs []Event
	if err := json.Unmarshal(b, &theirs); err != nil { // tolerates fields from a later release
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	}
	return c.MergeEvents(theirs), nil
}

func (a admin) registerEvents() {
	register(a, http.MethodGet, pathEvents, "list-events", "List recent failovers, leadership transfers, repairs and backups, oldest first",
		func(ctx context.Context, _ *noInput) (*body[[]Event], error) {
			list := []Event{}
			if a.Events != nil {
				list = append(list, a.Events(ctx)...)
			}
			return &body[[]Event]{list}, nil
		})
}
