package server

import (
	"fmt"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// newerSyntax lists the arguments that commands have gained since Redis 7.0.
var newerSyntax = map[string]string{
	"bitcount":       "[end]",
	"client|kill":    "[MAXAGE]",
	"geosearch":      "BYPOLYGON",
	"geosearchstore": "BYPOLYGON",
	"hscan":          "[NOVALUES]",
	"set":            "IFEQ, IFNE, IFDEQ, IFDNE",
	"xadd":           "[KEEPREF|DELREF|ACKED]",
	"xtrim":          "[KEEPREF|DELREF|ACKED]",
	"xread":          "[MAXCOUNT] [MAXSIZE]",
	"xreadgroup":     "[MAXCOUNT] [MAXSIZE] [CLAIM]",
	"zinter":         "COUNT",
	"zinterstore":    "COUNT",
	"zrank":          "[WITHSCORE]",
	"zrevrank":       "[WITHSCORE]",
	"zscan":          "[NOSCORES]",
	"zunion":         "COUNT",
	"zunionstore":    "COUNT",
}

// TestCommandDocs checks that every command has a summary and a complexity in COMMAND DOCS, and the same version, group and arguments as
// in redis-server.
func TestCommandDocs(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t).dial(), start(t).dial()
	for _, v := range parse(t, ours.Do("COMMAND", "LIST")).([]any) {
		name := v.(string)
		a, b := docs(t, ours, name), docs(t, theirs, name)
		if a["summary"] == nil || a["complexity"] == nil && a["subcommands"] == nil {
			t.Errorf("%s: summary or complexity is missing: %v", name, a)
		}
		if b == nil {
			continue
		}
		for _, field := range []string{"since", "group", "arguments"} {
			if text := fmt.Sprint(a[field]); text != fmt.Sprint(b[field]) && (field != "arguments" || newerSyntax[name] == "") {
				t.Errorf("%s, %s:\n ours   %v\n theirs %v", name, field, a[field], b[field])
			}
		}
	}
	whole := dictionary(parse(t, ours.Do("COMMAND", "DOCS")))
	if sub := dictionary(dictionary(dictionary(whole["client"])["subcommands"])["client|id"]); sub["since"] != "5.0.0" {
		t.Errorf("client|id: %v", sub)
	}
}

func docs(t *testing.T, c *servertest.Client, name string) map[string]any {
	t.Helper()
	return dictionary(dictionary(parse(t, c.Do("COMMAND", "DOCS", name)))[name])
}
