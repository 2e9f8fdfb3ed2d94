package dispatch

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/replyio"
)

func TestAppendCommandEncodesEveryLength(t *testing.T) {
	for n := range 1100 {
		arg := strings.Repeat("x", n)
		if got, want := string(replyio.AppendCommand(nil, arg)), fmt.Sprintf("*1\r\n$%d\r\n%s\r\n", n, arg); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}
