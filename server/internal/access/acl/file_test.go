package acl

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/rights"
)

func TestFilesOfOtherServers(t *testing.T) {
	r := Rules{Commands: rights.NewTable(commands())}
	password := "#" + hashPassword([]byte("a\u00a0b"))
	for text, want := range map[string]string{
		"# staff\n  #more\nuser a on\n":                          "on resetchannels -@all",
		"user a +@all -@array -@search -ft.search":               "off resetchannels +@all -@array -@search -ft.search",
		"user a +@timeseries +TS.ADD +vadd +arop|x":              "off resetchannels -@all +@timeseries +ts.add +vadd +arop|x",
		"user a alldbs +get":                                     "off resetchannels -@all +get",
		"user a on >a\u00a0b ~k\u3000*":                          "on " + password + " ~k\u3000* resetchannels -@all",
		"user\u00a0a on\u00a0+get":                               "on resetchannels -@all +get",
		"user a +@all -sett":                                     "",
		"user a +@all -@aray":                                    "",
		"user a db=2,1 (+get) max-connections=3":                 "off max-connections=3 resetchannels db=1,2 -@all (resetchannels alldbs -@all +get)",
		"user a resetdbs MAX-COMMANDS-PER-SECOND=5":              "off max-commands-per-second=5 resetchannels resetdbs -@all",
		"user a max-connections=3 max-connections=0 db=1 alldbs": "off resetchannels -@all",
		"user a db=x":                                            "",
		"user a max-connections=-1":                              "",
		"user a max-commands-per-second":                         "",
		"user a (max-connections=1)":                             "",
		"user a +get>Hunter2":                                    "",
	} {
		users, err := r.ReadFile("users.acl", text)
		switch {
		case want == "":
			if err == nil || strings.Contains(err.Error(), "Hunter2") {
				t.Errorf("%q: %v; want an error without a password", text, err)
			}
		case err != nil || len(users) != 1:
			t.Errorf("%q: %v %v", text, users, err)
		case users[0].String() != want || r.ReadKept("a", want).String() != want:
			t.Errorf("%q: got %q, and read again %q; want %q", text, users[0], r.ReadKept("a", want), want)
		}
	}
	if u, err := r.ReadDirective("a", []string{"on", ">two words"}); err != nil || !u.MayLogIn([]byte("two words")) {
		t.Errorf("a quoted password: %v %v", u, err)
	}
}

func TestSyntaxErrorsOfFilesNameTheCause(t *testing.T) {
	r := Rules{Commands: rights.NewTable(commands())}
	for rule, cause := range map[string]string{
		"Hunter2":          "a password begins with >",
		"cache:*":          "a key pattern with ~",
		`">Hunter2 again"`: "cannot be quoted",
		"get":              "needs + or -",
		"@read":            "needs + or -",
		"%X~k":             "%R~pattern",
		"~a\x00":           "null character",
		"+get|":            "subcommand",
		"db=1, 2":          "db= takes numbers",
		"allkeys, +get":    "spaces only",
		"user b":           "each user",
		"# staff":          "comment",
		"(+get >Hunter2)":  "a selector takes only",
		"(~k get)":         "needs + or -",
		"((+get))":         "nested",
	} {
		_, err := r.ReadFile("users.acl", "\nuser a on "+rule)
		if err == nil || !strings.HasPrefix(err.Error(), "users.acl:2: Syntax error in rule 2 (") || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "Hunter2") {
			t.Errorf("%q: %v; want the line, the position and %q, and no password", rule, err, cause)
		}
	}
}
