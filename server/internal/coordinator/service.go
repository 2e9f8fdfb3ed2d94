// Package coordinator implements the commands for which the receiving node sends a request to the leaders of shards, and merges
// the responses: FT.*, FEED.*, CACHE.PURGE, CACHE.LIST, DB.PREFIXES and the key counts of INFO. They share one protocol between nodes.
// Package replica executes the requests of FT.*.
//
//	service.go      the state of a node
//	request.go      the messages between a coordinator and a shard
//	local.go        executing a request on a local shard
//	remote.go       sending requests to other nodes, and serving theirs
//	scatter.go      carrying the parts of package gather to the shards
//	read.go         making the shards agree on an alias and on the statistics of words
//	alter.go        FT.ALTER and FT.ALIAS*
//	inspect.go      FT.TAGVALS and FT.EXPLAIN
//	indexes.go      FT.CREATE, FT.DROP, FT.DROPINDEX, FT._LIST and FT.INFO
//	temporary.go    the expiry of temporary indexes
//	info_reply.go   the reply of FT.INFO
//	options.go      the options that FT.SEARCH and FT.AGGREGATE share
//	merge.go        merging the hits of all shards
//	rows.go         encoding results
//	search.go       FT.SEARCH
//	aggregate.go    FT.AGGREGATE
//	hybrid*.go      FT.HYBRID
//	cursors.go      FT.CURSOR
//	feeds.go        creating, dropping and listing the change feeds of all shards
//	key_counts.go   INFO keyspace for several shards
//	cache.go        CACHE.PURGE and CACHE.LIST for several shards
//	prefixes.go     DB.PREFIXES
package coordinator

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/server/internal/feeds"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// MaxTimeout is the longest time that a query may take. A timeout of 0 stands for it.
const MaxTimeout = 10 * time.Minute

// Service coordinates the commands of a node, and serves the requests of others.
type Service struct {
	host    *session.Host
	ctx     context.Context // ends with Stop
	stop    context.CancelFunc
	running sync.WaitGroup

	// CacheLister must be set before the service is used.
	CacheLister CacheLister
	FeedWatcher *feeds.Watcher

	slots   slotCache
	conns   connections
	cursors cursorTable
	silent  silentShards
}

// NewService returns a service for the shards of host's node. The caller must close it.
func NewService(host *session.Host) *Service {
	s := &Service{host: host}
	s.FeedWatcher = &feeds.Watcher{Node: host.Node, Cluster: s, Log: host.Log}
	s.cursors.memory = &host.Node.QueryMemory
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Serve answers the requests of other nodes until the service stops. ln must return only authenticated nodes.
func (s *Service) Serve(ln net.Listener) {
	context.AfterFunc(s.ctx, func() { _ = ln.Close() }) // only unblocks Accept
	s.running.Go(func() { s.accept(ln) })
}

// Stop ends the commands in progress, and makes later ones fail.
func (s *Service) Stop() {
	s.stop()
	s.conns.closeAll()
	s.host.Node.EndQueries()
}

// Close releases the cursors and waits for the service's goroutines. It follows Stop, when no command runs any more.
func (s *Service) Close() {
	s.cursors.closeAll()
	s.running.Wait()
}

// Caller describes the client of a command.
type Caller struct {
	User     string
	Limits   string // the user's permissions, in the format of rights.ReadLimits; "" if there are no limits
	DB       int
	Importer bool
	NoTouch  bool            // CLIENT NO-TOUCH
	Console  bool            // the web console, which does not keep a temporary index alive
	Arrived  time.Time       // when the command arrived; its timeout counts from then
	Gone     <-chan struct{} // closed if the client disconnects during the command; may be nil
}

// timeout returns the configured timeout of queries.
func (s *Service) timeout() time.Duration {
	millis := min(s.host.Config.Load().SearchTimeoutMillis, MaxTimeout.Milliseconds())
	return limitTimeout(time.Duration(millis) * time.Millisecond)
}

func limitTimeout(d time.Duration) time.Duration {
	if d <= 0 || d > MaxTimeout {
		return MaxTimeout
	}
	return d
}

// newBudget returns the budget of a coordinator. It ends early if the client disconnects or the service stops.
func (s *Service) newBudget(c Caller, deadline time.Time) *budget.Budget {
	b := budget.New(&s.host.Node.QueryMemory, deadline, s.ctx.Done())
	b.SetAbandoned(c.Gone)
	return b
}

// replyError is the complete text of an error reply. Other errors get the code ERR.
type replyError string

func (e replyError) Error() string { return string(e) }

// Clients compare these texts, which are Redis's.
const (
	errNoIndex          replyError = "no such index"
	errNoIndexToDrop    replyError = "Unknown Index name"
	errNoIndexToInspect replyError = "Unknown index name"
	errIndexExists      replyError = "Index already exists"
)

// errorText returns the text of the reply for err.
func errorText(err error) string {
	if complete, ok := errors.AsType[replyError](err); ok {
		return string(complete)
	}
	return "ERR " + err.Error()
}

// Handler executes a command and writes its reply. If it returns an error, it has written nothing. It may block.
type Handler func(s *Service, c Caller, args [][]byte, w *resp.Writer) error

// Run calls h, and writes its error.
func (s *Service) Run(h Handler, c Caller, args [][]byte, w *resp.Writer) {
	growStack()
	if err := h(s, c, args, w); err != nil {
		w.Error(errorText(err))
	}
}

// growStack grows the stack of a new goroutine to the size that a query needs. Growing it in steps would copy a deep
// stack several times.
//
//go:noinline
func growStack() {
	var frame [24 << 10]byte
	runtime.KeepAlive(&frame)
}
