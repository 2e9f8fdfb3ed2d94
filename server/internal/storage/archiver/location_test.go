package archiver

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
)

func TestInvalidBackupLocationShowsNoSecret(t *testing.T) {
	const secret = "xyzzy"
	for _, location := range []string{"s3://bucket?token=" + secret, "s3:/bucket?token=" + secret} {
		w := newBackupWorld(t)
		w.conf.To = location
		b := w.leader()
		b.openLocation = func(context.Context) (*backup.Location, backup.Bucket, error) {
			_, err := OpenBucket(location)
			return nil, nil, err
		}
		w.after(0, b, 0)
		w.after(100*time.Hour, b, 0) // the backup is now late
		for _, text := range []string{w.log.String(), fmt.Sprintf("%+v", b.status())} {
			if strings.Contains(text, secret) || !strings.Contains(text, "bucket?(hidden)") {
				t.Errorf("got %s\nwant the location without its query string", text)
			}
		}
	}
}
