//go:build !linux

package nodes

import "errors"

type readFilter struct{ place *place }

func newReadFilter(*place) (*readFilter, error) { return nil, errors.New("seccomp filters need Linux") }

func (f *readFilter) set([]string) {}

func (f *readFilter) close() {}
