package session

import (
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// outputOwner implements replies.Client.
type outputOwner struct{ s *session }

func (o outputOwner) Resume()        { o.s.resumeCommands() }
func (o outputOwner) Addr() string   { return o.s.clientAddr() }
func (o outputOwner) IsExempt() bool { return o.s.client.NoEvict }

// newReplyBudget returns the budget that the loops share.
func (h *Host) newReplyBudget() *replies.Budget {
	return &replies.Budget{
		Settings: h.Config, Spool: h.Spool, Log: h.Log, Unread: h.Net.Unread,
		OverLimit: &h.OutputLimitDisconnects, Evicted: &h.Evicted, Unknown: &h.settledCalls.Unknown,
	}
}

// outputs yields the outputs of the loop's sessions.
func (l *Loop) outputs(yield func(*replies.Output) bool) {
	for _, s := range l.sessions {
		if !yield(&s.replies) {
			return
		}
	}
}

// anonymousLimit is the output limit of unauthenticated clients. Without it, they could exhaust the memory that all
// clients share for unread replies.
var anonymousLimit = config.OutputLimit{Hard: 256 << 10}

// outputLimit returns the limit on the client's unread output. Monitors and receivers of broadcast or redirected
// invalidations get unsolicited data, so they use the pubsub limit if their own class has none.
func (s *session) outputLimit() config.OutputLimit {
	if s.listener.Node && !s.witness.HasLedger() { // the outcomes of a ledger may be large
		return relayOutputLimit
	}
	if !s.duties.Limits {
		return config.OutputLimit{}
	}
	if !s.limits.Authenticated && !s.identity.HasLoggedOut() {
		return anonymousLimit
	}
	v := s.host.Config.Load()
	limit := v.OutputLimits[s.listener.OutputClass()]
	unasked := s.listener.IsMonitor || s.tracking.GetsUnsolicited()
	if unasked && limit.Hard == 0 && limit.Soft == 0 {
		return v.OutputLimits[config.ClassPubSub]
	}
	return limit
}
