package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/logstream"
)

// A backup reads the snapshots of all shards through one node's admin API. Only a shard's leader is sure to have all
// acknowledged writes, so that node relays the leader's stream from the control API.

// Snapshot is a stream of a shard's data, usually a checkpoint, whose resources are held until Close.
type Snapshot interface {
	// Write writes the stream, for a checkpoint in the format of package snapshot. It stops when ctx ends.
	Write(ctx context.Context, to io.Writer) error
	// WhenOver arranges for f to be called if the underlying shard or store goes away before stop is called.
	WhenOver(f func()) (stop func())
	Close() error
}

// Snapshots opens a snapshot that contains all writes acknowledged before the call. The error wraps
// raftfsm.ErrNotLeader if this node does not lead the shard. If hot is not nil, it opens the hot key list instead
// (hot.go).
type Snapshots func(ctx context.Context, shard uint32, hot *HotQuery) (Snapshot, error)

// pathSnapshot is the control API's path for snapshots, followed by a shard ID.
const pathSnapshot = "/v1/snapshots/"

const (
	SnapshotType = "application/octet-stream"
	// snapshotStallTimeout is how long a snapshot's reader may make no progress. The reader stores the data as it
	// arrives, and retries an unreachable backup location for ten minutes (backup/retry.go).
	snapshotStallTimeout = 15 * time.Minute
)

// SendSnapshot streams a snapshot as the response. On failure it aborts the connection, so that the reader notices the
// truncation.
func SendSnapshot(w http.ResponseWriter, r *http.Request, s Snapshot) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer s.WhenOver(cancel)()
	stall := time.AfterFunc(snapshotStallTimeout, cancel)
	defer stall.Stop()
	line := http.NewResponseController(w)
	defer context.AfterFunc(ctx, func() { _ = line.SetWriteDeadline(time.Unix(1, 0)) })() // interrupts a blocked write
	if err := s.Write(ctx, progressWriter{w, func() { stall.Reset(snapshotStallTimeout) }}); err != nil {
		_ = line.Flush() // the stream may end with the cause
		panic(http.ErrAbortHandler)
	}
}

// progressWriter calls onWrite after each write.
type progressWriter struct {
	to      io.Writer
	onWrite func()
}

// Write implements io.Writer.
func (w progressWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.onWrite()
	return n, err
}

// streamHandler returns a control API handler that streams the result of open for the shard in the path.
func streamHandler(open func(r *http.Request, shard uint32) (Snapshot, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		shard, err := strconv.ParseUint(r.PathValue("shard"), 10, 32)
		if err != nil {
			respond(w, nil, fmt.Errorf("%w: %w", errInvalid, err))
			return
		}
		s, err := open(r.WithContext(logstream.WithLease(r.Context(), r.Header.Get(headerLogLease))), uint32(shard))
		if err != nil {
			respond(w, nil, err)
			return
		}
		defer func() { _ = s.Close() }() // only read
		w.Header().Set("Content-Type", SnapshotType)
		SendSnapshot(w, r, s)
	}
}

// snapshotHandler returns a control API handler that streams from Snapshots. hot extracts the request's HotQuery, or
// returns nil for a regular snapshot.
func (s *Server) snapshotHandler(hot func(*http.Request) *HotQuery) http.HandlerFunc {
	return streamHandler(func(r *http.Request, shard uint32) (Snapshot, error) {
		return s.Snapshots.openLeased(r.Context(), shard, hot(r))
	})
}

// Snapshot opens a shard's snapshot on its leader at address.
func (c *Client) Snapshot(ctx context.Context, address string, shard uint32) (Snapshot, error) {
	return c.stream(ctx, address, pathSnapshot+strconv.FormatUint(uint64(shard), 10))
}

// stream sends a GET request to a node and returns the response as a Snapshot.
func (c *Client) stream(ctx context.Context, address, path string) (Snapshot, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, http.NoBody)
	if err != nil {
		return nil, fmt.Errorf("call node %s: %w", address, err)
	}
	SetLogLeaseHeader(request)
	response, err := c.http.Do(request)
	if err != nil {
		return nil, fmt.Errorf("call node %s: %w", address, err)
	}
	if response.StatusCode == http.StatusOK {
		return forwardedSnapshot{response.Body}, nil
	}
	answer, err := io.ReadAll(io.LimitReader(response.Body, MaxResponseBytes))
	_ = response.Body.Close() // read errors are checked
	f := wireError{Message: fmt.Sprintf("node %s returned %s", address, response.Status)}
	if err != nil || json.Unmarshal(answer, &f) != nil {
		return nil, errors.New(f.Message)
	}
	return nil, f.decode()
}

// forwardedSnapshot is a snapshot that another node is sending. It ends with the request's context.
type forwardedSnapshot struct{ body io.ReadCloser }

// Write implements Snapshot.
func (p forwardedSnapshot) Write(ctx context.Context, to io.Writer) error {
	defer context.AfterFunc(ctx, func() { _ = p.body.Close() })() // interrupts a blocked read
	_, err := io.Copy(to, p.body)
	return err
}

// WhenOver implements Snapshot. It does nothing, because the sending node aborts the stream.
func (forwardedSnapshot) WhenOver(func()) (stop func()) { return func() {} }

// Close implements Snapshot.
func (p forwardedSnapshot) Close() error { return p.body.Close() }
