package transfer

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
)

// list encodes an array reply of strings, which has the same form as a command.
var list = redistest.Encode

// TestCopySettingsCopiesUsers checks that the source's ACL users or password are created on the target, for several versions of Redis.
// Unsupported rules, existing users and a different eviction policy cause warnings.
func TestCopySettingsCopiesUsers(t *testing.T) {
	const open = "user default on nopass ~* &* +@all"
	closed := "user default on #" + strings.Repeat("a", 64) + " ~* &* +@all"
	app := "user app on #" + strings.Repeat("b", 64) + " ~app:* resetchannels -@all +get +json.get (~x -@all +set)"
	for _, c := range []struct {
		name     string
		source   string // the source's reply to ACL LIST
		password string // the importer's password for the source
		have     string // the target's reply to ACL LIST
		policy   string
		want     []string // the arguments of each ACL SETUSER that the target receives
		warns    []string
	}{
		{
			name: "users and a password", source: list(closed, app), have: list(open), policy: "allkeys-lru",
			want: []string{
				"app reset" + strings.TrimPrefix(app, "user app"),
				"app reset" + strings.Replace(strings.TrimPrefix(app, "user app"), " +json.get", "", 1),
				"default reset" + strings.TrimPrefix(closed, "user default"),
			},
			warns: []string{"+json.get", "maxmemory-policy"},
		},
		{name: "an open server", source: list(open), have: list(open), policy: "noeviction"},
		{name: "a server that has users", source: list(closed), have: list(strings.Replace(closed, "aa", "cc", 1)), policy: "noeviction", warns: []string{"already exists"}},
		{
			name: "a Redis before 6.0", source: "-ERR unknown command `ACL`\r\n", password: "hello", have: list(open), policy: "noeviction",
			want: []string{"default reset on >hello ~* &* +@all"},
		},
		{
			name: "Redis 6.0 has no rules for channels", source: list("user default on nopass ~* +@all", "user app on ~* -@all +get"), have: list(open), policy: "noeviction",
			want: []string{"app reset on ~* &* -@all +get"},
		},
		{name: "a managed service that forbids ACL LIST", source: "-NOPERM no\r\n", have: list(open), policy: "noeviction", warns: []string{"cannot list the source's users"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			answer := func(acl, policy string) func(string) string {
				return func(command string) string {
					switch {
					case command == "ACL LIST":
						return acl
					case strings.Contains(command, "+json.get"):
						return "-ERR Error in ACL SETUSER modifier '+json.get': Unknown command or category name in ACL\r\n"
					case command == "CONFIG GET maxmemory-policy":
						return list("maxmemory-policy", policy)
					case strings.HasPrefix(command, "CONFIG GET"):
						return list()
					}
					return "+OK\r\n"
				}
			}
			source, target := startMock(t, answer(c.source, c.policy)), startMock(t, answer(c.have, "noeviction"))
			s, err := CopySettings(&Dialer{Password: c.password}, source.address, &Dialer{}, target.address)
			if err != nil {
				t.Fatal(err)
			}
			var received []string
			for len(target.heard) > 0 {
				if words, is := strings.CutPrefix(<-target.heard, "ACL SETUSER "); is {
					received = append(received, words)
				}
			}
			if !slices.Equal(received, c.want) {
				t.Errorf("the target received %q, want %q", received, c.want)
			}
			if len(s.Warnings) != len(c.warns) {
				t.Fatalf("warnings: %q", s.Warnings)
			}
			for i, w := range c.warns {
				if !strings.Contains(s.Warnings[i], w) {
					t.Errorf("warning %q does not mention %s", s.Warnings[i], w)
				}
			}
		})
	}
}
