package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var (
	errNoLeader   = retryError{replyError(session.NoLeader.Error())}
	errSlotsMoved = retryError{replyError("TRYAGAIN slots have moved during the query")}
	errReplaced   = retryError{replyError("TRYAGAIN the index was closed during the query")}
	errPaused     = retryError{replyError("TRYAGAIN writes are paused on the leader of a shard")}
	errDamaged    = retryError{replyError("TRYAGAIN documents cannot be read from the disk of a shard's leader; see larder cluster status")}
)

// execute runs a request on a shard that this node leads. For a query with more pages, it returns a pager, which the
// caller must close.
func (s *Service) execute(req *request, deadline time.Time) (r *response, rest pager, err error) {
	sh := s.host.Node.Shard(req.Shard)
	if sh == nil || sh.Search == nil || !sh.Use() {
		return nil, nil, errNoLeader
	}
	defer sh.Unuse()
	if !sh.Leads() || !sh.WaitProven() {
		return nil, nil, errNoLeader
	}
	slots := s.slots.of(sh, req.DB)
	target := req.target(sh)
	name := cmp.Or(target, req.Index)
	if req.Op.usesIndex() && !req.Console {
		sh.Search.NoteUse(name)
	}
	switch op := req.Op; {
	case req.SkipEmpty && slots != nil && slots.Len() == 0:
		r = &response{}
	case op == opCountKeys:
		r = &response{Keys: countShard(sh)}
	case (op == opPurge || op == opPurgeShapes) && req.Purge != nil:
		r, err = s.purge(sh, req)
	case op == opPrefixes && req.Prefixes != nil:
		r, err = s.measurePrefixes(sh, req)
	case op == opListCache:
		r = &response{}
		r.Items, err = s.CacheLister(req.Command, req.Limit)
	case op == opDeleteDocuments:
		r, err = s.deleteDocuments(sh, req, name, deadline)
	case op.isOnFeeds():
		if r, err = s.executeFeedOp(sh, req); err == nil && !op.writes() && s.slots.of(sh, req.DB) != slots {
			err = errSlotsMoved // a migrating stream could be listed by both shards, or by neither
		}
		if op == opCreateFeed && err == nil && r.Count > 0 {
			s.FeedWatcher.Poll(sh) // so that the feed has its quota before the first write
		}
	case op.writes():
		r, err = s.changeDefinitions(sh, req, deadline)
	case op == opList:
		r = listIndexes(sh)
	case op == opDefinition:
		r = &response{}
		r.Info.Spec, err = specOf(sh, name)
	case op == opInfo:
		r = &response{}
		r.Info, err = sh.Search.Info(name, sh.Queries.Done())
	case op == opQuery:
		if r, rest, err = s.startQuery(sh, req, name, slots, deadline); needsIntactReplica(sh, err) {
			if rest != nil {
				rest.close()
			}
			err = errDamaged
		}
	default:
		err = fmt.Errorf("a node does not support search operation %d; upgrade all nodes", req.Op)
	}
	if errors.Is(err, replica.ErrNoIndex) && req.target(sh) != target {
		err = errReplaced
	} else if errors.Is(err, replica.ErrNoIndex) {
		r, err = &response{NoIndex: true}, nil
	}
	if err != nil {
		return nil, nil, shardError(sh, err)
	}
	r.Slots, r.Target = slots, target
	return r, rest, nil
}

// needsIntactReplica reports whether a query that has ended with err should be repeated on another voter, because it has met
// damage, or because the index may lack documents that could not be read.
func needsIntactReplica(sh *node.Shard, err error) bool {
	return sh.Group.IsDamaged() && !sh.Group.IsSoleVoter() && (errors.Is(err, store.ErrCorrupt) || sh.Search.Usage().Failures > 0)
}

// target returns the index for which the request's name stands on a shard, or "" if the name is no alias.
func (req *request) target(sh *node.Shard) string {
	if req.Target != "" {
		return req.Target
	}
	return sh.Search.Aliases()[req.Index]
}

// specOf returns the specification of an index, or replica.ErrNoIndex.
func specOf(sh *node.Shard, name string) (string, error) {
	for _, d := range sh.Search.Definitions() {
		if d.Name == name {
			return d.Spec, nil
		}
	}
	return "", replica.ErrNoIndex
}

// changeDefinitions logs the command for a write other than opDeleteDocuments.
func (s *Service) changeDefinitions(sh *node.Shard, req *request, deadline time.Time) (*response, error) {
	if req.IfIdle {
		if err := s.checkIdle(sh, req.Index, deadline); err != nil {
			return nil, err
		}
	}
	index, mode := []byte(cmp.Or(req.Target, req.Index)), "ADD"
	switch req.Op {
	case opCreate:
		timesLeft(sh) // so that the first poll of this term does not restart the new index's timer
		return s.write(sh, req, command.CreateIndex, [][]byte{index, req.Spec})
	case opAlter:
		return s.write(sh, req, command.AlterIndex, [][]byte{index, req.Spec})
	case opSetAlias:
		if req.Replace {
			mode = "UPDATE"
		}
		return s.write(sh, req, command.SetAlias, [][]byte{[]byte(req.Index), []byte(req.Target), []byte(mode)})
	case opDropAlias:
		return s.write(sh, req, command.DropAlias, [][]byte{index})
	}
	return s.write(sh, req, command.DropIndex, [][]byte{index})
}

