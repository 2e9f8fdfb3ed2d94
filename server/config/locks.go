package config

import "github.com/larder-db/larder/internal/lock"

type setLock struct{} // Config.mu

var _ = lock.Order(setLock{})
