package lardertest

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
)

// RequireAuth sets the password of the default user on all nodes, also across restarts. An empty password lets clients in
// without a login again. As in Redis, clients that are already connected stay logged in. Do needs no login.
func (c *Cluster) RequireAuth(password string) {
	c.t.Helper()
	c.checkOpen("RequireAuth")
	rule := "nopass"
	if password != "" {
		rule = ">" + password
	}
	_, err := c.changeUsers([]string{"ACL", "SETUSER", "default", "resetpass", rule})
	c.check(err)
	if password == "" {
		c.login.Store(nil)
	} else {
		c.login.Store(url.UserPassword("default", password))
	}
}

// RequireUserAuth adds a user with all permissions, or replaces its password. If the default user has no password, clients
// can no longer log in as that user. To restrict a user, call Do with ACL SETUSER.
func (c *Cluster) RequireUserAuth(user, password string) {
	c.t.Helper()
	c.checkOpen("RequireUserAuth")
	if user == "" || password == "" {
		c.check(errors.New("RequireUserAuth needs a user and a password: call RequireAuth for the default user"))
	}
	_, err := c.changeUsers([]string{"ACL", "SETUSER", user, "on", "resetpass", ">" + password, "allkeys", "allchannels", "allcommands"})
	c.check(err)
	// Adding a password ends nopass, and removing it again leaves the user's other passwords.
	const placeholder = "lardertest placeholder"
	_, err = c.changeUsers([]string{"ACL", "SETUSER", "default", ">" + placeholder, "<" + placeholder})
	c.check(err)
	c.login.Store(url.UserPassword(user, password))
}

// changeUsers runs an ACL command, and waits until all reachable nodes have its result.
func (c *Cluster) changeUsers(words []string) (any, error) {
	reply, err := c.do(words)
	if err != nil || len(c.nodes) == 1 {
		return reply, err
	}
	return reply, c.poll(timeout, func() error {
		lists, err := doOnEach(c.reachableNodes(), []string{"ACL", "LIST"})
		for _, list := range lists {
			if !reflect.DeepEqual(list, lists[0]) {
				return fmt.Errorf("the nodes have different users: %q and %q", lists[0], list)
			}
		}
		return err
	})
}
