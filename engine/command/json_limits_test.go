package command

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// Commands that would block the log for seconds return an error.
func TestSlowJSONIsRefused(t *testing.T) {
	long.Costly(t, "runs paths up to the limit of their work")
	o := newStandaloneOracle(t, 2)
	array := func(elements string, n int) string { return "[" + strings.Repeat(elements+",", n-1) + elements + "]" }
	for _, c := range []struct {
		document string
		command  []string
		want     string
	}{
		{array("1.5", 250_001), []string{"JSON.NUMPOWBY", "k", "$[*]", "0.3"}, "too many values"},
		{array("1.7e308", 20_000), []string{"JSON.DEL", "k", "$[?(@ % 1.3e-308 == 1)]"}, "too many values"},
		{array(`"a{900}","b{900}"`, 1000), []string{"JSON.DEL", "k", "$[?(@ =~ @)]"}, "too many values"},
		{"[]", []string{"JSON.DEL", "k", "$[?(" + strings.Repeat(`search(@,"a{900}")||`, 200) + "@)]"}, "too large"},
	} {
		o.Ours("JSON.SET", "k", "$", c.document)
		if got := o.Ours(c.command...); got[0] != '-' || !strings.Contains(got, c.want) {
			t.Errorf("%.60q returned %.100q, want an error with %q", c.command, got, c.want)
		}
	}
}
