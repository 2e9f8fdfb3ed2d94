package config

import (
	"strings"
	"testing"
)

func TestLoginDirectivesAreCheckedTogether(t *testing.T) {
	const (
		claims = "jwt-issuer a\njwt-audience b\n"
		files  = "tls-cert-file a\ntls-key-file b\n"
	)
	for text, want := range map[string]string{
		claims + "jwt-keys keys.json":                    "",
		claims + "jwt-keys https://issuer.invalid/k?a=b": "",
		claims:                             "must be set together",
		"jwt-issuer a\njwt-keys keys.json": "must be set together",
		claims + "jwt-keys http://issuer.invalid":          "must be a file or an https:// URL",
		claims + "jwt-keys https://a:xyzzy@issuer.invalid": "must not contain credentials",
		`jwt-user-claim ""`:                                "must not be empty",

		files + "tls-admin-port 7380\nadmin-token t":                  "",
		files + "tls-admin-port 7380":                                 "requires admin-token",
		"tls-admin-port 7380\nadmin-token t":                          "requires tls-cert-file",
		files + "tls-admin-port 6379\nadmin-token t":                  "must differ from all other ports",
		files + "tls-admin-port 7380\nadmin-port 7380\nadmin-token t": "must differ from admin-port",
		"follow-from larders://source.invalid:7380?token=xyzzy":       "takes no parameters",
	} {
		_, _, err := loadText(text)
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "xyzzy")) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
