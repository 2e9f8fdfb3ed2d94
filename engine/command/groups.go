package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
)

// group holds the properties that a command derives from Command.Group.
type group struct {
	category string         // the implied ACL category
	class    keyspace.Class // the class of the event in Command.Event
}

// groups maps a command group to its properties. A group that is not listed has none.
var groups = withModuleGroups(map[string]group{
	"generic":      {"keyspace", keyspace.ClassGeneric},
	"string":       {"string", keyspace.ClassString},
	"bitmap":       {"bitmap", keyspace.ClassString},
	"hyperloglog":  {"hyperloglog", keyspace.ClassString},
	"cache":        {"string", keyspace.ClassString},
	"list":         {"list", keyspace.ClassList},
	"set":          {"set", keyspace.ClassSet},
	"sorted-set":   {"sortedset", keyspace.ClassZSet},
	"geo":          {"geo", keyspace.ClassZSet},
	"hash":         {"hash", keyspace.ClassHash},
	"stream":       {"stream", keyspace.ClassStream},
	"connection":   {category: "connection"},
	"transactions": {category: "transaction"},
	"scripting":    {category: "scripting"},
	"search":       {category: "search"},
})

// withModuleGroups adds the groups of the module types to m, and returns m.
func withModuleGroups(m map[string]group) map[string]group {
	for _, name := range value.ModuleGroups() {
		m[name] = group{name, keyspace.ClassModule}
	}
	return m
}
