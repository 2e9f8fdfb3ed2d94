package cluster

import (
	"strings"

	"github.com/larder-db/larder/cluster/internal/adminauth"
)

// Package adminauth implements and documents these types.
type (
	// Access authorizes requests to the admin API.
	Access = adminauth.Access
	// Refusal is the HTTP status and the message with which a request is denied.
	Refusal = adminauth.Refusal
	// TokenFile lets root and the server's OS user call the admin API without a password.
	TokenFile = adminauth.TokenFile
)

// TokenFileName is the name of the TokenFile in the data directory.
const TokenFileName = adminauth.TokenFileName

// WriteTokenFile atomically writes the token file into dir, for an API that listens at address.
func WriteTokenFile(dir, address, token string) (*TokenFile, error) {
	return adminauth.WriteTokenFile(dir, address, token)
}

// IsLoopbackHost reports whether host, with or without a port, is a loopback address or "localhost".
func IsLoopbackHost(host string) bool { return adminauth.IsLoopbackHost(host) }

// debugPrefix begins the paths that AdminOptions.Debug serves.
const debugPrefix = "/debug/"

// isSensitivePath reports whether an admin API path returns a shard's data, names of keys, the users with their password hashes, or profiles.
// Such requests need more than the permission to view the cluster.
func isSensitivePath(path string) bool {
	return path == "/v1/document" || path == pathBusySlots || strings.HasSuffix(path, "/snapshot") || strings.HasSuffix(path, "/log") || strings.HasPrefix(path, debugPrefix)
}
