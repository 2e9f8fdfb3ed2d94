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
