package certs

import "testing"

func TestDialingRefusesTruncatedCAFile(t *testing.T) {
	root, other := newRoot(t, "root"), newRoot(t, "other")
	v := nodeFiles(t, root, root, other)
	if _, err := Dialing(v.TLS); err != nil {
		t.Fatal(err)
	}
	text := pemOf(root, other)
	writeFile(t, v.TLS.CACertFile, text[:len(text)-100])
	_, err := Dialing(v.TLS)
	wantError(t, "Dialing", err, "is malformed")
}