// shardError explains the errors that the closing of a shard or of its indexes causes.
func shardError(sh *node.Shard, err error) error {
	if errors.Is(err, index.ErrClosed) || errors.Is(err, budget.ErrTimeout) && sh.Queries.Err() != nil {
		return errReplaced
	}
	if errors.Is(err, replica.ErrNoField) || errors.Is(err, replica.ErrNoTagField) {
		return replyError(err.Error())
	}
	return err
}

// slotCache has the slots whose keys each shard lists, for the shard's latest slot table.
type slotCache struct {
	mu      lock.Leaf
	byShard map[shardDatabase]cachedSlots
}

type shardDatabase struct {
	shard uint32
	db    int
}

type cachedSlots struct {
	table *keyspace.SlotTable
	slots *index.Slots
}

// of returns the owned and frozen slots of a shard in a database, or nil if it owns all.
func (c *slotCache) of(sh *node.Shard, db int) *index.Slots {
	table := sh.Engine.Keys().SlotsOf(db)
	if table == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if cached := c.byShard[shardDatabase{sh.ID, db}]; cached.table == table {
		return cached.slots
	}
	slots := gather.Listed(table)
	if c.byShard == nil {
		c.byShard = map[shardDatabase]cachedSlots{}
	}
	c.byShard[shardDatabase{sh.ID, db}] = cachedSlots{table, slots}
	return slots
}

// write proposes one command for each list of arguments, in one entry. The response has the sum of their replies.
func (s *Service) write(sh *node.Shard, req *request, name string, calls ...[][]byte) (*response, error) {
	for i, args := range calls {
		calls[i] = append([][]byte{[]byte(name)}, args...)
	}
	var replies integerReplies
	if err := s.host.ProposeWrites(sh, keyspace.IndexedDB, req.Importer, command.Lookup([]byte(name)), &replies, calls...); err != nil {
		return nil, writeError(req, name, err)
	}
	return &response{Count: replies.sum}, replies.err
}

// writeError converts the result of proposing the named command for a request.
func writeError(req *request, name string, err error) error {
	switch err.(type) {
	case nil:
		return nil
	case session.DenialText:
		return replyError(strings.Replace(err.Error(), name, strings.ToUpper(req.Command), 1))
	case engine.Refusal:
		return errSlotsMoved
	}
	switch {
	case err == session.ErrMustWait:
		return errPaused
	case err == session.ErrWatchedChanged:
		return errIndexInUse
	case errors.Is(err, raftfsm.ErrNotLeader) && !errors.Is(err, raftfsm.ErrIndeterminate):
		return errNoLeader
	}
	return encodedError(session.ErrorReply(err))
}

// encodedError converts an encoded error reply.
func encodedError(b []byte) error { return replyError(strings.TrimSuffix(string(b[1:]), "\r\n")) }

// integerReplies implements engine.Replies for commands that reply with an integer.
type integerReplies struct {
	w   resp.Writer
	sum int64
	err error
}

func (r *integerReplies) Begin(int) reply.Writer {
	r.w.Reset()
	return &r.w
}

func (r *integerReplies) End(int) {
	n, err := strconv.ParseInt(strings.Trim(string(r.w.Buf), ":\r\n"), 10, 64)
	if r.sum += n; err != nil {
		r.err = encodedError(r.w.Buf)
	}
}

// permissions implements replica.Permissions for a user's key patterns.
type permissions struct {
	limits  *rights.Limits
	command string
	call    rights.Call // the command, the index and a key
}

// permissionsOf returns the permissions of a request for a kind of access, or nil if it has all.
func permissionsOf(req *request, access rights.Access) replica.Permissions {
	if req.Limits == "" {
		return nil
	}
	return &permissions{rights.ReadLimits([]byte(req.Limits)), req.Command,
		rights.Call{Args: [][]byte{[]byte(req.Command), []byte(req.Index), nil}, Keys: []rights.Key{{At: 2, Access: access}}}}
}

func (p *permissions) AllowsPrefix(prefix string) bool {
	return p.limits.AllowsPrefix(p.command, p.call.Args, prefix, p.call.Keys[0].Access)
}

func (p *permissions) AllowsKey(key []byte) bool {
	p.call.Args[2] = key
	denied, _ := p.limits.Check(p.command, &p.call)
	return denied == rights.Allowed
}

// deletionKeys is the number of documents that one opDeleteDocuments deletes.
const deletionKeys = 4096

