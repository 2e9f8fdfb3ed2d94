// Package verdict has the rules by which all replicas end a long script at the same step. It has no I/O, timers or goroutines;
// package raftfsm supplies the log.
//
// A logged script is long once it has taken Threshold steps and can no longer yield. How it ends is then decided by a verdict,
// which follows the script's entry in the log. The verdict either lets the script finish, or names the step at which it stops.
//
//	V1  The first verdict on a script in the committed log counts. (Table.Find)
//	V2  A long script does not end before its replica knows that verdict. (Next)
//	V3  Only a leader runs ahead of the verdict. It proposes one when the script ends, or exceeds the leader's present limit. (Next)
//	V4  A replica that has run beyond the step of the verdict abandons the entry, and applies it again from its checkpoint. (Next)
//	V5  An entry that is applied apart from its log, as in a restore or on a standby, carries the verdicts that stop its scripts.
//	    (Table.Stops) Its other scripts finish.
//
// Safety does not depend on V3, which only confines V4 to deposed leaders.
//
// A verdict consists of three uvarints: the index of the script's entry, the number of long scripts before it in that entry, and
// the step, or 0. It is the data of a no-op entry, or a field of the extension of the script's entry (internal/calltag).
package verdict

import (
	"errors"

	"github.com/larder-db/larder/internal/varint"
)

// Level is the feature level from which long scripts need a verdict.
const Level = 13

// Changing these constants needs a feature level.
const (
	// Threshold is the number of steps from which a script is long. Even a loop of reads from the disk takes them in seconds.
	Threshold = 10_000_000
	// Interval is the minimum number of steps between two points at which a long script can be stopped.
	Interval = 100_000
)

// extensionField is the kind of a verdict among the fields of an entry's extension.
const extensionField = 4

// ErrAbandoned is the error of an entry that a replica has given up in the middle of a script.
var ErrAbandoned = errors.New("a long script was abandoned")

// ID identifies a long script.
type ID struct {
	Index  uint64 // of its entry
	Script uint64 // the number of long scripts before it in the entry
}

// Verdict states how a long script ends.
type Verdict struct {
	ID
	StopAt int64 // the step at which the script is stopped; 0 if it runs to its end or to its logged budget
}

// Encode returns the data of the verdict's log entry.
func (v Verdict) Encode() []byte { return varint.Append(nil, v.Index, v.Script, uint64(v.StopAt)) }

// Decode is the inverse of Encode. ok is false if b is not a verdict.
func Decode(b []byte) (v Verdict, ok bool) {
	d := varint.Decoder{Rest: b}
	v.Index, v.Script, v.StopAt = d.Uvarint(), d.Uvarint(), int64(d.Uvarint())
	return v, !d.Failed
}

// AppendFields appends verdicts to the extension of an entry.
func AppendFields(extension []byte, verdicts []Verdict) []byte {
	for _, v := range verdicts {
		extension = varint.AppendBytes(append(extension, extensionField), v.Encode())
	}
	return extension
}

// decodeFields returns the verdicts in the extension of an entry.
func decodeFields(extension []byte) (verdicts []Verdict) {
	for fields := (varint.Decoder{Rest: extension}); fields.More(); {
		kind, data := fields.Uvarint(), fields.Bytes()
		if kind != extensionField {
			continue
		}
		if v, ok := Decode(data); ok {
			verdicts = append(verdicts, v)
		}
	}
	return verdicts
}
