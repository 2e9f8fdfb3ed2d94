package config

// Larder always has its log, so appendonly no disables nothing. It still has the meaning for other directives that it has in
// Redis: appendfsync is without effect, and the data is in the RDB file. Redis's stock redis.conf has appendonly no and
// appendfsync everysec, so its users have not chosen to give up durability.

// appendOnly is the setting of appendonly. CONFIG GET always shows yes.
type appendOnly struct{}

func (appendOnly) set(v *Values, in input) error {
	enabled, err := yesNo{}.parse(v.AppendOnly, in)
	if err != nil {
		return err
	}
	v.AppendOnly = enabled
	if !enabled {
		return warning("Larder's write-ahead log cannot be disabled")
	}
	return nil
}

func (appendOnly) get(*Values) string { return "yes" }

func (appendOnly) lines(v *Values) []string { return []string{yesNo{}.show(v.AppendOnly)} }

func (appendOnly) isList() bool { return false }

// resolveAppendOnly applies the last appendonly of all sources to appendfsync.
func (l *loader) resolveAppendOnly() {
	_, l.values.HasAppendOnly = l.setAt["appendonly"]
	if !l.values.AppendOnly {
		l.values.AppendFsync = FsyncAlways
	}
}

// resolveAppendOnlyChange completes a CONFIG SET that has begun with AppendOnly set. With appendonly no, the command leaves
// appendfsync unchanged. Otherwise a weaker appendfsync is the user's choice, which a rewritten file must preserve.
func resolveAppendOnlyChange(old, next *Values) {
	if !next.AppendOnly {
		next.AppendFsync = old.AppendFsync
	}
	next.AppendOnly = old.AppendOnly || next.AppendFsync != FsyncAlways
}
