package integration

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"filippo.io/age/armor"

	"github.com/larder-db/larder/internal/test/long"
)

// newAgeKey returns a new key, and a file with its private part.
func newAgeKey(t *testing.T) (*age.X25519Identity, string) {
	t.Helper()
	//lint:ignore SA1019 the age of Debian 12 knows only these keys
	key, err := age.GenerateX25519Identity()
	file := filepath.Join(t.TempDir(), "key.txt")
	if err == nil {
		err = os.WriteFile(file, []byte(key.String()+"\r\n"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key, file
}

func TestArchiveAndStandbyUseRotatedKeyFiles(t *testing.T) {
	long.Test(t, "waits for a backup and for the archived log")
	t.Parallel()
	first, private := newAgeKey(t)
	second, _ := newAgeKey(t)
	location, public := t.TempDir(), filepath.Join(t.TempDir(), "public.txt")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(public, first.Recipient().String())
	source := startLarder(t, "--backup-to", location, "--backup-log-interval", "1", "--backup-encrypt-to", public)
	c := newClient(t, source)
	eventually(t, "the first backup is complete", func() bool {
		return !strings.Contains(c.Info(t.Context(), "persistence").Val(), "backup_last_ok_age:-1")
	})
	standby := newLarder(t, t.TempDir(), "--follow-from", location)
	standby.Env = append(standby.Env, "LARDER_BACKUP_IDENTITY="+private)
	standby.Start()
	copied := newClient(t, standby)
	replicate := func(key string) {
		c.Set(t.Context(), key, 1, 0)
		eventually(t, "the standby has "+key, func() bool { return copied.Exists(t.Context(), key).Val() == 1 })
	}
	replicate("before")

	write(private, first.String()+"\n"+second.String())
	write(public, second.Recipient().String())
	eventually(t, "the log is encrypted for the second key", func() (found bool) {
		c.Incr(t.Context(), "counter")
		_ = filepath.WalkDir(location, func(path string, _ os.DirEntry, _ error) error { // objects come and go
			object, _ := os.ReadFile(path)
			_, err := age.Decrypt(bytes.NewReader(object), second)
			found = found || err == nil && filepath.Ext(path) == ".log"
			return nil
		})
		return found
	})
	replicate("after")
}

func TestEncryptedExportRequiresIntactFileAndKey(t *testing.T) {
	t.Parallel()
	key, keyFile := newAgeKey(t)
	_, otherFile := newAgeKey(t)
	larder, dir := startLarder(t), t.TempDir()
	conn := connect(t, larder)
	large := strings.Repeat("secret", 50_000) // several blocks of age
	conn.want(t, "+OK\r\n", "MSET", "small", "secret", "large", large)
	file := filepath.Join(dir, "out.rdb.age")
	mustRunLarder(t, "export", file, "--from", larder.Addr(), "--encrypt-to", key.Recipient().String())
	if out, err := runTool(larderProgram, "export", file, "--from", larder.Addr(), "--encrypt-to", key.String()); err == nil || strings.Contains(out, key.String()) {
		t.Errorf("a private key as the recipient: got %v and %q, want an error that hides the key", err, out)
	}
	sealed, err := os.ReadFile(file)
	if err != nil || bytes.Contains(sealed, []byte("secret")) {
		t.Fatalf("the file is unreadable or has plaintext: %v", err)
	}
	var armored bytes.Buffer
	w := armor.NewWriter(&armored)
	if _, err := io.Copy(w, bytes.NewReader(sealed)); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(sealed)
	flipped[len(flipped)-1] ^= 1
	for _, c := range []struct {
		name           string
		content        []byte
		identity, want string // want is in the error; "" means success
	}{
		{"intact", sealed, keyFile, ""},
		{"armored", armored.Bytes(), keyFile, ""},
		{"no key", sealed, "", "--identity"},
		{"another key", sealed, otherFile, "a key that is not in"},
		{"truncated", sealed[:len(sealed)-20], keyFile, "nothing has been changed"},
		{"damaged", flipped, keyFile, "nothing has been changed"},
	} {
		conn.want(t, "+OK\r\n", "FLUSHALL")
		if err := os.WriteFile(file, c.content, 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := runTool(larderProgram, "import", file, "--to", larder.Addr(), "--identity="+c.identity)
		if (err == nil) != (c.want == "") || !strings.Contains(out, c.want) {
			t.Errorf("%s: got %v and %q, want the error %q", c.name, err, out, c.want)
		}
		if c.want == "" {
			conn.want(t, "*2\r\n"+bulk("secret")+bulk(large), "MGET", "small", "large")
		} else {
			conn.want(t, ":0\r\n", "DBSIZE")
		}
	}
}
