// Package redact hides the user information and query strings of URLs in logs, errors and diagnostics. The server takes
// no credentials from URLs, but a misconfigured backup location may contain some. The package does not parse URLs,
// because those that it must handle are often malformed.
package redact

import (
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
)

const hidden = "(hidden)"

var (
	// urlInText matches a URL without its scheme, in plain text or in a JSON string.
	urlInText = regexp.MustCompile(`://(?:[^\s"\\]|\\[^"\s])*`)
	scheme    = regexp.MustCompile(`^[A-Za-z0-9+.-]*://`)
	// publicParameter matches a decoded parameter of an s3:// location that has no room for credentials.
	publicParameter = regexp.MustCompile(`^((region|path-style)=[\w-]*|endpoint=https?://[\w.:\[\]-]+/?)$`)
	// clusterSuffix matches the cluster ID that may follow a location in restore-from and follow-from.
	clusterSuffix = regexp.MustCompile(`#[0-9a-f]{1,40}$`)
)

// URLs hides the user information and query strings of all URLs in text, which is plain text or JSON.
func URLs(text []byte) []byte {
	return urlInText.ReplaceAllFunc(text, func(match []byte) []byte {
		return []byte("://" + hideSecrets(string(match[len("://"):])))
	})
}

// Location returns a backup location as logs and errors may show it. Directories, and URLs with only a well-formed
// endpoint, region and path-style, are returned unchanged.
func Location(location string) string {
	if filepath.IsAbs(location) && !strings.Contains(location, "://") || !strings.ContainsAny(location, ":?") {
		return location
	}
	if _, query, _ := strings.Cut(location, "?"); !strings.Contains(location, "@") && isPublicQuery(query) {
		return location
	}
	prefix := scheme.FindString(location)
	return prefix + hideSecrets(location[len(prefix):])
}

// isPublicQuery reports whether all parameters of a query string match publicParameter.
func isPublicQuery(query string) bool {
	for parameter := range strings.SplitSeq(clusterSuffix.ReplaceAllString(query, ""), "&") {
		decoded, err := url.QueryUnescape(parameter)
		if err != nil || decoded != "" && !publicParameter.MatchString(decoded) {
			return false
		}
	}
	return true
}

// hideSecrets hides the user information and the query string in the part of a URL that follows the scheme.
func hideSecrets(rest string) string {
	address, query, hasQuery := strings.Cut(rest, "?")
	if strings.Contains(query, "@") {
		// Either the password contains "?" or the query contains "@", so any part may be secret.
		return hidden
	}
	if at := strings.LastIndexByte(address, '@'); at >= 0 {
		address = hidden + address[at:]
	}
	if hasQuery {
		return address + "?" + hidden
	}
	return address
}
