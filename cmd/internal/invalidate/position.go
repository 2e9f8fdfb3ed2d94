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
}

// origin identifies the stream of changes that a position belongs to.
type origin struct {
	System   string `json:"system"`
	Timeline int32  `json:"timeline"`
	Replica  bool   `json:"replica"`
	Rules    string `json:"rules"`  // a hash of the tables' names and the templates
	Tables   string `json:"tables"` // catalog.fingerprint
}

// encode returns the stored form of the position at lsn.
func (o origin) encode(lsn pglogrepl.LSN) string {
	text, _ := json.Marshal(position{o, lsn.String()}) // strings, numbers and booleans cannot fail
	return string(text)
}

// The causes of a purge. They are the values of a metric's label.
const (
	causeNoPosition    = "no_position"    // the first start, or Larder has lost the position's key
	causeNewServer     = "new_server"     // another PostgreSQL cluster, a failover, or a restore of PostgreSQL
	causeNewRules      = "new_rules"      // the --delete options have changed
	causeNewTables     = "new_tables"     // a table, partition, key column or the publication has changed
	causeMissedChanges = "missed_changes" // the slot was lost, or Larder was restored
	causeTruncate      = "truncate"
	causeUnknownKey    = "unknown_key" // a change lacks a column of the template, or its key is too long
)

var allCauses = []string{causeNoPosition, causeNewServer, causeNewRules, causeNewTables, causeMissedChanges, causeTruncate, causeUnknownKey}

// purgeCause returns why a cache with the stored position may have missed a change, or "" if it has not. The slot has
// the changes from slotStart on, and the server's WAL ends at walEnd.
func purgeCause(stored string, current origin, slotStart, walEnd pglogrepl.LSN) string {
	var p position
	if json.Unmarshal([]byte(stored), &p) != nil {
		return causeNoPosition
	}
	switch lsn, err := pglogrepl.ParseLSN(p.LSN); {
	case err != nil:
		return causeNoPosition
	case p.System != current.System || p.Timeline != current.Timeline || p.Replica != current.Replica || lsn > walEnd:
		return causeNewServer
	case p.Rules != current.Rules:
		return causeNewRules
	case p.Tables != current.Tables:
		return causeNewTables
	case lsn < slotStart:
		return causeMissedChanges
	}
	return ""
}
