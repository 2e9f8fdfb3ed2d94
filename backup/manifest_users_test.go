package backup_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"reflect"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/buckettest"
)

func TestEncryptedBackupHidesItsUsers(t *testing.T) {
	line := []byte("ada on #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b ~* +@all")
	users := &metadata.Users{Version: 3, List: []metadata.User{{Line: line, Born: 2}}, FromFiles: true}
	for _, c := range []struct {
		name              string
		encrypted, sealed bool
	}{
		{"encrypted", true, true},
		{"not encrypted", false, false},
	} {
		ctx, from, bucket, o := t.Context(), newSource(t), &buckettest.Memory{}, options()
		from.md.Users = users
		if c.encrypted {
			o.EncryptTo = []string{ourPublicKey(t)}
		}
		m, err := backup.Take(ctx, from, bucket, o)
		if err != nil {
			t.Fatal(err)
		}
		readable := false
		for _, object := range bucket.Objects() {
			readable = readable || bytes.Contains(object, []byte(base64.StdEncoding.EncodeToString(line)))
		}
		if readable == c.sealed || (m.Format > 2) != c.sealed { // earlier releases refuse formats above 2
			t.Errorf("%s: the users are readable: %v; the format is %d", c.name, readable, m.Format)
		}
		plan := func(identity string) (*backup.Plan, error) {
			location, err := backup.Open(ctx, bucket)
			if err == nil {
				err = location.Unlock(identity)
			}
			if err != nil {
				t.Fatal(err)
			}
			h, err := location.History(ctx, "", "")
			if err != nil {
				t.Fatal(err)
			}
			return h.Plan(ctx, backup.Target{})
		}
		if _, err := plan(otherKey); errors.Is(err, backup.ErrLocked) != c.encrypted {
			t.Errorf("%s: another key gives the error %v", c.name, err)
		}
		p, err := plan(ourKey)
		if err != nil {
			t.Fatal(err)
		}
		if d, err := p.Metadata(); err != nil || !reflect.DeepEqual(d.Users, users) {
			t.Errorf("%s: got the users %+v, %v, want %+v", c.name, d.Users, err, users)
		}
		if sealed := p.Backup.Manifest.SealedUsers; c.sealed {
			sealed[len(sealed)-1] ^= 1
			if _, err := p.Metadata(); !errors.Is(err, backup.ErrDamaged) {
				t.Errorf("%s: damaged users give the error %v", c.name, err)
			}
		}
	}
}