// deleteDocuments deletes some documents of an index. The response has the number of documents before that as Total.
func (s *Service) deleteDocuments(sh *node.Shard, req *request, name string, deadline time.Time) (*response, error) {
	if err := checkDeletion(sh, req, name); err != nil {
		return nil, err
	}
	calls, total, err := s.findDocuments(sh, name, nil, deadline)
	if err != nil {
		return nil, err
	}
	switch {
	case len(calls) == 0:
	case req.IfIdle:
		err = s.deleteIfIdle(sh, req, calls, deadline)
	default:
		_, err = s.write(sh, req, "UNLINK", calls...)
	}
	return &response{Total: total, Count: int64(len(calls))}, err
}

// findDocuments returns documents for one deletion, each as a call whose only argument is the key, and the number of all documents. If
// among is not nil, it considers only those keys.
func (s *Service) findDocuments(sh *node.Shard, name string, among []string, deadline time.Time) (calls [][][]byte, total int, err error) {
	b := budget.New(&s.host.Node.QueryMemory, deadline, sh.Queries.Done())
	defer b.Release()
	q := &replica.Query{Text: "*", Dialect: 2, Slop: -1, Limit: deletionKeys, InKeys: among, HasInKeys: among != nil, Oversized: true}
	results, err := sh.Search.Search(name, q, nil, sh.Group.Now, b)
	if err != nil {
		return nil, 0, err
	}
	defer results.Close()
	for size, more := 0, true; more && (size < 1<<20 || among != nil); {
		var hits []replica.Hit
		if hits, more, err = results.Next(); err != nil {
			return nil, 0, err
		}
		for _, hit := range hits {
			calls, size = append(calls, [][]byte{[]byte(hit.Key)}), size+len(hit.Key)
		}
	}
	return calls, results.Total, nil
}

// checkDeletion returns an error unless the user may delete every key that the index could have.
func checkDeletion(sh *node.Shard, req *request, name string) error {
	spec, err := specOf(sh, name)
	if err != nil || req.Limits == "" {
		return err
	}
	def, err := schema.Decode([]byte(spec))
	if err != nil {
		return err
	}
	if def.Temporary {
		return checkPrefixes(req, def, "dropping a temporary index")
	}
	return checkPrefixes(req, def, "DD")
}

// checkPrefixes returns an error unless the user may write all keys with the prefixes of an index. action is the subject of its text.
func checkPrefixes(req *request, def *schema.Definition, action string) error {
	allowed := permissionsOf(req, rights.Write)
	for _, prefix := range def.Prefixes {
		if allowed != nil && !allowed.AllowsPrefix(prefix) {
			return replyError(fmt.Sprintf("NOPERM %s needs permission to write all keys with the prefix %.100q", action, prefix))
		}
	}
	return nil
}

// localQuery is a pager on a local shard.
type localQuery struct {
	service *Service
	shard   *node.Shard
	name    string       // of the index
	slots   *index.Slots // at the start
	results *replica.Results
	budget  *budget.Budget
}

func (s *Service) startQuery(sh *node.Shard, req *request, name string, slots *index.Slots, deadline time.Time) (*response, pager, error) {
	b := budget.New(&s.host.Node.QueryMemory, deadline, sh.Queries.Done())
	b.SetAbandoned(req.gone)
	query := *req.Query // the shards share it
	query.NoTouch = req.NoTouch
	results, err := sh.Search.Search(name, &query, permissionsOf(req, rights.Read), sh.Group.Now, b)
	if err != nil {
		b.Release()
		return nil, nil, err
	}
	q := &localQuery{s, sh, name, slots, results, b}
	r, err := q.page()
	if err != nil {
		q.close()
		return nil, nil, err
	}
	r.Total, r.K, r.ByDistance = results.Total, results.K, results.ByDistance
	r.Statistics, r.Metric, r.Names = results.Statistics, results.Metric(), results.Tags
	return r, q, nil // also after the last page, whose memory stays accounted for
}

// page reads the next page. The documents of slots that have left would be missing from it, so that is an error.
func (q *localQuery) page() (r *response, err error) {
	r = &response{}
	if r.Hits, r.More, err = q.results.Next(); err != nil {
		return nil, err
	}
	if now := q.service.slots.of(q.shard, keyspace.IndexedDB); now != q.slots && (now == nil || q.slots == nil || *now != *q.slots) {
		return nil, errSlotsMoved
	}
	return r, nil
}

func (q *localQuery) next(deadline time.Time) (*response, error) {
	if !q.shard.Use() {
		return nil, errReplaced
	}
	defer q.shard.Unuse()
	if !q.shard.Search.StillHas(q.results) { // its documents may be gone too, so the result would be partial
		return nil, errReplaced
	}
	q.shard.Search.NoteUse(q.name)
	q.budget.SetDeadline(deadline)
	q.budget.SetAbandoned(nil) // a cursor outlives its first client
	r, err := q.page()
	return r, shardError(q.shard, err)
}

func (q *localQuery) close() {
	q.results.Close()
	q.budget.Release()
}
