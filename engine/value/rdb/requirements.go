package rdb

import "fmt"

// Requirements describes what a server needs to load a file. The header alone does not tell: a server chooses its version before it
// reads the keys, and a merged file has that of its first source.
type Requirements struct {
	// Version is the version in the file's header.
	Version int
	// UsesServerAPI is set if a function library uses the Lua global server, which only Valkey has. Add cannot detect that.
	UsesServerAPI bool

	databases    int // one more than the highest with a key
	itemVersion  int // the lowest version of Redis's format that has all items
	hasDocuments bool
	hasModules   bool // other than JSON
}

// redisReleases has the first release of Redis that reads each version.
var redisReleases = map[int]string{FileVersion: "5.0", Version: "7.0", version7_2: "7.2", TimedVersion: "7.4", 13: "8.6", 14: "8.8", uncheckedVersion: "8.10", bitmapVersion: "8.12"}

// defaultDatabases is the default of the directive databases. A server does not start from a file that has more.
const defaultDatabases = 16

// Add records an item of the file.
func (r *Requirements) Add(it *Item) {
	if it.Key != nil {
		r.databases = max(r.databases, it.DB+1)
	}
	switch typ := it.Part.typ; {
	case typ == typeModule && findModuleType(it.Part.moduleID) == findModuleType(documentType):
		r.hasDocuments = true
	case typ == typeModule, it.Foreign != "":
		r.hasModules = true
	case typ == typeSetTTL, typ == typeSetListpackTTL:
		r.itemVersion = bitmapVersion
	case typ >= typeHashTTLRC:
		r.itemVersion = max(r.itemVersion, TimedVersion)
	case typ >= typeHashListpack, it.Library != nil:
		r.itemVersion = max(r.itemVersion, Version)
	}
}

// SuitsValkey reports whether some release of Valkey loads the file.
func (r *Requirements) SuitsValkey() bool {
	return r.Version >= ValkeyVersion || max(r.Version, r.itemVersion) <= version7_2 && !r.hasModules
}

// String names the servers that load the file.
func (r *Requirements) String() string {
	if r.UsesServerAPI && !r.SuitsValkey() {
		return "neither Redis nor Valkey"
	}
	text := r.releases()
	switch {
	case r.hasModules:
		text += ", with the modules for its types"
	case r.hasDocuments:
		text += ", with the JSON module"
	}
	if r.databases > defaultDatabases {
		text += fmt.Sprintf(", if databases is at least %d", r.databases)
	}
	return text
}

func (r *Requirements) releases() string {
	version := max(r.Version, r.itemVersion, FileVersion)
	release, known := redisReleases[version]
	switch {
	case version == ValkeyVersion:
		return "Valkey 9.0 or later"
	case !known:
		return fmt.Sprintf("a server that reads RDB version %d", version)
	case r.UsesServerAPI:
		return "Valkey 8.0 or later"
	case r.SuitsValkey():
		return "Redis " + release + " or later and any Valkey"
	}
	return "Redis " + release + " or later"
}
