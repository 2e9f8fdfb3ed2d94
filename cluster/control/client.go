package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/raftfsm"
)

// Dial opens an authenticated connection to the control service of the node at a cluster address.
type Dial func(ctx context.Context, address string) (net.Conn, error)

// Client calls other nodes through the control API. It is safe for concurrent use.
type Client struct {
	// Progress, if set, returns the progress that probes report. It must be set before the first one.
	Progress func() Progress

	http *http.Client
}

// MaxResponseBytes limits the size of a response.
const MaxResponseBytes = 2 * metadata.MaxBytes

// NewClient returns a client that connects with dial.
func NewClient(dial Dial) *Client {
	return &Client{http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			c, err := dial(ctx, address)
			if err != nil {
				return nil, DialError{err}
			}
			return c, nil
		},
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	}}}
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// DialError wraps an error from Dial. It implies that the request was not sent.
type DialError struct{ error }

func (u DialError) Unwrap() error { return u.error }

// statusError is a failed response without a wireError, such as that to a path which the node's release lacks.
type statusError struct {
	message string
	status  int
}

func (e statusError) Error() string { return e.message }

// Error codes of the control API.
const (
	codeRefused       = "refused"
	codeRemoved       = "removed"
	codeRunning       = "already-running"
	codeOutdated      = "outdated-copy"
	codeNotLeader     = "not-leader"
	codeIndeterminate = "indeterminate"
	codeUnavailable   = "unavailable"
	codeInvalid       = "invalid"
	codeBusy          = "busy"
	codeNoWayBack     = "no-way-back"
)

// wireError is the JSON form of an error in the control API.
type wireError struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// encodeError returns the wire form of an error and the matching HTTP status.
func encodeError(err error) (wireError, int) {
	f := wireError{codeUnavailable, err.Error()}
	switch {
	case errors.Is(err, metadata.ErrRemoved):
		f.Code = codeRemoved
		return f, http.StatusConflict
	case errors.Is(err, metadata.ErrOutdatedCopy):
		f.Code = codeOutdated
		return f, http.StatusConflict
	case errors.Is(err, metadata.ErrAlreadyRunning):
		f.Code = codeRunning
		return f, http.StatusConflict
	case errors.Is(err, metadata.ErrRefused):
		f.Code = codeRefused
		return f, http.StatusConflict
	case errors.Is(err, raftfsm.ErrIndeterminate):
		f.Code = codeIndeterminate
		return f, http.StatusGatewayTimeout
	case errors.Is(err, raftfsm.ErrNotLeader):
		f.Code = codeNotLeader
		return f, http.StatusMisdirectedRequest
	case errors.Is(err, ErrBusy):
		f.Code = codeBusy
	case errors.Is(err, ErrJoinerUnreachable):
		f.Code = codeNoWayBack
	case errors.Is(err, errInvalid):
		f.Code = codeInvalid
		return f, http.StatusBadRequest
	}
	return f, http.StatusServiceUnavailable
}

// ErrJoinerUnreachable means that a member has not admitted a new node, because it cannot reach the address that the node announces.
var ErrJoinerUnreachable = errors.New("the member cannot reach this node")

// errInvalid is wrapped by all errors about malformed requests.
var errInvalid = errors.New("malformed request")

// decode converts the wire form back into an error that matches the original sentinel.
func (f wireError) decode() error {
	switch f.Code {
	case codeRefused:
		return metadata.Refuse("%s", f.Message)
	case codeRemoved:
		return metadata.RefuseAs(metadata.ErrRemoved, "%s", f.Message)
	case codeOutdated:
		return metadata.RefuseAs(metadata.ErrOutdatedCopy, "%s", f.Message)
	case codeRunning:
		return metadata.RefuseAs(metadata.ErrAlreadyRunning, "%s", f.Message)
	case codeBusy:
		return busyError{f.Message}
	case codeNoWayBack:
		return fmt.Errorf("%w%s", ErrJoinerUnreachable, strings.TrimPrefix(f.Message, ErrJoinerUnreachable.Error()))
	case codeNotLeader:
		return raftfsm.ErrNotLeader
	case codeIndeterminate:
		return fmt.Errorf("%w: %s", raftfsm.ErrIndeterminate, f.Message)
	}
	return errors.New(f.Message)
}

