package main

import (
	"regexp"
	"strings"

	"github.com/larder-db/larder/cmd/internal/setup"
	"github.com/larder-db/larder/server/config"
)

// mask returns the replacement for a secret in the process's arguments. It is never longer than the secret, so that the
// later arguments still fit: larder health reads them.
func mask(secret string) string { return "***"[:min(3, len(secret))] }

// Patterns for passwords inside an argument: in a URL such as redis://user:password@host, in ACL rules (>password), and
// in the parameters of a PostgreSQL connection string (password=…).
var (
	urlPassword       = regexp.MustCompile(`://[^/@:]*:([^/@]*)@`)
	rulePassword      = regexp.MustCompile(`(?:^|\s)[<>](\S+)`)
	parameterPassword = regexp.MustCompile(`(?:^|[\s?&])(?:ssl)?password\s*=\s*('(?:[^'\\]|\\.)*'|\S+)`)
)

// maskMatches masks the first capture group of each match of password in word.
func maskMatches(word string, password *regexp.Regexp) string {
	var shown strings.Builder
	end := 0
	for _, at := range password.FindAllStringSubmatchIndex(word, -1) {
		shown.WriteString(word[end:at[2]] + mask(word[at[2]:at[3]]))
		end = at[3]
	}
	return shown.String() + word[end:]
}

// withoutSecrets returns a copy of a command line with passwords and tokens masked.
func withoutSecrets(words []string) []string {
	shown := make([]string, len(words))
	secret := false // the next word is the value of a secret flag
	for i, word := range words {
		if secret {
			shown[i], secret = mask(word), false
			continue
		}
		if rest, ok := strings.CutPrefix(word, setup.TokenPrefix); ok {
			word = setup.TokenPrefix + mask(rest)
		}
		if strings.HasPrefix(word, "-") {
			at := strings.IndexAny(word, "= ") // --name=value, or "--name value" as one argument
			if at < 0 {
				secret = isSecret(word)
			} else if isSecret(word[:at]) {
				word = word[:at+1] + mask(word[at+1:])
			}
		}
		shown[i] = maskMatches(maskMatches(maskMatches(word, urlPassword), rulePassword), parameterPassword)
	}
	return shown
}

// isSecret reports whether the value of a command-line flag or directive is a secret.
func isSecret(flag string) bool {
	switch name := strings.TrimLeft(flag, "-"); name {
	case "a", "pass", "from-pass", "password", "token":
		return true
	case "user", "masteruser": // rulePassword masks the passwords in a user's rules
		return false
	default:
		d := config.Lookup(name)
		return d != nil && d.Flags&config.Sensitive != 0
	}
}
