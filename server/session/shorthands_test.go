package session

// This file has the accessors and shorthands that only tests use.

// LogIn authenticates the client as the named user. It returns false if the user is unknown or disabled, or the
// password is wrong. by is the command name to record in ACL LOG.
func (c Client) LogIn(name, password, by []byte) bool {
	return c.Authenticate(name, password, by) == ""
}
