package config

import (
	"path"
	"slices"
	"strings"
)

// builtInModules are the file names of Redis's and Valkey's modules whose commands Larder has, without "lib" and the extension.
var builtInModules = []string{"rejson", "redisjson", "json", "valkey_json", "valkeyjson", "redisbloom", "rebloom", "valkey_bloom", "valkeybloom", "valkeylua",
	"redisearch", "search", "valkey_search", "valkeysearch"}

// loadModule handles a loadmodule line. The file is never opened. A module that is not built in stops the start, because
// applications would otherwise fail at their first command of that module.
func (l *loader) loadModule(at Fault, file string, args []string) {
	name, _, _ := strings.Cut(strings.ToLower(path.Base(file)), ".")
	name = strings.ReplaceAll(strings.TrimPrefix(name, "lib"), "-", "_")
	rate := slices.IndexFunc(args, func(arg string) bool { return strings.EqualFold(arg, "ERROR_RATE") }) + 1
	switch {
	case !slices.Contains(builtInModules, name):
		at.Reason = "Larder loads no modules, and only those for JSON, Bloom filters and search are built in: remove the line if no application uses this module"
		l.addFault(at)
	case rate > 0 && rate < len(args) && l.refuseErrorRate(at, args[rate]):
	case len(args) > 0:
		l.warn(at, "loadmodule", "no effect: the module is built in, and takes no arguments")
	}
}

// refuseErrorRate records a fault and returns true if a module's setting asks for an error rate that Bloom filters would not have.
func (l *loader) refuseErrorRate(at Fault, rate string) bool {
	err := checkErrorRate(rate)
	if err != nil {
		at.Reason = err.Error()
		l.addFault(at)
	}
	return err != nil
}

// moduleSetting returns why a directive that belongs to a module has no effect, or "" if the name has no module's prefix.
// Such directives are not in the table: they change with every release of their module.
func moduleSetting(name string) string {
	switch {
	case strings.HasPrefix(name, "search-"), strings.HasPrefix(name, "search."):
		return "Larder's search has only the directives search-timeout, search-query-memory and search-default-dialect"
	case strings.HasPrefix(name, "ts-"):
		return "Larder has no time series"
	case strings.HasPrefix(name, "bf."):
		return filterDefaultsReason
	case strings.HasPrefix(name, "json."):
		return "the limits of JSON documents are fixed"
	}
	return ""
}
