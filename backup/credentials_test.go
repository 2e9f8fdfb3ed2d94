package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/backup"
)

// startKeyCheckingStore starts a fake S3 server that accepts only the access key in key, and returns its location.
func startKeyCheckingStore(t *testing.T) (key *atomic.Value, location string) {
	key = new(atomic.Value)
	key.Store("first")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.Header.Get("Authorization"), "Credential="+key.Load().(string)+"/") {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, "<Error><Code>ExpiredToken</Code></Error>")
			return
		}
		w.Header().Set("ETag", `"0"`)
	}))
	t.Cleanup(server.Close)
	return key, "s3://bucket?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(server.URL)
}

// clearCredentials hides all sources of credentials that the machine may have, so that a test reaches only its own servers.
func clearCredentials(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", t.TempDir())
}

func put(b backup.Bucket) error { return b.Put(context.Background(), "name", []byte("data"), false) }

// TestS3ReloadsCredentialsFile checks that a replaced credentials file takes effect, and that the last credentials are used while the
// file is missing.
func TestS3ReloadsCredentialsFile(t *testing.T) {
	clearCredentials(t)
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	key, location := startKeyCheckingStore(t)
	if _, err := backup.At(location, nil); !errors.Is(err, backup.ErrCredentials) {
		t.Errorf("without a file: %v", err)
	}
	write := func(id string) {
		t.Helper()
		text := fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = secret\n", id)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("first")
	b := openBucket(t, location)
	if err := put(b); err != nil {
		t.Fatal(err)
	}
	key.Store("second")
	if err := put(b); !errors.Is(err, backup.ErrUnavailable) {
		t.Errorf("with expired credentials: %v", err)
	}
	write("second")
	if err := put(b); err != nil {
		t.Errorf("with the new file: %v", err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if err := put(b); err != nil {
		t.Errorf("without the file: %v", err)
	}
}

// TestS3RefreshesWebIdentityCredentials checks that a web identity token file is exchanged for credentials, and is read again when
// they expire.
func TestS3RefreshesWebIdentityCredentials(t *testing.T) {
	key, location := startKeyCheckingStore(t)
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("Action") != "AssumeRoleWithWebIdentity" || r.FormValue("RoleArn") != "role" {
			http.Error(w, "unexpected request", http.StatusBadRequest)
			return
		}
		_, _ = fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId>`+
			`<SecretAccessKey>secret</SecretAccessKey><SessionToken>s</SessionToken><Expiration>2001-01-01T00:00:00Z</Expiration></Credentials>`+
			`</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, r.FormValue("WebIdentityToken"))
	}))
	defer sts.Close()
	clearCredentials(t)
	token := filepath.Join(t.TempDir(), "token")
	for name, value := range map[string]string{
		"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "role", "AWS_ENDPOINT_URL_STS": sts.URL,
	} {
		t.Setenv(name, value)
	}
	b := openBucket(t, location)
	for _, name := range []string{"first", "second"} {
		key.Store(name)
		if err := os.WriteFile(token, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := put(b); err != nil {
			t.Errorf("with the %s token: %v", name, err)
		}
	}
}

func TestUnusableAWSConfigDoesNotHideTheCredentialsFile(t *testing.T) {
	clearCredentials(t)
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = first\naws_secret_access_key = secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONFIG_FILE", t.TempDir()) // not even root can read a directory as a file
	_, location := startKeyCheckingStore(t)
	if err := put(openBucket(t, location)); err != nil {
		t.Error(err)
	}
}
