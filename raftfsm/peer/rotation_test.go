package peer

import (
	"errors"
	"testing"
)

// Two endpoints connect, in both directions, exactly if they share a secret.
func TestSecretRotation(t *testing.T) {
	var stages []*Endpoint
	for _, secrets := range [][2]string{{"old", ""}, {"new", "old"}, {"new", ""}} {
		o := options(secrets[0] + secrets[1])
		o.Secret, o.PreviousSecret = secrets[0], secrets[1]
		stages = append(stages, listen(t, o))
	}
	service := Service{Control, 0}
	for i, to := range stages {
		accepting := to.Serve(service)
		for j, from := range stages {
			dialed, err := dial(t, from, to, service)
			if max(i-j, j-i) > 1 {
				if !errors.Is(err, ErrSecret) {
					t.Errorf("stage %d dials stage %d: %v, want ErrSecret", j, i, err)
				}
				continue
			}
			if err != nil {
				t.Fatalf("stage %d dials stage %d: %v", j, i, err)
			}
			accepted, err := accepting.Accept()
			if err != nil {
				t.Fatal(err)
			}
			checkRoundTrip(t, dialed, accepted)
		}
	}
}
