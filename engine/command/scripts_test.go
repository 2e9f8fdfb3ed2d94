package command

import "testing"

func TestScriptsMatchRedis(t *testing.T) {
	newOracle(t).Table("scripts.txt")
}
