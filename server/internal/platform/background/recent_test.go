package background

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRecentReadsAgainAfterMaxAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads := 0
		r := Recent[int]{MaxAge: time.Second, Read: func() int { reads++; return reads }}
		for i, want := range []int{1, 1, 2, 2} {
			if got := r.Get(); got != want {
				t.Errorf("call %d returned reading %d, want %d", i, got, want)
			}
			time.Sleep(600 * time.Millisecond)
		}
	})
}
