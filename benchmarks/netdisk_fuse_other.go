//go:build !linux

package main

import "errors"

func serveImage(string) error { return errors.ErrUnsupported }
