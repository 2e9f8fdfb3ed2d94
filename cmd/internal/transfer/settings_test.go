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
// Unsupported rules and existing users cause warnings.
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
			warns: []string{"+json.get"},
		},
		{name: "an open server", source: list(open), have: list(open), policy: "noeviction"},
		{name: "an open Valkey 9.1", source: list("user default on nopass sanitize-payload ~* &* alldbs +@all"), have: list(open), policy: "noeviction"},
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
			s, err := CopySettings(&Dialer{Password: c.password}, source.address, &Dialer{}, target.address, SettingsScope{Users: true})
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

func TestCopySettingsCopiesDirectives(t *testing.T) {
	server := func(policy, events string) *mock {
		return startMock(t, func(command string) string {
			switch {
			case command == "CONFIG GET maxmemory-policy":
				return list("maxmemory-policy", policy)
			case command == "CONFIG GET maxmemory" && policy == "volatile-lru":
				return list("maxmemory", "0")
			case command == "CONFIG GET "+eventFlags:
				return list(eventFlags, events)
			case strings.HasPrefix(command, "CONFIG GET"):
				return list()
			case strings.HasSuffix(command, "?"):
				return "-ERR invalid\r\n"
			}
			return "+OK\r\n"
		})
	}
	for _, c := range []struct {
		source, target *mock
		want           []string
		warnings       int
	}{
		{server("allkeys-lru", "xE"), server("noeviction", ""), []string{"maxmemory-policy allkeys-lru", eventFlags + " xE"}, 0},
		{server("allkeys-lru", "xE"), server("volatile-ttl", "gE"), []string{eventFlags + " gEx"}, 1},
		{server("volatile-lru", ""), server("noeviction", ""), nil, 1}, // without a limit
		{server("noeviction", "xE"), server("noeviction", "gxE"), nil, 0},
		{server("noeviction", "?"), server("noeviction", ""), nil, 1},
	} {
		s, err := CopySettings(&Dialer{}, c.source.address, &Dialer{}, c.target.address, SettingsScope{})
		if err != nil || !slices.Equal(s.Copied, c.want) || len(s.Warnings) != c.warnings {
			t.Fatalf("got %+v and %v, want %q and %d warnings", s, err, c.want, c.warnings)
		}
		for _, setting := range c.want {
			if !c.target.heardOf("CONFIG SET " + setting) {
				t.Errorf("the target did not receive %s", setting)
			}
		}
		if c.source.heardOf("ACL LIST") {
			t.Error("the users were read, although they are to be left")
		}
	}
}
