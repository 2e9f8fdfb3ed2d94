package admin

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
)

type snapshotPath struct {
	Shard uint32 `path:"shard"`
	Lease string `header:"Larder-Log-Lease" maxLength:"64" doc:"Name of the lease that retains the log after the snapshot"`
}

func (a server) registerSnapshots() {
	register(a, http.MethodGet, "/v1/document", "read-document", "Get the cluster metadata, including all committed changes",
		func(ctx context.Context, _ *noInput) (*body[metadata.Cluster], error) {
			d, err := a.Source.Metadata(ctx)
			if err != nil {
				return nil, apiError(err)
			}
			return &body[metadata.Cluster]{d}, nil
		})
	registerStream(a, "/v1/shards/{shard}/snapshot", "read-snapshot", "Stream a snapshot of a shard that includes all acknowledged writes",
		"The stream; larder snapshot verify reads it",
		func(ctx context.Context, in *snapshotPath) (control.Snapshot, error) {
			return a.Source.OpenSnapshot(logstream.WithLease(ctx, in.Lease), in.Shard)
		})
	registerStream(a, "/v1/shards/{shard}/log", "read-log", "Stream entries of a shard's log",
		"The term of the previous entry; for each entry its term, then 0 or its data length + 1, then its data; finally 0. Numbers are uvarints. If the stream ends early, request the rest",
		func(ctx context.Context, in *logPath) (control.Snapshot, error) {
			return a.Source.OpenLog(logstream.WithLease(ctx, in.Lease), in.Shard, in.From, in.To)
		})
	a.registerLogLeases()
}

// registerStream adds an admin API operation whose response is streamed like a snapshot.
func registerStream[I any](a server, path, id, summary, answer string, open func(context.Context, *I) (control.Snapshot, error)) {
	huma.Register(a.api, huma.Operation{
		OperationID: id, Method: http.MethodGet, Path: path, Summary: summary,
		Responses: map[string]*huma.Response{"200": {Description: answer, Content: map[string]*huma.MediaType{control.SnapshotType: {}}}},
	}, func(ctx context.Context, in *I) (*huma.StreamResponse, error) {
		s, err := open(ctx, in)
		if err != nil {
			return nil, apiError(err)
		}
		return &huma.StreamResponse{Body: func(answer huma.Context) {
			defer func() { _ = s.Close() }() // only read
			r, w := humago.Unwrap(answer)
			control.SendSnapshot(w, r, s)
		}}, nil
	})
}

// Metadata fetches and validates the latest cluster metadata.
func (c *Client) Metadata(ctx context.Context) (d metadata.Cluster, err error) {
	if err = c.Call(ctx, http.MethodGet, "/v1/document", nil, &d); err == nil {
		err = d.Validate()
	}
	return d, err
}

// Snapshot streams a shard's snapshot. The caller closes the stream.
func (c *Client) Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error) {
	answer, err := c.send(ctx, http.MethodGet, "/v1/shards/"+strconv.FormatUint(uint64(shard), 10)+"/snapshot", nil)
	if err != nil {
		return nil, err
	}
	return answer.Body, nil
}

// EndLogLease is like Source.EndLogLease, through the admin API.
func (c *Client) EndLogLease(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, 2*control.EndLogLeaseTimeout)
	defer cancel()
	_ = c.Call(ctx, http.MethodDelete, control.PathLogLeases+url.PathEscape(name), nil, &struct{}{}) // the lease also expires
}

type logLeasePath struct {
	Name string `path:"name" maxLength:"64"`
}

func (a server) registerLogLeases() {
	register(a, http.MethodDelete, control.PathLogLeases+"{name}", "end-log-lease", "Stop retaining the log for a backup that has ended",
		func(ctx context.Context, in *logLeasePath) (*body[struct{}], error) {
			a.Source.EndLogLease(ctx, in.Name)
			return &body[struct{}]{}, nil
		})
}

type logPath struct {
	Shard uint32 `path:"shard"`
	From  uint64 `query:"from" required:"true" minimum:"1" doc:"Index of the first entry"`
	To    uint64 `query:"to" required:"true" minimum:"1" doc:"Index of the last entry"`
	Lease string `header:"Larder-Log-Lease" maxLength:"64" doc:"Name of the lease that retains the later entries"`
}

// Log is like Source.Log, through the admin API.
func (c *Client) Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	answer, err := c.send(ctx, http.MethodGet, "/v1/shards/"+strconv.FormatUint(uint64(shard), 10)+"/log"+control.LogRangeQuery(from, to), nil)
	if err != nil {
		return nil, control.AsLogError(err)
	}
	return answer.Body, nil
}
