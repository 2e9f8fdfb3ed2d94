package main

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// startAtOrigin sets origin to the fake time of a bubble.
func startAtOrigin(t *testing.T) {
	previous := origin
	origin = time.Now()
	t.Cleanup(func() { origin = previous })
}

func TestLoopPacing(t *testing.T) {
	// The second step takes 25 ms, and the others 1 ms.
	for name, c := range map[string]struct {
		plan loopPlan
		want []int64 // the start of each step, in ms
	}{
		"at once":  {loopPlan{duration: 29 * time.Millisecond}, []int64{0, 1, 26, 27, 28}},
		"fixed":    {loopPlan{duration: 50 * time.Millisecond, rate: 100}, []int64{0, 10, 35, 36, 40}},
		"skipping": {loopPlan{duration: 50 * time.Millisecond, rate: 100, pacing: skipping}, []int64{0, 10, 35, 45}},
	} {
		synctest.Test(t, func(t *testing.T) {
			startAtOrigin(t)
			var got []int64
			c.plan.clients, c.plan.step = 1, func(_, n int) error {
				got = append(got, time.Since(origin).Milliseconds())
				time.Sleep(time.Millisecond)
				if n == 1 {
					time.Sleep(24 * time.Millisecond)
				}
				return nil
			}
			o, err := c.plan.run(t.Context())
			if err != nil || !slices.Equal(got, c.want) || o.requests != len(c.want) || o.p99() != 25 {
				t.Errorf("%s: got the steps %v, %+v and %v; want the steps %v", name, got, o, err, c.want)
			}
		})
	}
}

func TestLoopEndsWhenAllClientsHaveFinished(t *testing.T) {
	o, err := loopPlan{clients: 4, step: func(client, n int) error {
		if n == client {
			return errFinished
		}
		return nil
	}}.run(t.Context())
	if err != nil || o.requests != 0+1+2+3 {
		t.Errorf("got %d requests and %v, want 6", o.requests, err)
	}
}

func TestLoopEndsAtTheFirstFailure(t *testing.T) {
	failure := errors.New("failed")
	_, err := loopPlan{clients: 2, step: func(client, _ int) error {
		if client == 1 {
			return failure
		}
		return nil
	}}.run(t.Context())
	if err != failure {
		t.Errorf("got %v, want %v", err, failure)
	}
}
