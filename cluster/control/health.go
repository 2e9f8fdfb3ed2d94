package control

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

const pathHealth = "/v1/health"

// Health returns the report of the node id at address, with its fitness to lead a group.
func (c *Client) Health(ctx context.Context, address string, id metadata.NodeID, group uint32) (*plan.Health, error) {
	return c.requestHealth(ctx, address, fmt.Sprintf("node=%s&group=%d", id, group), "")
}

func (c *Client) requestHealth(ctx context.Context, address, query, padding string) (*plan.Health, error) {
	h := new(plan.Health)
	err := c.send(ctx, http.MethodGet, address, pathHealth+"?"+query, false, []byte(padding), h)
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (s *Server) handleHealth(r *http.Request) (any, error) {
	query := r.URL.Query()
	group, err := strconv.ParseUint(query.Get("group"), 10, 32)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	case query.Get("node") != string(s.Self):
		return nil, metadata.Refuse("this is node %s", s.Self)
	}
	if from := query.Get("from"); from != "" {
		s.Probed(metadata.NodeID(from))
	}
	if p := parseProgress(query.Get("progress")); p.Steps > 0 {
		s.Progressed(metadata.NodeID(query.Get("from")), p)
	}
	return padHealth(r, s.Health(uint32(group)))
}

// maxProbePadding limits the bytes that a probe may ask to have added to its response.
const maxProbePadding = 64 << 10

// Probe is like Health for the meta group, but lengthens the request and the response by the given number of bytes. from is
// the calling node.
func (c *Client) Probe(ctx context.Context, address string, from, id metadata.NodeID, padding int) (*plan.Health, error) {
	query := fmt.Sprintf("node=%s&group=%d&from=%s", id, metadata.MetaGroup, from)
	if c.Progress != nil {
		p := c.Progress()
		query += "&progress=" + fmt.Sprintf(progressFormat, p.Generation, p.Steps)
	}
	return c.requestHealth(ctx, address, query, strings.Repeat(" ", padding))
}

// Progress says how far a node's data directory has advanced. A directory with fewer steps in the same generation is an older copy.
type Progress struct {
	Generation int64 `json:"generation,omitempty"` // see Node
	Steps      int64 `json:"steps,omitempty"`      // 0 if the progress is unknown
}

// progressFormat is the form of a Progress in a probe.
const progressFormat = "%d.%d"

// parseProgress returns the zero Progress if a probe has none.
func parseProgress(text string) (p Progress) {
	if _, err := fmt.Sscanf(text, progressFormat, &p.Generation, &p.Steps); err != nil {
		return Progress{}
	}
	return p
}

// padHealth returns the response to a request for h, as much longer as the request's body is long.
func padHealth(r *http.Request, h plan.Health) (any, error) {
	body, err := readBody(r)
	return struct {
		plan.Health
		Padding string `json:"padding,omitempty"`
	}{h, strings.Repeat(" ", min(len(body), maxProbePadding))}, err
}
