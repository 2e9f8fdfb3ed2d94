package diagnostics

import "regexp"

// callArguments matches the argument words that end a line of a goroutine dump, such as "(0xc000010000, {0x1, 0x2})".
var callArguments = regexp.MustCompile(`(?m)\([^()\n]*0x[^()\n]*\)$`)

// redactArguments removes the arguments from a goroutine dump. Those passed by value could be part of a key or a password hash.
func redactArguments(dump []byte) []byte { return callArguments.ReplaceAll(dump, []byte("(...)")) }
