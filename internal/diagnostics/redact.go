package diagnostics

import "regexp"

// urlRest matches the remainder of a URL in plain text or in a JSON string.
const urlRest = `(?:[^\s"\\]|\\[^"\s])*`

var (
	urlUserinfo = regexp.MustCompile(`://` + urlRest + `@`)
	urlQuery    = regexp.MustCompile(`(://[^\s"?]*\?)` + urlRest)
	// callArguments matches the argument words that end a line of a goroutine dump, such as "(0xc000010000, {0x1, 0x2})".
	callArguments = regexp.MustCompile(`(?m)\([^()\n]*0x[^()\n]*\)$`)
)

// redactURLs hides the credentials and query strings of all URLs in text. The server uses no credentials from URLs, but a
// misconfigured backup location may contain some, and the status and error messages quote it.
func redactURLs(text []byte) []byte {
	text = urlUserinfo.ReplaceAll(text, []byte("://(hidden)@"))
	return urlQuery.ReplaceAll(text, []byte("${1}(hidden)"))
}

// redactArguments removes the arguments from a goroutine dump. Those passed by value could be part of a key or a password hash.
func redactArguments(dump []byte) []byte { return callArguments.ReplaceAll(dump, []byte("(...)")) }
