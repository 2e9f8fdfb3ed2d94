// Package console serves the web console on the admin API's port: a single-page application and the API that it calls.
//
//	console.go   request authentication and timeouts
//	logins.go    logins, and throttling of password guesses
//	run.go       running commands as an ordinary client
//	edit.go      changes that compare the state that the user has seen
//	line.go      in-process client connections
//	reply.go     conversion of replies to JSON
//	elsewhere.go forwarding of commands to other nodes
//	history.go   metrics of the last hour
//	users.go     authentication of admin API calls by ACL users
//	page.go      static files
//
// Each login has its own client session, with its user's permissions, audit log records and entry in CLIENT LIST. The
// server therefore authorizes commands; this package only authenticates requests. To prevent cross-site request
// forgery, each call needs a cookie, and a custom header with a key that only the console's page has. To prevent DNS
// rebinding, the Host header must be a loopback address unless an admin-token is set.
package console

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session"
)

// Options configures a Console.
type Options struct {
	Host *session.Host
	// Dial connects to another node, as a client session does to forward commands.
	Dial func(ctx context.Context, node string) (net.Conn, error)
	// Token is the admin-token. Without one, the console serves only the local machine.
	Token string
	Page  http.Handler
}

// Limits of a request.
const (
	requestTimeout  = 30 * time.Second
	maxRequestBytes = 16 << 20 // bytes
	maxSmallBytes   = 16 << 10 // limit for requests other than commands
)

// keyHeader is the header that every call must have. Its value is the login's key, or anything before a login.
const keyHeader = "Larder-Console"

// idleHeader has the milliseconds since the user's last input. Without it, a call counts as input.
const idleHeader = "Larder-Idle"

// Console serves /console/, and authenticates calls to the admin API. It is safe for concurrent use.
type Console struct {
	Options
	api     *http.ServeMux
	logins  logins
	history history
	runs    chan struct{} // semaphore for requests that run commands

	ctx  context.Context // cancelled by Close
	stop context.CancelFunc

	mu struct {
		lock.Leaf
		closed bool
	}
	running sync.WaitGroup // requests and sampleLoop
}

// New returns a running Console, which the caller must close.
func New(o Options) *Console {
	c := &Console{Options: o, api: http.NewServeMux(), runs: make(chan struct{}, maxRuns)}
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.logins.init()
	c.api.HandleFunc("POST /console/api/login", c.logIn)
	c.api.HandleFunc("POST /console/api/logout", c.logOut)
	c.api.HandleFunc("GET /console/api/me", c.requireLogin(c.serveMe))
	c.api.HandleFunc("POST /console/api/run", c.requireLogin(c.limitRuns(c.run)))
	c.api.HandleFunc("POST /console/api/edit", c.requireLogin(c.limitRuns(c.edit)))
	c.api.HandleFunc("POST /console/api/digest", c.requireLogin(c.limitRuns(c.digest)))
	c.api.HandleFunc("GET /console/api/history", c.requireLogin(c.serveHistory))
	c.api.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { refuse(w, http.StatusNotFound, "no such endpoint") })
	c.running.Go(c.sampleLoop)
	return c
}

// Close cancels all requests, ends all logins, and rejects further requests.
func (c *Console) Close() {
	c.mu.Lock()
	c.mu.closed = true
	c.mu.Unlock()
	c.stop()
	c.running.Wait()
	c.logins.endAll()
}

// enter registers a request unless the console is closed. The caller must call leave when it is done.
func (c *Console) enter() (leave func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return nil, false
	}
	c.running.Add(1)
	return c.running.Done, true
}

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	leave, ok := c.enter()
	if !ok {
		refuse(w, http.StatusServiceUnavailable, "the server is stopping")
		return
	}
	defer leave()
	// The deadlines also disconnect slow clients. Later requests on the connection set their own.
	conn, begun := http.NewResponseController(w), time.Now()
	end := begun.Add(requestTimeout)
	_, _ = conn.SetReadDeadline(end), conn.SetWriteDeadline(end.Add(writeGrace)) // supported by every real connection
	defer func() {
		_ = conn.Flush() // the client may have disconnected
		_ = conn.SetWriteDeadline(time.Time{})
	}()
	ctx, cancel := context.WithDeadline(r.Context(), end)
	defer cancel()
	defer context.AfterFunc(c.ctx, func() {
		cancel()
		_, _ = conn.SetReadDeadline(begun), conn.SetWriteDeadline(begun) // interrupts pending I/O
	})()
	r = r.WithContext(ctx)
	if why := c.checkHost(r); why != "" {
		refuse(w, http.StatusForbidden, why)
		return
	}
	if !strings.HasPrefix(r.URL.Path, "/console/api/") {
		c.Page.ServeHTTP(w, r)
		return
	}
	if why := c.checkOrigin(r); why != "" {
		refuse(w, http.StatusForbidden, why)
		return
	}
	c.api.ServeHTTP(w, r)
}

