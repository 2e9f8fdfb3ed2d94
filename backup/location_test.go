package backup_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/backup"
)

// TestLocationsShowNoSecrets checks the error for a rejected location, and the description of an accepted one. At
// sends no request.
func TestLocationsShowNoSecrets(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "key")
	const secret = "xyzzy"
	for _, form := range []string{
		"s3://bucket?token=$", "s3://bucket?$", "s3://bucket?$==", "s3://?token=$", "s3://bucket/../a?token=$", "s3://me:$@bucket", "s3://me:1/$@bucket",
		"s3://bucket?endpoint=http://me:$@127.0.0.1:1", "s3://bucket?endpoint=127.0.0.1:1?sig=$", "s3://bucket?endpoint=http://127.0.0.1:1?sig=$",
		"s3://bucket?endpoint=http://127.0.0.1:1&region=a;token=$", "gs://bucket?token=$", "s3:/bucket?token=$", "s3:/bucket?token=$&endpoint=http://127.0.0.1:1",
	} {
		var shown string
		if bucket, err := backup.At(strings.Replace(form, "$", secret, 1), rand.Uint64); err != nil {
			shown = err.Error()
		} else {
			shown = bucket.Describe()
		}
		if strings.Contains(shown, secret) {
			t.Errorf("%s: got %q, want a text without the secret", form, shown)
		}
	}
}

// TestIgnoredEndpointSettingsAreNamed only parses locations.
func TestIgnoredEndpointSettingsAreNamed(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	for _, c := range []struct{ location, variable, want string }{
		{"/backups", "http://127.0.0.1:2", ""},
		{"s3://bucket", "", ""},
		{"s3://bucket", "http://127.0.0.1:2", "AWS_ENDPOINT_URL is ignored, and https://s3.amazonaws.com is used"},
		{"s3://bucket?endpoint=http://127.0.0.1:1/", "http://127.0.0.1:2", ""},
		{"s3://bucket?endpoint=http://me:secret@127.0.0.1:1/storage", "", "the path of the endpoint is ignored, and http://127.0.0.1:1 is used"},
	} {
		t.Setenv("AWS_ENDPOINT_URL", c.variable)
		if got, _, _ := strings.Cut(backup.EndpointWarning(c.location), ": "); got != c.want {
			t.Errorf("%s with %q: got %q, want %q", c.location, c.variable, got, c.want)
		}
	}
}
