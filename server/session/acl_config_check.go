package session

import "github.com/larder-db/larder/server/config"

// CheckUsers returns an error if the aclfile or a user directive of a configuration is invalid.
func CheckUsers(c *config.Config, table *Table) error {
	h := &Host{Config: c, Table: table, Accounts: newAccounts(table, passwordsOf(c.Load()))}
	_, err := h.initialUsers()
	return err
}
