package cluster

import (
	"context"
	"io"
	"net/http"
)

// debugPrefix begins the paths that AdminOptions.Debug serves.
const debugPrefix = "/debug/"

// Get sends a GET request and returns the body of a successful response, which the caller must close. It is for routes that
// do not return JSON.
func (c *AdminClient) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	response, err := c.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}
