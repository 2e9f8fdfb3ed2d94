package main

import (
	"fmt"
	"maps"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/schema"
)

// indexChange returns the FT.* command to export for a logged command, or nil. Every shard logs such a change, but it is
// exported only once.
func (x *exporter) indexChange(logged [][]byte) ([][]byte, error) {
	args, err := clientIndexCommand(logged)
	if args == nil {
		return nil, err
	}
	name, spec := string(logged[1]), ""
	switch string(logged[0]) {
	case command.SetAlias:
		spec = keyspace.AliasDefinition(name, string(logged[2])).Spec
	case command.CreateIndex, command.AlterIndex:
		spec = string(logged[2])
	}
	if last, known := x.lastIndexChange[name]; known && (last == spec || spec != "" && schema.Extends(last, spec)) {
		return nil, nil
	}
	if x.lastIndexChange == nil {
		x.lastIndexChange = map[string]string{}
	}
	if x.lastIndexChange[name] = spec; spec == "" {
		maps.DeleteFunc(x.lastIndexChange, func(_, spec string) bool {
			_, index, isAlias := keyspace.ParseAlias(spec)
			return isAlias && index == name
		})
	}
	return args, nil
}

// clientIndexCommand returns the FT.* command that caused a logged command, or nil if there is none.
func clientIndexCommand(logged [][]byte) ([][]byte, error) {
	switch name := string(logged[0]); {
	case name == command.DropIndex && len(logged) == 2:
		return [][]byte{[]byte("FT.DROPINDEX"), logged[1]}, nil
	case name == command.DropAlias && len(logged) == 2:
		return [][]byte{[]byte("FT.ALIASDEL"), logged[1]}, nil
	case name == command.SetAlias && len(logged) == 4:
		return [][]byte{[]byte("FT.ALIAS" + string(logged[3])), logged[1], logged[2]}, nil
	case (name == command.CreateIndex || name == command.AlterIndex) && len(logged) == 3:
		commands, err := schema.Commands(logged[2])
		if err != nil {
			return nil, fmt.Errorf("search index %.100q: %w", logged[1], err)
		}
		return commands[len(commands)-1], nil
	}
	return nil, nil
}
