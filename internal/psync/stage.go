package psync

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Stage is the progress of an import from a live server. The target stores it in the same transaction as the commands
// that it covers (IMPORT.SET), so an importer can resume at the exact position.
type Stage struct {
	Source string // the source's name in messages, optionally followed by # and data for other importers
	Alone  bool   // the target's databases were empty, so all their keys belong to the import
	// Databases is the import's option --db, or empty. It contains no spaces.
	Databases string
	Position
	DB int // database selected in the source's stream
}

// Copies reports whether the initial copy is still in progress. Such an import cannot resume, and must restart.
func (s *Stage) Copies() bool { return s.History == "" }

// URL returns Source without its # suffix.
func (s *Stage) URL() string {
	url, _, _ := strings.Cut(s.Source, "#")
	return url
}

// String returns the encoding that the server stores.
func (s *Stage) String() string {
	history, alone := s.History, "with-others"
	if history == "" {
		history = "copying"
	}
	if s.Alone {
		alone = "alone"
	}
	if s.Databases != "" {
		alone += "/" + s.Databases
	}
	return fmt.Sprintf("%s %d %d %s %s", history, s.Offset, s.DB, alone, s.Source)
}

// ErrStage is returned for a stage that this release cannot have written.
var ErrStage = errors.New("the server has an unfinished import from another release of Larder: resume it with that release, or cancel it with CONFIG SET import-mode no")

// ImportGivenUp is the reply to CLIENT IMPORT-SOURCE ON between CONFIG SET import-mode no and the deletion of the import's stage.
const ImportGivenUp = "ERR Server is not in import mode: the import was given up"

// ParseStage parses the result of Stage.String.
func ParseStage(text string) (*Stage, error) {
	words := strings.SplitN(text, " ", 5)
	if len(words) < 5 {
		return nil, ErrStage
	}
	alone, databases, _ := strings.Cut(words[3], "/")
	s := &Stage{Alone: alone == "alone", Databases: databases, Source: words[4]}
	var errs [2]error
	s.Offset, errs[0] = strconv.ParseUint(words[1], 10, 64)
	s.DB, errs[1] = strconv.Atoi(words[2])
	if s.History = words[0]; s.History == "copying" {
		s.History = ""
	}
	if errors.Join(errs[:]...) != nil || s.DB < 0 {
		return nil, ErrStage
	}
	return s, nil
}
