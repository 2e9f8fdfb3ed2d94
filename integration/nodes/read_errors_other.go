//go:build !linux

package nodes

import "errors"

type readFilter struct{ namespace *namespace }

func newReadFilter(*namespace) (*readFilter, error) {
	return nil, errors.New("seccomp filters need Linux")
}

func (f *readFilter) set([]string) {}

func (f *readFilter) close() {}
