package admin

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
)

// Access authorizes requests to the admin API:
//
//  1. A request with a user name and password, or from the console, has that user's permissions.
//  2. A request with the admin-token, or with the token in File, has all permissions.
//  3. Any other request is refused if an admin-token is set. Otherwise it has the permissions of the default user,
//     like a client connection, provided that it is addressed to a loopback host and does not come from a browser.
type Access struct {
	// Token is the admin-token, or "" if none is set.
	Token string
	// File grants access to root and to the server's OS user. It may be nil.
	File *TokenFile
	// Users authorizes requests that carry a user's credentials. changes is true if the request modifies something or
	// exposes all data. known is false if the request names no user. Users may be nil.
	Users func(r *http.Request, changes bool) (known bool, refusal *Refusal)
	// Default authorizes requests without credentials. If it is nil, all are allowed.
	Default func(r *http.Request, changes bool) *Refusal
}

// Refusal is the HTTP status and the message with which a request is denied.
type Refusal struct {
	Status int
	Why    string
}

// tokenFileHeader is the response header that tells a refused caller on the same machine the path of the TokenFile.
const tokenFileHeader = "Larder-Token-File"

// guard returns a handler that rejects unauthorized requests and passes the others to next. isSensitive reports whether reading
// a path needs the same permissions as a change.
func guard(a *Access, isSensitive func(path string) bool, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refusal := a.authorize(r, r.Method != http.MethodGet && r.Method != http.MethodHead || isSensitive(r.URL.Path))
		if refusal == nil {
			next.ServeHTTP(w, r)
			return
		}
		if a.File != nil && isFromSameMachine(r) && !IsProxied(r) {
			w.Header().Set(tokenFileHeader, a.File.path)
		}
		refusal.write(w)
	})
}

// authorize returns nil if the request is allowed, and otherwise the refusal.
func (a *Access) authorize(r *http.Request, changes bool) *Refusal {
	if a.Users != nil {
		if known, refusal := a.Users(r, changes); known || refusal != nil {
			return refusal
		}
	}
	if shown, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		if a.Token != "" && SameSecret(shown, a.Token) || a.File != nil && SameSecret(shown, a.File.token) {
			return nil
		}
	}
	switch {
	case a.Token != "":
		return &Refusal{http.StatusUnauthorized, "the admin-token is required: set LARDER_ADMIN_TOKEN for larder commands, or send the header Authorization: Bearer TOKEN"}
	case r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "":
		return &Refusal{http.StatusForbidden, "requests from browsers are refused unless admin-token is set"}
	case !IsLoopbackHost(r.Host): // guards against DNS rebinding
		return &Refusal{http.StatusForbidden, "the admin API must be called at a loopback address unless admin-token is set"}
	case a.Default != nil:
		r.Header.Del("Authorization") // so that the audit log names the default user, not the invalid token
		return a.Default(r, changes)
	}
	return nil
}

// SameSecret compares two secrets in constant time.
func SameSecret(a, b string) bool {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}

// write sends the refusal in the API's error format.
func (f *Refusal) write(w http.ResponseWriter) {
	text, _ := json.Marshal(huma.ErrorModel{Title: http.StatusText(f.Status), Status: f.Status, Detail: f.Why}) // cannot fail
	if f.Status == http.StatusUnauthorized {
		w.Header().Add("WWW-Authenticate", "Bearer")
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(f.Status)
	_, _ = w.Write(text) // the client may have disconnected
}

// IsLoopbackHost reports whether host, with or without a port, is a loopback address or "localhost". An attacker's DNS
// cannot redirect these.
func IsLoopbackHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	ip := net.ParseIP(strings.Trim(host, "[]"))
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// proxyHeaders are the headers that reverse proxies add to a request.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP"}

// IsProxied reports whether a proxy has marked the request as forwarded. Its address then says nothing about the caller.
func IsProxied(r *http.Request) bool {
	return slices.ContainsFunc(proxyHeaders, func(name string) bool { return len(r.Header.Values(name)) > 0 })
}

// isFromSameMachine reports whether the request comes from a loopback address or from the address that it was sent to.
func isFromSameMachine(r *http.Request) bool {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	ip := net.ParseIP(host)
	if ip == nil || ip.IsLoopback() {
		return ip != nil
	}
	local, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return ok && local.IP.Equal(ip)
}
