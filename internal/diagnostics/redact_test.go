package diagnostics

import "testing"

func TestInfoHidesKeysAndValues(t *testing.T) {
	for line, want := range map[string]string{
		"feed0:name=orders,db=1,db=0,streams=1":          "feed0:name=(hidden),db=0,streams=1",
		"errorstat_user_42:count=1":                      "errorstat_(hidden):count=1",
		"errorstat_ID42:count=1":                         "errorstat_(hidden):count=1",
		"errorstat_WRONGTYPE:count=1":                    "errorstat_WRONGTYPE:count=1",
		`larder_damage:the key "a\"b\\" of "c" is bad`:   `larder_damage:the key "(hidden)" of "(hidden)" is bad`,
		`standby_last_error:key "a long and truncated o`: `standby_last_error:key "(hidden)"`,
	} {
		const next = "\r\nnext:1\r\n"
		if got := string(redactInfo([]byte(line + next))); got != want+next {
			t.Errorf("got %q, want %q", got, want+next)
		}
	}
}

func TestStatusHidesQuotedKeys(t *testing.T) {
	const status = `{"damage": "the key \"a\\\"b\" is bad", "problems": ["none"], "term": 2}`
	const want = `{"damage": "the key \"(hidden)\" is bad", "problems": ["none"], "term": 2}`
	if got := string(redactJSON([]byte(status))); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
