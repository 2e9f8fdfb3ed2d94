package transfer

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
)

// streamScope confines the commands of a replication stream to the databases of its import, and renumbers them.
type streamScope struct {
	databases DatabaseMap
	// used has the target's databases that belong to the import at this point of the stream. Without a map, it grows.
	used keyspace.DatabaseSet
	// guardsLibraries is set if a libraryGuard applies the FUNCTION commands.
	guardsLibraries bool
}

// emitFunc receives a command for a database of the target.
type emitFunc func(db int, args [][]byte) error

// translate emits the commands that have the effect of one that the source ran in database from.
func (s *streamScope) translate(from int, args [][]byte, emit emitFunc) error {
	desc := command.Lookup(args[0])
	switch {
	case desc == nil || !desc.ArityOK(len(args)):
	case desc.Name == "FLUSHALL":
		for db := range s.used.All() {
			if err := emit(db, [][]byte{[]byte("FLUSHDB")}); err != nil {
				return err
			}
		}
		return nil
	case desc.Name == "FLUSHDB" && s.databases == nil && (from >= keyspace.Databases || !s.used.Has(from)):
		return nil // the source's database was empty
	case desc.Name == "FUNCTION":
		return emit(s.used.First(), args) // all databases share the libraries
	case desc.DatabaseArgs(args) != nil:
		return s.translateCrossing(from, desc, args, emit)
	}
	db, selected := s.databases.target(from)
	if !selected {
		return nil
	}
	if err := s.use(db); err != nil {
		return err
	}
	return emit(db, args)
}

// use adds a database of the target to the import.
func (s *streamScope) use(db int) error {
	more, err := databaseSetOf(db)
	s.used = s.used.Union(more)
	return err
}

// errLeavesMap is wrapped by the error about a command that combines a selected database with another.
var errLeavesMap = errors.New("select both with --db, or neither")

// translateCrossing is translate for MOVE, COPY and SWAPDB.
func (s *streamScope) translateCrossing(from int, desc *command.Command, args [][]byte, emit emitFunc) error {
	uses := desc.DatabaseAccess(args, from, maxSourceDatabase+1, nil)
	selected := 0
	for _, u := range uses {
		if _, ok := s.databases.target(u.DB); ok {
			selected++
		}
	}
	if selected == 0 {
		return nil
	}
	if selected < len(uses) {
		return fmt.Errorf("the source ran %s across the databases %s: %w", desc.Name, listDatabases(uses), errLeavesMap)
	}
	for _, u := range uses {
		db, _ := s.databases.target(u.DB)
		if err := s.use(db); err != nil {
			return err
		}
	}
	args = slices.Clone(args)
	for _, i := range desc.DatabaseArgs(args) {
		if source, err := strconv.Atoi(string(args[i])); err == nil {
			db, _ := s.databases.target(source)
			args[i] = strconv.AppendInt(nil, int64(db), 10)
		}
	}
	db, _ := s.databases.target(uses[0].DB) // for SWAPDB, the selected one may be outside the import
	return emit(db, args)
}

func listDatabases(uses []rights.DatabaseUse) string {
	var numbers []string
	for _, u := range uses {
		numbers = append(numbers, strconv.Itoa(u.DB))
	}
	return strings.Join(numbers, " and ")
}

// newStreamScope returns the scope for the stream of one master, or nil if its commands need no change.
func (f *follower) newStreamScope() *streamScope {
	switch {
	case f.claims != nil:
		return &streamScope{databases: f.Databases, used: f.claims.databases(), guardsLibraries: true}
	case f.Databases != nil:
		return &streamScope{databases: f.Databases, used: f.Databases.targets()}
	}
	return nil
}
