package rdb

import "fmt"

// Requirements describes what a server needs to load a file. The header alone does not tell: a server chooses its version before it
// reads the keys, and a merged file has that of its first source.
type Requirements struct {
	// Version is the version in the file's header.
	Version int

	itemVersion  int // the lowest version of Redis's format that has all items
	hasDocuments bool
	hasModules   bool // other than JSON
}

// redisReleases has the first release of Redis that reads each version.
var redisReleases = map[int]string{FileVersion: "5.0", Version: "7.0", version7_2: "7.2", TimedVersion: "7.4", 13: "8.6", 14: "8.8", uncheckedVersion: "8.10", bitmapVersion: "8.12"}

// Add records an item of the file.
func (r *Requirements) Add(it *Item) {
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
	version := max(r.Version, r.itemVersion, FileVersion)
	text := fmt.Sprintf("a server that reads RDB version %d", version)
	if version == ValkeyVersion {
		text = "Valkey 9.0 or later"
	} else if release, known := redisReleases[version]; known {
		text = "Redis " + release + " or later"
		if r.SuitsValkey() {
			text += " and any Valkey"
		}
	}
	switch {
	case r.hasModules:
		text += ", with the modules for its types"
	case r.hasDocuments:
		text += ", with the JSON module"
	}
	return text
}
