package replica

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/larder-db/larder/internal/test/damage"
)

func TestQueriesFailWhileADocumentIsUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, 1)
		body := make([]byte, 16<<10) // incompressible, and long enough for a value file
		for i := range body {
			body[i] = byte(s.random.Uint32())
		}
		s.do("HSET", "damaged", "n", "1", "body", string(body))
		s.do("HSET", "intact", "n", "1")
		s.must(s.checkpoint())
		s.close()
		files, text := damage.Files(s.disk, "db", "*.val"), string(body[:100])
		s.must(damage.Text(s.disk, files, text))
		s.open(s.disk)
		s.create("i SCHEMA n NUMERIC body TAG")

		for range 2 {
			for _, q := range []Query{{Text: "@n:[1 1]"}, {Text: "*", Oversized: true}} {
				if _, _, err := s.search("i", q, nil); !strings.Contains(fmt.Sprint(err), `"damaged" cannot be read from disk`) {
					t.Errorf("%+v: got the error %v, want one about the damaged key", q, err)
				}
			}
			if _, total, err := s.search("i", Query{Text: "*"}, keyEndings("t")); total != 1 || err != nil {
				t.Errorf("got %d documents and the error %v without permission for the damaged key, want 1", total, err)
			}
			s.must(s.checkpoint())
			s.restart()
		}

		s.close()
		body[len(text)/2] ^= 1
		s.must(damage.Text(s.disk, files, string(body[:len(text)]))) // flips the bit back
		s.open(s.disk)
		s.wantTotal("i", "@n:[1 1]", 2)
		s.wantRebuilds(0)
	})
}
