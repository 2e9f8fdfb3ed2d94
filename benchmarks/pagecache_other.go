//go:build !linux

package main

import "errors"

func dropPageCache(string, bool) error { return errors.New("dropping the page cache needs Linux") }
