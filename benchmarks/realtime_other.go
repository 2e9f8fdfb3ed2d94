//go:build !linux

package main

import "errors"

func setRealtime(bool) error { return errors.ErrUnsupported }
