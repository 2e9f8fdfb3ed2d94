//go:build !linux

package main

func disableHugePages() {}

func withOriginalSlack(start func() error) error { return start() }
