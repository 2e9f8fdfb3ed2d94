//go:build !linux

package nodes

import "errors"

func mount(string, int64) error { return errors.New("private disks need Linux") }

func unmount(string) {}
