package diagnostics

import (
	"encoding/json"
	"regexp"
)

// callArguments matches the argument words that end a line of a goroutine dump, such as "(0xc000010000, {0x1, 0x2})".
var callArguments = regexp.MustCompile(`(?m)\([^()\n]*0x[^()\n]*\)$`)

// redactArguments removes the arguments from a goroutine dump. Those passed by value could be part of a key or a password hash.
func redactArguments(dump []byte) []byte { return callArguments.ReplaceAll(dump, []byte("(...)")) }

var (
	// quotedText matches the output of %q, which is how errors name keys and values. A truncated error lacks the closing quote.
	quotedText = regexp.MustCompile(`"(?:[^"\\\r\n]|\\.)*"?`)
	// feedName matches the start of a feed's line in INFO. The name is the key of the feed's stream.
	feedName = regexp.MustCompile(`(?m)^(feed\d+:name=).*(,db=)`)
	// freeFormError matches the count of errors whose first word is no error code. A script may have taken it from the data.
	freeFormError = regexp.MustCompile(`(?m)^(errorstat_)[A-Z]*[^A-Z:\n][^:\n]*(:)`)
)

// redactQuotes hides the keys and values that errors quote.
func redactQuotes(text []byte) []byte { return quotedText.ReplaceAll(text, []byte(`"(hidden)"`)) }

// redactInfo hides the keys and values in the text of INFO.
func redactInfo(text []byte) []byte {
	for _, name := range []*regexp.Regexp{feedName, freeFormError} {
		text = name.ReplaceAll(text, []byte("${1}(hidden)${2}"))
	}
	return redactQuotes(text)
}

// redactJSON applies redactQuotes to each string of a JSON text.
func redactJSON(text []byte) []byte {
	return quotedText.ReplaceAllFunc(text, func(literal []byte) []byte {
		var s string
		_ = json.Unmarshal(literal, &s)                              // a malformed string becomes empty
		redacted, _ := json.Marshal(string(redactQuotes([]byte(s)))) // it never fails
		return redacted
	})
}