// send sends a request, and decodes the JSON response into out. For changes, see Route.
func (c *Client) send(ctx context.Context, method, address, path string, changes bool, body []byte, out any) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+address+path, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("call node %s: %w", address, err)
	}
	response, err := c.http.Do(request)
	if err != nil {
		var u DialError
		if changes && !errors.As(err, &u) {
			err = fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, err)
		}
		return fmt.Errorf("call node %s: %w", address, err)
	}
	defer func() { _ = response.Body.Close() }() // read errors are checked
	answer, err := io.ReadAll(io.LimitReader(response.Body, MaxResponseBytes+1))
	if err == nil && len(answer) > MaxResponseBytes {
		err = fmt.Errorf("the response exceeds %d bytes", MaxResponseBytes)
	}
	if err != nil {
		if changes {
			err = fmt.Errorf("%w: %w", raftfsm.ErrIndeterminate, err)
		}
		return fmt.Errorf("call node %s: %w", address, err)
	}
	if response.StatusCode != http.StatusOK {
		f := wireError{Message: fmt.Sprintf("node %s returned %s", address, response.Status)}
		if err := json.Unmarshal(answer, &f); err != nil {
			return statusError{f.Message, response.StatusCode}
		}
		return f.decode()
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return fmt.Errorf("response of node %s: %w", address, err)
	}
	return nil
}

// Pong is the response to a ping.
type Pong struct {
	Node      metadata.NodeID `json:"node"`
	ClusterID string          `json:"cluster_id,omitempty"`
	// Incarnation is a random ID of the node's process.
	Incarnation string `json:"incarnation,omitempty"`
	// Client is the client address that the process announces.
	Client string `json:"client,omitempty"`
	// Leads is true if the node leads the meta group. Silent then lists the unresponsive nodes.
	Leads  bool              `json:"leads,omitempty"`
	Silent []metadata.NodeID `json:"silent,omitempty"`
	// Backups is the backup status, if the node leads the meta group and backups are configured.
	Backups *status.BackupStatus `json:"backups,omitempty"`
	// Settings are the node's values of the directives that all nodes share.
	Settings []Setting `json:"settings,omitempty"`
	// Upgrade is the node's position on the finalization.
	Upgrade status.UpgradeWindow `json:"upgrade,omitzero"`
	// HasDefaultUser is true if the metadata defines the default user, so that a new node gets its password.
	// Only larder cluster join of 0.14.0 reads it.
	HasDefaultUser bool `json:"has_default_user,omitempty"`
}

// Setting is the value that CONFIG SET has given a shared directive.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	At    int64  `json:"at"` // when it was set, in Unix milliseconds
}

// Ping pings the node at an address.
func (c *Client) Ping(ctx context.Context, address string) (Pong, error) {
	return PingRoute.Call(ctx, c, address, nil)
}

// Status fetches the status of a node and its replicas.
func (c *Client) Status(ctx context.Context, address string) (status.NodeStatus, error) {
	return StatusRoute.Call(ctx, c, address, None{})
}

// applyOp applies an Op on the node at an address, which must lead the meta group.
func (c *Client) applyOp(ctx context.Context, address string, o metadata.Op) (done OpDone, err error) {
	text, err := metadata.EncodeOp(o)
	if err != nil {
		return done, err
	}
	return opRoute.Call(ctx, c, address, text)
}

// Transfer asks a group's leader, at address, to transfer leadership to the node to, or to the most up-to-date voter if
// to is "".
func (c *Client) Transfer(ctx context.Context, address string, group uint32, to metadata.NodeID) error {
	_, err := transferRoute.Call(ctx, c, address, transferRequest{group, to})
	return err
}

// Joined is the response to a join request. The metadata supplies the cluster's ID, hash seed and members.
type Joined struct {
	Metadata metadata.Cluster `json:"document"`
}

// Join asks the member at an address to admit the node self, and returns the metadata once it is admitted. clusterID is
// the cluster that self already belongs to, or "". Join is idempotent.
func (c *Client) Join(ctx context.Context, address, clusterID string, self metadata.Node) (metadata.Cluster, error) {
	j, err := joinRoute.Call(ctx, c, address, metadata.Join{ClusterID: clusterID, Node: self})
	if err != nil {
		return metadata.Cluster{}, fmt.Errorf("join the cluster of %s: %w", address, err)
	}
	if err := j.Metadata.Validate(); err != nil {
		return metadata.Cluster{}, fmt.Errorf("join the cluster of %s: it returned invalid cluster metadata: %w", address, err)
	}
	return j.Metadata, nil
}

// HTTPStatus returns the status with which both APIs report an error.
func HTTPStatus(err error) int {
	_, code := encodeError(err)
	return code
}
