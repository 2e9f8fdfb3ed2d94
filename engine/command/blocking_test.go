package command

import "testing"

func TestBlockingCommandsMatchRedis(t *testing.T) { newOracle(t).Table("blocking.txt") }
