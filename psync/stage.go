package psync

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Stage is the progress of an import from a server in use. The target stores it, in the same transaction as the commands that it
// covers (IMPORT.SET). So an importer that continues knows what is done.
type Stage struct {
	Source string // as messages name it; behind a # may stand what importers tell each other
	Alone  bool   // all keys are the import's: there were none before
	Position
	DB int // that the source's next commands are for
}

// Copies says that the source's data is still being copied, so that the import cannot go on, but has to begin anew.
func (s *Stage) Copies() bool { return s.History == "" }

// URL is the source without what stands behind a #.
func (s *Stage) URL() string {
	url, _, _ := strings.Cut(s.Source, "#")
	return url
}

// String is the stage as the server has it.
func (s *Stage) String() string {
	history, alone := s.History, "with-others"
	if history == "" {
		history = "copying"
	}
	if s.Alone {
		alone = "alone"
	}
	return fmt.Sprintf("%s %d %d %s %s", history, s.Offset, s.DB, alone, s.Source)
}

// ErrStage is the error of a stage that this release cannot have written.
var ErrStage = errors.New("the server has noted an import of another release of larder: go on with that one, or end it by CONFIG SET import-mode no")

// ImportGivenUp is the reply to CLIENT IMPORT-SOURCE ON between CONFIG SET import-mode no and the deletion of the import's stage.
const ImportGivenUp = "ERR Server is not in import mode: the import was given up"

// ParseStage reads what String has written.
func ParseStage(text string) (*Stage, error) {
	words := strings.SplitN(text, " ", 5)
	if len(words) < 5 {
		return nil, ErrStage
	}
	s := &Stage{Alone: words[3] == "alone", Source: words[4]}
	var wrong [2]error
	s.Offset, wrong[0] = strconv.ParseUint(words[1], 10, 64)
	s.DB, wrong[1] = strconv.Atoi(words[2])
	if s.History = words[0]; s.History == "copying" {
		s.History = ""
	}
	if errors.Join(wrong[:]...) != nil || s.DB < 0 {
		return nil, ErrStage
	}
	return s, nil
}
