//go:build !linux

package transport

func newPoller(Options) (poller, error) { return newPostPoller(), nil }
