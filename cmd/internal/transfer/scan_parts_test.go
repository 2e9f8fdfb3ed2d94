package transfer

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
)

// mockOrigin returns an unthrottled origin whose source responds with answer.
func mockOrigin(t *testing.T, answer func(command string) string) *origin {
	t.Helper()
	return &origin{share: 100, conn: startMock(t, answer).dial(t)}
}

// TestElementTTLsAfterAnError checks that an error from the source for one key's field or member TTLs disables such requests for later
// keys only if the source does not support the command. Temporary and permission errors are reported.
func TestElementTTLsAfterAnError(t *testing.T) {
	for _, c := range []struct {
		name, reply      string
		wantErr, wantTTL bool // for the first and the second key, respectively
	}{
		{"type changed", "WRONGTYPE Operation against a key holding the wrong kind of value", false, true},
		{"key deleted", string(noSuchKey), false, true},
		{"temporary", "LOADING Redis is loading the dataset in memory", true, true},
		{"no permission", "NOPERM this user has no permissions to run this command", true, true},
		{"unknown command", "ERR unknown command", false, false},
		{"blocked by a service", "ERR Command disallowed", false, false},
	} {
		for _, typeName := range []string{"hash", "set"} {
			t.Run(c.name+"/"+typeName, func(t *testing.T) {
				o := mockOrigin(t, func(command string) string {
					switch args := strings.Fields(command); {
					case command == "PING":
						return "+PONG\r\n"
					case args[0] == "HSCAN":
						return "*2\r\n$1\r\n0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
					case args[0] == "SSCAN":
						return "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nm\r\n"
					case args[1] == "first":
						return "-" + c.reply + "\r\n"
					}
					return "*1\r\n:5000\r\n"
				})
				reader := valueReader{func(q *commandBatch, each replyHandler) error { return o.callBatch(0, q, each) }, &o.missingTTLs}
				read := func(key string) (hasTTL bool, err error) {
					err = reader.readValue([]byte(key), typeName, func(part rdb.Object) error {
						hasTTL = part.Timed != nil
						return nil
					})
					return hasTTL, err
				}
				if _, err := read("first"); (err != nil) != c.wantErr {
					t.Errorf("first key: error %v, want an error: %t", err, c.wantErr)
				}
				if hasTTL, err := read("second"); err != nil || hasTTL != c.wantTTL {
					t.Errorf("second key: has a TTL: %t, error %v; want %t, nil", hasTTL, err, c.wantTTL)
				}
			})
		}
	}
}

// TestExpireTimeWhenTimeFails checks that only a malformed reply to TIME ends the import.
func TestExpireTimeWhenTimeFails(t *testing.T) {
	source := func(timeReply string) *origin {
		o := mockOrigin(t, func(command string) string {
			if command == "TIME" {
				return timeReply
			}
			return ":60000\r\n"
		})
		o.noExpireTime = true
		return o
	}
	disconnected := source("")
	_ = disconnected.conn.Close()
	for want, o := range map[error]*origin{net.ErrClosed: disconnected, ServerError("LOADING"): source("-LOADING\r\n"), errBadReply: source(":1\r\n")} {
		if _, err := o.expireTime(0, []byte("key")); !errors.Is(err, want) || errors.Is(err, errBadReply) != (want == errBadReply) {
			t.Errorf("got error %q, want only %q", err, want)
		}
	}
	earliest := time.Now().UnixMilli() + 60000
	if at, err := source("-ERR unknown command\r\n").expireTime(0, []byte("key")); err != nil || at < earliest {
		t.Errorf("without TIME: got %d, %v; want at least %d, from the local clock", at, err, earliest)
	}
}
