package command

// MayBlock reports whether a call with these arguments may block its client. The caller has checked the arity.
func (c *Command) MayBlock(args [][]byte) bool {
	switch {
	case c.Flags&Blocking == 0:
		return false
	case c.Builds:
		f, errMsg := ParseFetch(args)
		return errMsg == "" && f.Wait > 0
	}
	_, wantsEntries := WantsEntries(c, args)
	return wantsEntries || c.Waits(args)
}
