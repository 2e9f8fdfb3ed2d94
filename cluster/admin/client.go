package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
)

// Client is a client of the admin API. If it has no Token, User or Password and a node on the same machine demands
// credentials, it uses that node's TokenFile, provided that the file is readable.
type Client struct {
	Address string // host:port
	Secure  bool   // Address is a tls-admin-port; the transport of HTTP has the TLS configuration
	Token   string
	// User and Password authenticate as an ACL user instead of with the token. A password without a name belongs to the
	// default user.
	User, Password string
	HTTP           *http.Client // defaults to http.DefaultClient

	local atomic.Pointer[localToken] // cached content of the TokenFile
}

// LocalClient returns a client for the admin API of the server that runs on the data directory dir. It returns nil
// if the directory has no readable TokenFile.
func LocalClient(dir string) *Client {
	t := tokenIn(dir)
	if t == nil {
		return nil
	}
	return &Client{Address: t.Address, Token: t.Token}
}

// Call sends a request with body encoded as JSON, and decodes the response into out. Either may be nil. If the API
// rejects the request, the error has the API's message.
func (c *Client) Call(ctx context.Context, method, path string, body, out any) error {
	answer, err := c.send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }() // read errors are checked
	b, err := io.ReadAll(io.LimitReader(answer.Body, control.MaxResponseBytes))
	if err != nil {
		return fmt.Errorf("response of the admin API: %w", err)
	}
	if out == nil || len(b) == 0 {
		return nil
	}
	if err := json.Unmarshal(b, out); err != nil {
		return fmt.Errorf("response of the admin API: %w", err)
	}
	return nil
}

// Get sends a GET request and returns the body of a successful response, which the caller must close. It is for routes that
// do not return JSON.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	response, err := c.send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// send sends a request, retrying once with the local token if the node points to a TokenFile. It returns only
// successful responses, whose body the caller closes.
func (c *Client) send(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var text []byte
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encode the request: %w", err)
		}
	}
	shown := c.local.Load()
	answer, err := c.sendOnce(ctx, method, path, text, shown)
	if err != nil {
		return nil, err
	}
	if file := answer.Header.Get(tokenFileHeader); file != "" && !c.Secure && c.Token == "" && c.User == "" && c.Password == "" {
		if t := loadToken(file, c.Address); t != nil && (shown == nil || *t != *shown) { // a restart changes the token
			_ = answer.Body.Close() // discard the refusal
			c.local.Store(t)
			if answer, err = c.sendOnce(ctx, method, path, text, t); err != nil {
				return nil, err
			}
		}
	}
	if answer.StatusCode/100 == 2 {
		return answer, nil
	}
	defer func() { _ = answer.Body.Close() }() // read errors are checked
	b, err := io.ReadAll(io.LimitReader(answer.Body, control.MaxResponseBytes))
	if err != nil {
		return nil, fmt.Errorf("response of the admin API: %w", err)
	}
	return nil, responseError(answer, b)
}

// sendOnce sends a single HTTP request. If local is not nil, it supplies the address and the token.
func (c *Client) sendOnce(ctx context.Context, method, path string, body []byte, local *localToken) (*http.Response, error) {
	scheme, address := "http://", c.Address
	if c.Secure {
		scheme = "https://"
	}
	if local != nil {
		address = local.Address
	}
	r, err := http.NewRequestWithContext(ctx, method, scheme+address+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("call the admin API: %w", err)
	}
	r.Header.Set("Content-Type", "application/json")
	control.SetLogLeaseHeader(r)
	switch {
	case c.User != "" || c.Password != "" && c.Token == "":
		r.SetBasicAuth(cmp.Or(c.User, "default"), c.Password)
	case c.Token != "":
		r.Header.Set("Authorization", "Bearer "+c.Token)
	case local != nil:
		r.Header.Set("Authorization", "Bearer "+local.Token)
	}
	client := c.HTTP
	if client == nil {
		client = http.DefaultClient
	}
	answer, err := client.Do(r)
	if err != nil {
		return nil, fmt.Errorf("call the admin API: %w", err)
	}
	return answer, nil
}

// responseError converts an unsuccessful response and its body into an error.
func responseError(answer *http.Response, b []byte) error {
	var problem struct {
		Detail string `json:"detail"`
		Errors []struct {
			Message  string `json:"message"`
			Location string `json:"location"`
		} `json:"errors"`
	}
	if json.Unmarshal(b, &problem) != nil || problem.Detail == "" {
		text := strings.TrimSpace(string(b[:min(len(b), 200)]))
		return fmt.Errorf("the admin API returned %s: %s", answer.Status, text)
	}
	for _, e := range problem.Errors {
		problem.Detail += "; " + strings.TrimSpace(e.Location+" "+e.Message)
	}
	return errors.New(problem.Detail)
}

// Status fetches the status of the whole cluster.
func (c *Client) Status(ctx context.Context) (r status.Report, err error) {
	err = c.Call(ctx, http.MethodGet, "/v1/status", nil, &r)
	return r, err
}

// NodePath returns the admin API path of a node, followed by rest.
func NodePath(node, rest string) string { return "/v1/nodes/" + url.PathEscape(node) + rest }
