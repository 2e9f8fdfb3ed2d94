package config

import (
	"slices"
	"testing"
)

// Exporters publish the result of CONFIG GET *, except for the secrets that Redis has.
func TestPatternsOmitSecretsThatRedisLacks(t *testing.T) {
	inRedis := []string{"requirepass", "masterauth", "masteruser", "tls-key-file-pass", "tls-client-key-file-pass"}
	c := load(t)
	for _, d := range directives {
		if d.Flags&(Sensitive|FileOnly) != Sensitive {
			continue
		}
		if got, want := len(c.Get(d.Name[:len(d.Name)-1]+"?")) > 0, slices.Contains(inRedis, d.Name); got != want {
			t.Errorf("%s matches a pattern: got %t, want %t", d.Name, got, want)
		}
		if !slices.ContainsFunc(c.Get("*", d.Name), func(p Pair) bool { return p.Name == d.Name }) {
			t.Errorf("%s is not returned by its exact name", d.Name)
		}
	}
}
