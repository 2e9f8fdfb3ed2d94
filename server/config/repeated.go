package config

import "maps"

// CountRepeated returns the number of lines of each repeatable directive that is set and that CONFIG GET does not show, such as user.
func (v *Values) CountRepeated() map[string]int {
	counts := map[string]int{"user": len(v.Users), "rename-command": len(v.RenameCommands), "db-config": len(v.DatabaseConfigs)}
	if v.RedundantUser != nil {
		counts["user"]++
	}
	maps.DeleteFunc(counts, func(_ string, count int) bool { return count == 0 })
	return counts
}
