package session

import (
	"slices"

	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
)

// streamHost implements dispatch.Host. The methods that concern ledgers are in forward_settle.go.
type streamHost struct{ u *upstream }

// leaderSession is the state of the leader's session, as the preambles on one link have set it.
type leaderSession struct {
	caller        caller           // zero if it is unknown
	profile       clientProfile    // zero before the first introduction
	namedShard    uint32           // origin.Introduction.Shard
	vouchedTerm   uint64           // dispatch.Vouch.Term
	vouchedInput  uint64           // session.inputs when that was last checked
	receivedAt    uint64           // the position in tickets.Queue.Received
	era           int64            // the scriptcache.Cache.Era of the link
	loadedScripts map[string]int64 // by hash, the localRuns at which a script was last sent
}

// maxCollectedBytes is dispatch.Config.Collected. Such a reply fits into the memory of the smallest spool.
const maxCollectedBytes = 8 << 20

func (h streamHost) Config() dispatch.Config {
	f := h.u.session.host.Forwarding
	return dispatch.Config{
		Self: f.self, Patience: f.Patience, Drain: f.Drain, Leaderless: f.Leaderless,
		Collected: maxCollectedBytes,
	}
}

func (h streamHost) Client() dispatch.Client {
	s := h.u.session
	return dispatch.Client{HungUp: s.hungUp, ReadsSlowly: h.u.readPaused, TracksKeys: s.tracking.IsOn()}
}

func (h streamHost) Leader() string { return h.u.leader() }

func (h streamHost) Outdated(calls []*dispatch.Call) bool {
	rt := h.u.session.host.Node.Routing.Load()
	gone, generation := rt.OwnerByID(h.u.shard) == nil, rt.Generation()
	return h.u.pinned == "" && slices.ContainsFunc(calls, func(c *dispatch.Call) bool {
		return c.Status == dispatch.Unsent && (gone || !c.Hidden && callOf(c).generation != generation)
	})
}

// Forbids checks the permissions again if the user has changed while the call waited to be sent or resent. Transactions are not
// checked again.
func (h streamHost) Forbids(call *dispatch.Call) []byte {
	s, c := h.u.session, callOf(call)
	user := s.identity.User()
	// the last case: the client has switched users since
	if c.Hidden || c.user == user || c.user.Name != user.Name {
		return nil
	}
	c.user = user
	if c.exec != nil {
		return nil
	}
	if why := s.checkPermissions(user, c.db, c.entry, c.args()); why != "" {
		return encodeError(why)
	}
	return nil
}

// Prepare lists the client state and the scripts that the leader's session lacks, and the properties of the call.
func (h streamHost) Prepare(call *dispatch.Call) (p dispatch.Preamble) {
	u, s, c := h.u, h.u.session, callOf(call)
	if c.wait != nil {
		c.shortenTimeout(s.loop.transport.Now())
	}
	named := uint32(0)
	if c.Sharded || c.Hidden && u.remote.namedShard != 0 {
		named = u.shard
	}
	if profile := (clientProfile{c.user.Name, s.client.Name, s.role()}); u.remote.caller != c.caller || u.remote.namedShard != named || u.remote.profile != profile {
		u.remote.caller, u.remote.namedShard, u.remote.profile = c.caller, named, profile
		p.Client = s.introduce(c.caller, named)
	}
	if c.exec != nil {
		u.remote.caller = caller{} // the transaction may change the state of the leader's session
	}
	p.Vouch = u.renewVouch()
	p.Scripts = u.scriptsToLoad(c)
	if c.entry != nil && c.entry.takesTicket {
		p.Ticket = s.ticketHeader(c)
	}
	if s.tickets != nil {
		p.Received = s.receivedHeader(c, &u.remote.receivedAt)
	}
	p.Reads = c.reportsReads
	if c.part != nil {
		p.Part = &c.part.PartHeader
	} else if named != 0 && !c.Hidden && u.Node() == s.host.Forwarding.self {
		p.Part = &callToSelf
	}
	c.leaderCounts = p.Part == nil
	return p
}

// callToSelf is the header of a call that a node forwards to itself.
var callToSelf dispatch.PartHeader

func (h streamHost) MayRelay(call *dispatch.Call) bool {
	c := callOf(call)
	return c.exec == nil && c.onReply == nil && c.part == nil && c.seq == h.u.session.replies.Finished()
}

// introduce returns the OriginCommand that describes the client in state st.
func (s *session) introduce(st caller, shard uint32) [][]byte {
	x := origin.Introduction{
		Addr: s.clientAddr(), Name: s.client.Name, DB: st.db, RESP3: st.resp3, NoTouch: st.noTouch, Limits: s.host.Table.ScriptLimits(st.user),
		Importer: st.importer, Worker: st.worker, Console: s.client.Console, Shard: shard,
	}
	if st.user.Name != acl.DefaultName {
		x.User = st.user.Name
	}
	x.LocalAddr, x.Age, x.Role = localAddr(s.conn, s.origin), s.client.age(s.loop.transport.Now()), s.role()
	return x.Encode()
}
