package invalidate

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPurgeCoversColonsUnlessTheRuleExcludesThem(t *testing.T) {
	for template, want := range map[string]string{
		"page:{name}": "page:{text}", "user:{name:word}": "user:{word}", "page:{name:text}": "page:{text}", "page/{name}": "page/{text}",
	} {
		r, err := ParseRule("t=" + template)
		if err != nil {
			t.Fatal(err)
		}
		tables := ruleTables{rule: &r, tables: []*table{{columns: []column{{Name: "name", Output: "textout"}}}}}
		tables.learnPlaceholders()
		if got := r.shape(); got != want {
			t.Errorf("%s has the shape %s, want %s", template, got, want)
		}
		if got, want := r.mayPurgeLongerKeys(), template == "page:{name}"; got != want {
			t.Errorf("%s: the warning is %t, want %t", template, got, want)
		}
	}
}

func TestParseRule(t *testing.T) {
	for text, want := range map[string]string{
		"users=user:{id}":               `users ["user:" ""] ["id"]`,
		"users=all":                     `users ["all"] []`,
		`"a=b".c = x={{{a}}}{b c}.`:     `"a=b".c ["x={" "}" "."] ["a" "b c"]`,
		"\ufeffusers\t= user:{id} \r\n": `users ["user:" ""] ["id"]`,
		"users=a,b{=}c":                 `users ["a,b=c"] []`,
		"users= \n":                     "expected TABLE=TEMPLATE",
		"users":                         "expected TABLE=TEMPLATE",
		"=user:{id}":                    "expected TABLE=TEMPLATE",
		"users={id}":                    "literal prefix",
		"users=user:{id":                "followed by a column name",
		"users=user:{}":                 "followed by a column name",
		"users=user:}":                  "no matching {",
		"users=l{id}":                   "overlaps with",
		"users=larder:invalidate:{a}":   "overlaps with",
	} {
		r, err := ParseRule(text)
		got := fmt.Sprintf("%s %q %q", r.table, r.literals, r.columns)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func mustParse(t *testing.T, text string) *Rule {
	t.Helper()
	r, err := ParseRule(text)
	if err != nil {
		t.Fatal(err)
	}
	return &r
}

func TestLikelyMistakesAreReported(t *testing.T) {
	for want, templates := range map[bool][]string{
		false: {"user:{id}", "order:{{{user}}}:{id}", "user:id={id},shop={shop}", "item:{a},{b}", "users::{id}", "a{=}{b}"},
		true: {
			"user:{id},orders=order:{id}", "user:{id}\norders = o{id}", "user:{id},profile:{id}", "user:{id},", "user: {id}", "user:\u200b{id}", `"user:{id}"`,
			"=user:{id}", ">user:{id}", "user:${id}", "user:{{id}}", "user:$id", "user:%s", "user:<id>", "user::id", "user:*", "user:{id}:*", "user:",
			"user:id", "all-users", "a{=}b",
		},
	} {
		for _, template := range templates {
			if got := mustParse(t, "users="+template).doubt(); got != "" != want {
				t.Errorf("%q: got the doubt %q, want one: %v", template, got, want)
			}
		}
	}
}

func TestPurgeQueue(t *testing.T) {
	users, names, orders := mustParse(t, "a=user:{id}"), mustParse(t, "a=user:name:{id}"), mustParse(t, "b=order:{id}")
	q, now := newPurgeQueue(), time.Now()
	// expect advances the time, checks which purges start, and ends them after the given duration.
	expect := func(after, duration time.Duration, refusal string, want ...string) {
		t.Helper()
		now = now.Add(after)
		q.start(now)
		now = now.Add(duration)
		var got []string
		for run := q.next(); run != nil; run = q.next() {
			got = append(got, run.prefix)
			q.finish(run, now, refusal)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got purges of %q, want %q", got, want)
		}
	}
	for _, rule := range []*Rule{names, users, orders, users} {
		q.add(purgeRequest{rule: rule, cause: causeUnknownKey})
	}
	expect(0, time.Minute, "", "order:", "user:")

	q.add(purgeRequest{rule: users, cause: causeUnknownKey})
	q.add(purgeRequest{rule: orders, cause: causeTruncate})
	expect(pauseFactor*time.Minute-1, 0, "", "order:")
	expect(1, 0, "", "user:")

	q.add(purgeRequest{rule: orders, cause: causeNewTables, waits: true, barrier: 10, notBefore: now.Add(time.Second)})
	expect(0, 0, "")
	expect(time.Second, 0, "", "order:")
	q.release(9)
	expect(time.Hour, 0, "")
	q.release(10)
	expect(0, 0, "", "order:")

	q.add(purgeRequest{rule: users, cause: causeTruncate})
	q.add(purgeRequest{rule: names, cause: causeTruncate})
	expect(0, 0, "refused", "user:")
	expect(0, 0, "", "user:name:")
	expect(minPurgePause, 0, "", "user:")
	if len(q.unfinished()) > 0 || len(q.refusals) > 0 {
		t.Errorf("got the requests %v and the refusals %v, want none", q.unfinished(), q.refusals)
	}
}

func TestClientOptions(t *testing.T) {
	for source, want := range map[string]string{
		"postgres://h/d?keepalives=1&keepalives_idle=30&gssencmode=disable&tcp_user_timeout=1": "h h d map[application_name:larder_invalidate]",
		"postgres://h/d?user=a@b&fallback_application_name=x&search_path=s\n":                  "h h d map[application_name:x search_path:s]",
		"host=h hostaddr=10.0.0.1 dbname=d sslcompression=0":                                   "10.0.0.1 h d map[application_name:larder_invalidate]",
		"postgres:///d?hostaddr=::1&sslmode=verify-full":                                       "::1 ::1 d",
		"host=a,b hostaddr=10.0.0.1":                                                           "hostaddr must",
		"hostaddr=name":                                                                        "hostaddr must",
		"host=h gssencmode=require":                                                            "gssencmode is not supported",
		"host=h sslcrl=revoked.pem":                                                            "sslcrl is not supported",
		"host=h ssl_min_protocol_version=SSLv3":                                                "ssl_min_protocol_version must",
	} {
		config, err := parseSource(source)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintln(config.Host, config.TLSConfig.ServerName, config.Database, config.RuntimeParams)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
	config, err := parseSource("host=a,b hostaddr=10.0.0.1,10.0.0.2 ssl_min_protocol_version=TLSv1.3")
	if err != nil || config.Fallbacks[0].Host != "10.0.0.1" || config.Fallbacks[1].Host != "10.0.0.2" || config.Fallbacks[1].TLSConfig.MinVersion != tls.VersionTLS13 {
		t.Errorf("two hosts: got %+v, %v", config, err)
	}
}

func TestPasswordFileIsReadForEachConnection(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pgpass")
	t.Setenv("PGPASSWORD", "")
	f, err := New(Options{Source: "host=h passfile=" + path, Slot: "s", Publication: "p", Rules: []Rule{*mustParse(t, "a=b")}, To: []string{"h:1"}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range [][2]string{{"*:*:*:*:first", "first"}, {"", "first"}, {"*:*:*:*:second\r\n", "second"}} {
		if err := os.WriteFile(path, []byte(step[0]), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := f.connConfig().Password; got != step[1] {
			t.Errorf("with the file %q: got the password %q, want %q", step[0], got, step[1])
		}
	}
}

func TestVisibilityAcrossWraparound(t *testing.T) {
	s := snapshot{xmax: 10, running: []uint32{math.MaxUint32 - 1, 5}}
	for xid, want := range map[uint32]bool{math.MaxUint32 - 2: true, math.MaxUint32 - 1: false, 4: true, 5: false, 9: true, 10: false, 11: false} {
		if got := s.sees(xid); got != want {
			t.Errorf("transaction %d: got %v, want %v", xid, got, want)
		}
	}
}

func TestPurgeCause(t *testing.T) {
	rule, current := mustParse(t, "users=user:{id}"), origin{System: "1", Timeline: 2, Rules: "r"}
	with := func(change func(p *position)) string {
		p := position{origin: current, LSN: "0/100", Tables: "same", ByRule: map[string]digest{rule.id(): {}}}
		change(&p)
		return p.encode()
	}
	for text, want := range map[string]string{
		"":                         causeNoPosition,
		"{}":                       causeNoPosition,
		with(func(p *position) {}): "",
		with(func(p *position) { p.LSN = "0/200" }):                           "",
		with(func(p *position) { p.LSN = "0/FF" }):                            causeMissedChanges,
		with(func(p *position) { p.LSN = "0/201" }):                           causeNewServer,
		with(func(p *position) { p.System = "2" }):                            causeNewServer,
		with(func(p *position) { p.Timeline = 1 }):                            causeNewServer,
		with(func(p *position) { p.Replica = true }):                          causeNewServer,
		with(func(p *position) { p.Rules = "other" }):                         "",
		with(func(p *position) { p.ByRule = map[string]digest{"other": {}} }): causeNewRules,
		with(func(p *position) { p.ByRule = nil }):                            "",
		with(func(p *position) { p.ByRule, p.Rules = nil, "other" }):          causeNewRules,
		with(func(p *position) { p.Tables = "other" }):                        causeNewTables,
	} {
		stored := parsePosition(text)
		if got := stored.purgeCause(current, rule, stored.Tables == "same", 0x100, 0x200); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
	if old := (position{origin: current}); old.hasRule(mustParse(t, "users = user:{id}"), current.Rules) {
		t.Error("a position of 0.6.0 vouches for a rule that deleted other keys in that release")
	}
}

func TestMatchesStandbyList(t *testing.T) {
	for list, want := range map[string]bool{
		"": false, "a, b": false, "follower2": false, `"a,follower"`: false, `ANY 1 ("*x")`: false,
		"*": true, "a,*": true, `"*"`: true, "FIRST 2(a,Follower)": true, `2 ("follower", b)`: true,
	} {
		if got := matchesStandbyList(list, "follower"); got != want {
			t.Errorf("%s: got %v, want %v", list, got, want)
		}
	}
}

func TestMalformedSourceDoesNotShowPassword(t *testing.T) {
	for _, source := range []string{
		"postgres://u:secret/x@h/d", "postgres://u:1/secret@h/d", "postgres://u:1#secret@h/d", "postgres://u:secret%zz@h/d", "postgres://u:1?secret@h/d",
		"host=h password=a secret", "password='secret", "postgres://u:secret@h/d?sslmode=wrong", "postgres://h/d?password=secret&sslmode=wrong",
		"pg://u:secret@h/d?sslmode=require",
	} {
		if _, err := parseSource(source); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error without the password", source, err)
		}
	}
}

func TestLagIsAgeOfLastReachedPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStatus("larder", nil)
		expect := func(wantLag time.Duration, wantStatus int) {
			t.Helper()
			w := httptest.NewRecorder()
			s.handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
			if _, lag, _ := s.read(); lag != wantLag || w.Code != wantStatus {
				t.Errorf("got a lag of %v and status %d, want %v and %d", lag, w.Code, wantLag, wantStatus)
			}
		}
		expect(0, http.StatusServiceUnavailable)
		s.set(stateFollowing, "")
		time.Sleep(time.Second)
		s.observe(time.Now(), 100, 100)
		expect(0, http.StatusOK)
		time.Sleep(time.Minute)
		s.observe(time.Now(), 200, 150)
		time.Sleep(time.Second)
		expect(time.Minute+time.Second, http.StatusServiceUnavailable)
		s.reached(200)
		expect(time.Second, http.StatusOK)
		s.set(stateStandby, "")
		time.Sleep(time.Hour)
		expect(0, http.StatusOK)
	})
}
