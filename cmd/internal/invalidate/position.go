package invalidate

import (
	"encoding/json"

	"github.com/jackc/pglogrepl"
)

// positionPrefix, followed by the slot's name, is the key of the stored position.
const positionPrefix = "larder:invalidate:"

// position states that all changes before LSN have been invalidated. It is stored with the cached data, so a restore of
// Larder takes it back too.
type position struct {
	origin
	LSN string `json:"lsn"`
	// Tables is catalog.fingerprint, or "" while a change of the tables awaits its purge. It counts only without ByRule.
	Tables string `json:"tables"`

	// Release 0.6.0 neither writes nor reads the following fields.
	Publication uint32            `json:"publication,omitempty"` // its OID
	ByRule      map[string]digest `json:"by_rule,omitempty"`     // by Rule.id; zero while a change awaits its purge
}

// origin identifies the stream of changes that a position belongs to.
type origin struct {
	System   string `json:"system"`
	Timeline int32  `json:"timeline"`
	Replica  bool   `json:"replica"`
	Rules    string `json:"rules"` // a hash of the tables' names and the templates
}

// parsePosition returns the zero position if text is not a stored one.
func parsePosition(text string) (p position) {
	if json.Unmarshal([]byte(text), &p) != nil {
		return position{}
	}
	return p
}

func (p *position) encode() string {
	text, _ := json.Marshal(p) // strings, numbers and booleans cannot fail
	return string(text)
}

// hasRule reports whether the follower that stored the position had the rule. rules is the hash of all current rules.
func (p *position) hasRule(rule *Rule, rules string) bool {
	if p.ByRule == nil {
		return p.Rules == rules && rule.typed == rule.template
	}
	_, found := p.ByRule[rule.id()]
	return found
}

// purgeCause returns why a rule may have missed a change, or "" if it has not. sameTables is the result of comparing its
// tables with the position. The slot has the changes from slotStart on, and the server's WAL ends at walEnd.
func (p *position) purgeCause(current origin, rule *Rule, sameTables bool, slotStart, walEnd pglogrepl.LSN) string {
	switch lsn, err := pglogrepl.ParseLSN(p.LSN); {
	case err != nil:
		return causeNoPosition
	case p.System != current.System || p.Timeline != current.Timeline || p.Replica != current.Replica || lsn > walEnd:
		return causeNewServer
	case !p.hasRule(rule, current.Rules):
		return causeNewRules
	case !sameTables:
		return causeNewTables
	case lsn < slotStart:
		return causeMissedChanges
	}
	return ""
}
