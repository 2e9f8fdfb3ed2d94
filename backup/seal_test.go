package backup_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/snapshot"
)

// Files with one private test key each. The encrypted backup in testdata uses ourKey.
const (
	ourKey   = "testdata/keys/ours.txt"
	otherKey = "testdata/keys/other.txt"
)

func identity(t *testing.T, file string) *age.X25519Identity {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	found, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return found[0].(*age.X25519Identity)
}

func ourPublicKey(t *testing.T) string { return identity(t, ourKey).Recipient().String() }

// TestEncryptedBackupNeedsRecipientKey checks that each recipient's key decrypts the backup, also with the age library alone, and that
// no other key does. Listing needs no key.
func TestEncryptedBackupNeedsRecipientKey(t *testing.T) {
	ctx := context.Background()
	from, b, o := newSource(t), &buckettest.Memory{}, options()
	public := filepath.Join(t.TempDir(), "public")
	if err := os.WriteFile(public, []byte("# theirs\n"+identity(t, otherKey).Recipient().String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o.EncryptTo = []string{ourPublicKey(t), public}
	m, err := backup.Take(ctx, from, b, o)
	if err != nil {
		t.Fatal(err)
	}
	if content, err := age.Decrypt(bytes.NewReader(m.Lock), identity(t, ourKey)); err != nil {
		t.Error(err)
	} else if held, err := io.ReadAll(content); err != nil || len(held) > 0 {
		t.Errorf("the lock holds %d bytes, %v", len(held), err)
	}
	objects := b.Objects()
	for _, s := range m.Shards {
		var stream []byte
		for name, object := range objects {
			if strings.Contains(name, "shard-") && (len(object) > o.PartSize || !bytes.HasPrefix(object, []byte("age-encryption.org/v1\n"))) {
				t.Fatalf("%s has %d bytes, and begins with %.30q", name, len(object), object)
			}
		}
		for _, name := range partNames(objects, s.ID) {
			content, err := age.Decrypt(bytes.NewReader(objects[name]), identity(t, ourKey))
			if err != nil {
				t.Fatal(err)
			}
			part, err := io.ReadAll(content)
			if err != nil {
				t.Fatal(err)
			}
			stream = append(stream, part...)
		}
		if _, totals, err := snapshot.Verify(bytes.NewReader(stream)); err != nil || totals.Records != s.Records {
			t.Errorf("shard %d, decrypted by age: %d records, %v", s.ID, totals.Records, err)
		}
	}
	for file, want := range map[string]string{ourKey: "", otherKey: "", "": "--identity", unrelatedKeyFile(t): "a key that is not in"} {
		location, err := backup.Open(ctx, b)
		if err == nil {
			err = location.Unlock(file)
		}
		if err != nil {
			t.Fatal(err)
		}
		list, err := location.List(ctx, "")
		if err != nil || len(list) != 1 || !list[0].Whole() {
			t.Fatalf("with key %q: %d backups, %v", file, len(list), err)
		}
		h, err := location.History(ctx, "", "")
		if err != nil {
			t.Fatal(err)
		}
		_, planned := h.Plan(ctx, backup.Target{})
		for _, err := range []error{planned, list[0].Verify(ctx)} {
			if want == "" && err != nil || want != "" && (!errors.Is(err, backup.ErrLocked) || !strings.Contains(err.Error(), want)) {
				t.Errorf("with key %q: %v", file, err)
			}
		}
	}
}

// partNames returns the names of a shard's parts, in order.
func partNames(objects map[string][]byte, shard uint32) (names []string) {
	for name := range objects {
		if strings.Contains(name, "/shard-"+string(rune('0'+shard))+"/") && strings.HasSuffix(name, ".part") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// unrelatedKeyFile returns a file with a new key, for which nothing is encrypted.
func unrelatedKeyFile(t *testing.T) string {
	t.Helper()
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "stranger.txt")
	if err := os.WriteFile(file, []byte(key.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestEncryptedLogRoundTrips checks that reading the log needs the key, and that damage to any byte is reported.
func TestEncryptedLogRoundTrips(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	location, err := backup.Create(ctx, b, []string{ourPublicKey(t)})
	if err != nil {
		t.Fatal(err)
	}
	large := bytes.Repeat([]byte("0123456789abcdef"), backup.LogChunkSize/16)
	want := []backup.Entry{{Index: 1, Term: 1, Data: []byte("a secret")}, {Index: 2, Term: 1, Data: large}}
	stored, err := location.PutLog(ctx, backup.LogChunk{Cluster: strings.Repeat("c", 40), Shard: 1}, want)
	if err != nil || len(stored) != 2 {
		t.Fatal(len(stored), err)
	}
	if _, err := location.ReadLog(ctx, &stored[0]); !errors.Is(err, backup.ErrLocked) {
		t.Errorf("without a key: %v", err)
	}
	if err := location.Unlock(ourKey); err != nil {
		t.Fatal(err)
	}
	for i, s := range stored {
		got, err := location.ReadLog(ctx, &s)
		if err != nil || len(got) != 1 || !bytes.Equal(got[0].Data, want[i].Data) {
			t.Errorf("entry %d: %v", i, err)
		}
	}
	name := stored[0].Name()
	intact := b.Objects()[name]
	for n := range intact {
		objects := b.Objects()
		objects[name] = bytes.Clone(intact)
		objects[name][n] ^= 1
		damaged, err := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
		if err == nil {
			err = damaged.Unlock(ourKey)
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, err := damaged.ReadLog(ctx, &stored[0]); err == nil || !strings.Contains(err.Error(), name) {
			t.Fatalf("byte %d is damaged: %v", n, err)
		}
	}
}

// TestInvalidKeysAreRejected checks that nothing is stored with an invalid key, and that errors never contain a private key.
func TestInvalidKeysAreRejected(t *testing.T) {
	ctx := context.Background()
	empty := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	secret := identity(t, ourKey).String()
	for _, keys := range [][]string{{""}, {"age1abc"}, {"not/there"}, {secret}, {ourKey}, {empty}, slices.Repeat([]string{ourPublicKey(t)}, 21)} {
		b := &buckettest.Memory{}
		if _, err := backup.Create(ctx, b, keys); err == nil || strings.Contains(err.Error(), secret) || b.Count() > 0 {
			t.Errorf("%q: %v, %d operations", keys, err, b.Count())
		}
	}
	location, err := backup.Create(ctx, &buckettest.Memory{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"not/there", empty, "seal_test.go"} {
		if err := location.Unlock(file); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: %v", file, err)
		}
	}
	t.Setenv(backup.IdentityVariable, "not/there")
	if err := location.Unlock(""); err == nil {
		t.Error("a missing key file named by the environment was not reported")
	}
}
