package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
)

// Users and the eviction policy concern a whole server. If the target also serves others, they are confined to the databases of
// the import.

// SettingsScope specifies what CopySettings copies, and for which databases.
type SettingsScope struct {
	Users     bool
	Databases keyspace.DatabaseSet // those that the import had claimed; empty if it had the whole server
	Map       DatabaseMap
}

// isShared reports whether the target is meant to serve more than this import. The error is a ServerError if the target does
// not show that.
func (s *SettingsScope) isShared(here *conn) (bool, error) {
	if s.Databases.IsZero() || s.Map != nil {
		return !s.Databases.IsZero(), nil
	}
	r, err := here.callStrings("INFO", "keyspace", "replication")
	if err != nil {
		return false, fmt.Errorf("INFO: %w", err)
	}
	for db := range parseKeyspaceInfo(string(r.text)) {
		if !s.Databases.Has(db) {
			return true, nil
		}
	}
	if strings.Contains(string(r.text), "\nimport_db") {
		return true, nil
	}
	withClients, err := databasesWithClients(here)
	if err != nil {
		return false, err
	}
	for db := range keyspace.Databases {
		if s.Databases.Has(db) {
			continue
		}
		if withClients[db] {
			return true, nil
		}
		if has, err := hasOwnSettings(here, db); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

// hasOwnSettings reports whether DB.CONFIG has given a database a limit, a policy or any other setting.
func hasOwnSettings(here *conn, db int) (bool, error) {
	r, err := here.callStrings("DB.CONFIG", strconv.Itoa(db))
	if refused, ok := errors.AsType[ServerError](err); ok && strings.Contains(string(refused), "out of range") {
		return false, nil // the server has fewer databases
	}
	if err != nil {
		return false, fmt.Errorf("DB.CONFIG %d: %w", db, err)
	}
	settings := replyMap(r.list)
	return len(settings) > 2 || settings["maxbytes"].n != 0 || string(settings["policy"].text) != "default", nil
}

// confineUsers binds the source's users to the databases of the import. It omits the default user, on which the target's other
// clients depend.
func (s *Settings) confineUsers(users []account, scope *SettingsScope) (confined []account) {
	for _, a := range users {
		if a.name != defaultUser {
			confined = append(confined, account{a.name, scope.bindRules(a.rules)})
		} else if !a.isOpen() {
			s.warn("the default user was not copied, because the clients of other databases may depend on it: "+
				"give this application a user of its own, as with ACL SETUSER name on >password ~* &* +@all -@admin %s", scope.databaseRule(nil))
		}
	}
	return confined
}

// bindRules returns the rules of a user or a selector, restricted to the databases of the import.
func (s *SettingsScope) bindRules(rules []string) (bound []string) {
	var allowed []string // on the source; nil for all
	for _, rule := range rules {
		switch numbers, isList := strings.CutPrefix(rule, "db="); {
		case isList:
			allowed = strings.Split(numbers, ",")
		case rule == "resetdbs":
			allowed = []string{}
		case rule == "alldbs":
			allowed = nil
		case strings.HasPrefix(rule, "(") && strings.HasSuffix(rule, ")"):
			bound = append(bound, "("+strings.Join(s.bindRules(strings.Fields(rule[1:len(rule)-1])), " ")+")")
		default:
			bound = append(bound, rule)
		}
	}
	return append(bound, s.databaseRule(allowed))
}

// databaseRule returns the rule that allows the imported databases. Unless sources is nil, it has their numbers on the source.
func (s *SettingsScope) databaseRule(sources []string) string {
	var numbers []string
	for db := range s.Databases.All() {
		if source, _ := s.Map.source(db); sources == nil || slices.Contains(sources, strconv.Itoa(source)) {
			numbers = append(numbers, strconv.Itoa(db))
		}
	}
	if numbers == nil {
		return "resetdbs"
	}
	return "db=" + strings.Join(numbers, ",")
}

// setDatabasePolicies gives the source's eviction policy to those databases that have none of their own. own is the target's
// maxmemory-policy. A rejection is only a warning.
func (s *Settings) setDatabasePolicies(here *conn, databases keyspace.DatabaseSet, policy, own string) error {
	for db := range databases.All() {
		number := strconv.Itoa(db)
		r, err := here.callStrings("DB.CONFIG", number)
		switch has := cmp.Or(string(replyMap(r.list)["policy"].text), "default"); {
		case err != nil, has == policy, has == "default" && own == policy:
		case has != "default":
			s.warn("maxmemory-policy is %q on the source, but database %d keeps its own %q", policy, db, has)
		default:
			if _, err = here.callStrings("DB.CONFIG", number, "POLICY", policy); err == nil {
				s.Copied = append(s.Copied, fmt.Sprintf("policy %s for database %d", policy, db))
			}
		}
		if refused, ok := errors.AsType[ServerError](err); ok {
			s.warn("the policy of database %d was not set to %q: %s", db, policy, refused)
		} else if err != nil {
			return fmt.Errorf("DB.CONFIG %d: %w", db, err)
		}
	}
	return nil
}
