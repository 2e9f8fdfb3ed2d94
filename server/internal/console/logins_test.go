package console

import (
	"fmt"
	"net/http/httptest"
	"testing"
	"time"
)

func TestPollingDoesNotKeepALoginAlive(t *testing.T) {
	begun := time.Unix(1e9, 0)
	who := &login{}
	who.mu.used = begun
	const lastInput = 10 * time.Minute
	for elapsed := time.Minute; elapsed <= time.Hour; elapsed += time.Minute {
		r := httptest.NewRequest("GET", "/console/api/me", nil)
		r.Header.Set(idleHeader, fmt.Sprint(max(elapsed-lastInput, 0).Milliseconds()))
		if got, want := who.renew(r, begun.Add(elapsed)), elapsed <= lastInput+loginIdleTimeout; got != want {
			t.Fatalf("after %v, the login is valid: %v, want %v", elapsed, got, want)
		}
	}
	if who.renew(httptest.NewRequest("GET", "/console/api/me", nil), begun.Add(time.Hour)) {
		t.Error("input has revived an expired login")
	}
}
