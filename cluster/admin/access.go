package admin

import "strings"

// debugPrefix begins the paths that Options.Debug serves.
const debugPrefix = "/debug/"

// isSensitivePath reports whether an admin API path returns a shard's data, names of keys, the users with their password hashes, or profiles.
// Such requests need more than the permission to view the cluster.
func isSensitivePath(path string) bool {
	return path == "/v1/document" || path == pathBusySlots || strings.HasSuffix(path, "/snapshot") || strings.HasSuffix(path, "/log") || strings.HasPrefix(path, debugPrefix)
}
