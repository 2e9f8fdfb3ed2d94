// Package accounts holds a node's ACL users, and the logins and quotas of its clients.
//
//	registry.go   the current users, as accounts that outlive changes of their rules
//	manager.go    changes of the users in the cluster metadata
//	files.go      the rule by which a node's files change those users
//	declared.go   reading and watching the aclfile and the user directives
//	passwords.go  requirepass in CONFIG SET and CONFIG GET
//	identity.go   the account of one connection; logins by password, certificate and token
//	login.go      a login that several internal connections share
//	quota.go      limits on connections and on the command rate; usage
//	audit.go      ACL LOG and the audit log
//
// Invariants:
//
//   - A failed login leaves the Identity unchanged.
//   - A deleted Account stays deleted and has no permissions, even if a new user gets its name.
//   - An Identity counts among the connections of at most one account, and a login never takes those beyond the user's limit.
//   - A command writes to no shared memory, unless its user has a rate limit.
package accounts
