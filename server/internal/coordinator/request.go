package coordinator

import (
	"errors"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/vector"
	"github.com/larder-db/larder/server/session"
)

// operation is the kind of a request. Nodes of different releases exchange its values, and the fields of the messages.
type operation uint8

const (
	opCreate operation = 1 + iota
	opDrop
	opDeleteDocuments // deletes some documents of the index
	opList
	opInfo
	opQuery
	opNextPage // of the connection's query
	opEndQuery // has no response
	// The remaining operations need feature level 5.
	opDefinition
	opAlter
	opSetAlias
	opDropAlias
	opCreateFeed
	opDropFeed
	opListFeeds
	// These need feature level 6.
	opAlterFeed
	opFeedStreamEnds
	// These need feature level 8.
	opCountKeys
	opPurge
	opListCache // Command has the kind of the items
	// opPurgeShapes is what 0.14.0 sends for an opPurge with shapes.
	opPurgeShapes
	opPrefixes
)

func (op operation) isOnFeeds() bool { return op >= opCreateFeed && op <= opFeedStreamEnds }

func (op operation) writes() bool {
	return op == opCreate || op == opDrop || op == opDeleteDocuments || op == opAlter || op == opSetAlias || op == opDropAlias ||
		op == opCreateFeed || op == opDropFeed || op == opAlterFeed
}

// usesIndex reports whether a request restarts the timer of a temporary index. As in Redis, all commands that name it do.
func (op operation) usesIndex() bool {
	return op == opQuery || op == opInfo || op == opDefinition || op == opCreate || op == opAlter || op == opSetAlias
}

// request asks the leader of one shard to do its part of a command.
type request struct {
	Op       operation
	Shard    uint32
	DB       int // the database whose slots the request covers
	Timeout  time.Duration
	Index    string // as the client has named it; may be an alias
	Target   string // if set, the index for which Index stands, or is to stand
	Command  string // the client's, in lower case, for the check of Limits
	Limits   string
	Importer bool
	NoTouch  bool
	Console  bool
	Spec     []byte         // opCreate, opAlter and those on feeds: the definition; opDropFeed: the database
	Streams  []string       // opFeedStreamEnds: the keys to adopt; opCreateFeed: their end positions
	Query    *replica.Query // opQuery
	// SkipEmpty makes a change of the definitions do nothing on a shard without slots.
	SkipEmpty bool
	IfIdle    bool                  // opDeleteDocuments and opDrop fail unless the temporary index is idle
	Replace   bool                  // opSetAlias may change an existing alias
	Cursor    bool                  // the query belongs to a cursor, so it is idle between pages
	Purge     *session.PurgeStep    // opPurge, opPurgeShapes
	Limit     int                   // opListCache
	Prefixes  *keyspace.PrefixQuery // opPrefixes

	gone <-chan struct{} // Caller.Gone, which other nodes do not get
}

// response answers a request.
type response struct {
	Error string // the text of an error reply
	Retry bool   // the request had no effect, and may succeed at another node or later

	// Slots has the slots that a read covers, unless it covers all. NoIndex is set if the shard lacks the index.
	Slots   *index.Slots
	NoIndex bool
	Target  string // the index that a read has used, if the request has named an alias

	Count           int64             // the reply of a write
	Names           []string          // of indexes for opList, and of tags for a query; the positions for opFeedStreamEnds
	Aliases         map[string]string // opList
	Temporary, Idle []string          // opList: those of Names that are temporary, and idle
	Info            replica.Info      // opDefinition sets only its Spec
	Feeds           []keyspace.FeedStatus
	Keys            KeyCounts
	Prefixes        keyspace.Prefixes
	Reply           []byte  // opPurge: the encoded reply
	Items           [][]any // opListCache

	// The first page of a query has Total, K, ByDistance, Statistics and Metric; see replica.Results.
	Total, K   int
	ByDistance bool
	Statistics *index.Statistics
	Metric     vector.Metric
	Hits       []replica.Hit
	More       bool
}

// ownsNoSlots reports whether the response is from a shard without slots. The definitions of such a shard do not count:
// a new shard has none, and one that has been emptied misses FLUSHALL.
func (r *response) ownsNoSlots() bool { return r.Slots != nil && r.Slots.Len() == 0 }

// pager has the remaining pages of a query on one shard.
type pager interface {
	next(deadline time.Time) (*response, error)
	close()
}

// retryError is an error after which a request may be repeated.
type retryError struct{ error }

func (e retryError) Unwrap() error { return e.error }

func mayRetry(err error) bool { return errors.As(err, new(retryError)) }

// errorResponse and responseError convert an error to a response, and back.
func errorResponse(err error) *response {
	return &response{Error: errorText(err), Retry: mayRetry(err)}
}

func responseError(r *response) error {
	switch {
	case r.Error == "":
		return nil
	case r.Retry:
		return retryError{replyError(r.Error)}
	}
	return replyError(r.Error)
}
