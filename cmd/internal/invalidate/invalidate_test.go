package invalidate

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestParseRule(t *testing.T) {
	for text, want := range map[string]string{
		"users=user:{id}":             `users ["user:" ""] ["id"]`,
		"users=all":                   `users ["all"] []`,
		`"a=b".c = x={{{a}}}{b c}.`:   `"a=b".c [" x={" "}" "."] ["a" "b c"]`,
		"users":                       "expected TABLE=TEMPLATE",
		"=user:{id}":                  "expected TABLE=TEMPLATE",
		"users={id}":                  "literal prefix",
		"users=user:{id":              "followed by a column name",
		"users=user:{}":               "followed by a column name",
		"users=user:}":                "no matching {",
		"users=l{id}":                 "overlaps with",
		"users=larder:invalidate:{a}": "overlaps with",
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

func TestMinimalPrefixes(t *testing.T) {
	got, want := minimalPrefixes([]string{"user:name:", "b", "user:", "users", "b"}), []string{"b", "user:", "users"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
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
	current := origin{System: "1", Timeline: 2, Rules: "r", Tables: "t"}
	with := func(change func(o *origin)) string {
		o := current
		change(&o)
		return o.encode(100)
	}
	for stored, want := range map[string]string{
		current.encode(100):                      "",
		current.encode(200):                      "",
		current.encode(99):                       causeMissedChanges,
		current.encode(201):                      causeNewServer,
		"":                                       causeNoPosition,
		"{}":                                     causeNoPosition,
		with(func(o *origin) { o.System = "2" }): causeNewServer,
		with(func(o *origin) { o.Timeline = 1 }): causeNewServer,
		with(func(o *origin) { o.Replica = true }): causeNewServer,
		with(func(o *origin) { o.Rules = "x" }):    causeNewRules,
		with(func(o *origin) { o.Tables = "x" }):   causeNewTables,
	} {
		if got := purgeCause(stored, current, 100, 200); got != want {
			t.Errorf("%s: got %q, want %q", stored, got, want)
		}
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
	} {
		if _, err := parseSource(source); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want an error without the password", source, err)
		}
	}
}

func TestLagIsAgeOfLastReachedPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStatus("larder")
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
