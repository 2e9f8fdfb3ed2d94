package redistest

import "slices"

// redis72Tips are the command tips that changed between Redis 7.0 and 7.2.
var redis72Tips = map[string][]any{
	"client|setname": {"request_policy:all_nodes", "response_policy:all_succeeded"},
	"msetnx":         {},
	"randomkey":      {"request_policy:all_shards", "response_policy:special", "nondeterministic_output"},
	"scan":           {"nondeterministic_output", "request_policy:special", "response_policy:special"},
}

// UpdateCommandInfoTo72 updates an entry of Redis 7.0's reply to COMMAND, as returned by Parse, to that of Redis 7.2.
func UpdateCommandInfoTo72(info any) {
	f := info.([]any)
	name, flags := f[0].(string), f[2].([]any)
	if slices.Contains(flags, any("blocking")) { // 7.2 allows blocking commands in scripts
		f[2] = slices.DeleteFunc(flags, func(flag any) bool { return flag == "noscript" })
	}
	if name == "zrank" || name == "zrevrank" { // WITHSCORE
		f[1] = -3
	}
	if tips, ok := redis72Tips[name]; ok {
		f[7] = tips
	}
	for _, sub := range f[9].([]any) {
		UpdateCommandInfoTo72(sub)
	}
}