// writeGrace is the extra time for writing a response that was ready just before the request's deadline.
const writeGrace = 10 * time.Second

// checkHost returns the reason for rejecting a request because of its Host header, or "".
func (c *Console) checkHost(r *http.Request) string {
	if c.Token == "" && !admin.IsLoopbackHost(r.Host) {
		return "the console must be opened at a loopback address unless admin-token is set"
	}
	return ""
}

// checkOrigin returns the reason why a call cannot come from the console's own page, or "".
func (c *Console) checkOrigin(r *http.Request) string {
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	_, host, _ := strings.Cut(origin, "://")
	// A proxy, which needs an admin-token, may replace the Host header. The browser's own comparison then decides.
	browserVouches := c.Token != "" && site == "same-origin"
	switch {
	case r.Header.Get(keyHeader) == "":
		return "this endpoint is only for the console's page: the header " + keyHeader + " is missing"
	case site != "" && site != "same-origin":
		return "cross-origin requests are not allowed"
	case origin != "" && !strings.EqualFold(host, r.Host) && !browserVouches:
		return "cross-origin requests are not allowed: a proxy must keep the Host header, or use HTTPS with an admin-token"
	}
	return ""
}

// loginHandler handles an authenticated request.
type loginHandler func(w http.ResponseWriter, r *http.Request, who *login)

// requireLogin returns a handler that calls do for authenticated requests and rejects the others.
func (c *Console) requireLogin(do loginHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who := c.logins.find(r, c.cookie(r))
		if why := c.checkOpenAdmin(); why != "" && !who.hasToken() {
			refuse(w, http.StatusUnauthorized, why)
			return
		}
		if who == nil {
			refuse(w, http.StatusUnauthorized, notLoggedIn)
			return
		}
		do(w, r, who)
	}
}

// serveMe returns the logged-in user and basic facts about the server.
func (c *Console) serveMe(w http.ResponseWriter, _ *http.Request, who *login) {
	h := c.Host
	shards, databases := 1, h.Config.Load().Databases
	if v := h.Node.Member.View(); v != nil {
		shards = len(v.Metadata.Shards)
	}
	if h.Node.Clustered {
		databases = 1
	}
	u := who.in.User()
	if u == nil { // the user was deleted or changed concurrently
		refuse(w, http.StatusUnauthorized, notLoggedIn)
		return
	}
	writeJSON(w, map[string]any{
		"user": u.Name, "release": node.Version, "node": h.Node.Member.ID.Node, "shards": shards, "databases": databases,
		"address":     h.Node.Member.At.Client,
		"clustered":   h.Node.Clustered, // if false, any node serves all keys
		"db":          h.FirstDatabase(u),
		"idleTimeout": loginIdleTimeout.Milliseconds(),
	})
}

// readJSON decodes a request body of at most limit bytes. On failure it sends an error response and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, limit int64, to any) bool {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	var long *http.MaxBytesError
	switch {
	case errors.As(err, &long):
		refuse(w, http.StatusRequestEntityTooLarge, "a request is limited to "+strconv.FormatInt(limit, 10)+" bytes")
		return false
	case err != nil:
		refuse(w, http.StatusBadRequest, "incomplete request body")
		return false
	}
	if err := json.Unmarshal(text, to); err != nil {
		status := http.StatusBadRequest
		if errors.Is(err, errManyCommands) || errors.Is(err, errManyArguments) {
			status = http.StatusRequestEntityTooLarge
		}
		refuse(w, status, err.Error())
		return false
	}
	return true
}

// writeJSON sends a JSON object with status 200.
func writeJSON(w http.ResponseWriter, fields map[string]any) {
	text, err := json.Marshal(fields)
	if err != nil {
		refuse(w, http.StatusInternalServerError, err.Error())
		return
	}
	send(w, http.StatusOK, text)
}

func refuse(w http.ResponseWriter, status int, why string) {
	text, _ := json.Marshal(map[string]string{"error": why}) // cannot fail for strings
	send(w, status, text)
}

func send(w http.ResponseWriter, status int, text []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(text)))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(text) // the client may have disconnected
}
