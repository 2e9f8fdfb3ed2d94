package redistest

import "slices"

// laterTips are tips of Redis 7.2 that differ from those of 7.0.
var laterTips = map[string][]any{
	"client|setname": {"request_policy:all_nodes", "response_policy:all_succeeded"},
	"msetnx":         {},
	"randomkey":      {"request_policy:all_shards", "response_policy:special", "nondeterministic_output"},
	"scan":           {"nondeterministic_output", "request_policy:special", "response_policy:special"},
}

// CommandOf72 turns a command in the reply to COMMAND of Redis 7.0, as Parse returns it, into what 7.2 says of the command.
func CommandOf72(info any) {
	f := info.([]any)
	name, flags := f[0].(string), f[2].([]any)
	if slices.Contains(flags, any("blocking")) { // scripts may call it
		f[2] = slices.DeleteFunc(flags, func(flag any) bool { return flag == "noscript" })
	}
	if name == "zrank" || name == "zrevrank" { // WITHSCORE
		f[1] = -3
	}
	if tips, ok := laterTips[name]; ok {
		f[7] = tips
	}
	for _, sub := range f[9].([]any) {
		CommandOf72(sub)
	}
}
