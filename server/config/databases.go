package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// DatabaseSettings holds the options of db-config and DB.CONFIG. A nil field was not given.
type DatabaseSettings struct {
	MaxBytes *int64  // 0 for no limit
	Policy   *string // the name of a Policy, or "" for the node's maxmemory-policy
	// REDELIVER sets both: yes makes the first true, no the second, and default neither.
	Redeliver, NoRedelivery *bool
	NoBackup                *bool
	// Expected, if set, has the MaxBytes and the Policy without which the change is refused.
	Expected *Database
}

// Database is one db-config directive.
type Database struct {
	DB           int
	MaxBytes     int64
	Policy       string
	Redeliver    bool
	NoRedelivery bool
	NoBackup     bool
}

const (
	// MinDatabaseBytes is the lowest size limit of a database. A lower one is probably a number without its unit.
	MinDatabaseBytes = 64 << 10
	// DefaultPolicyName selects the node's maxmemory-policy for a database.
	DefaultPolicyName = "default"

	maxDatabases = 128
)

// ParsePolicy returns the policy with the given name, and reports whether there is one.
func ParsePolicy(name string) (Policy, bool) {
	p, err := policyKind.parse(0, input{args: []string{name}})
	return p, err == nil
}

// ParseDatabaseSettings parses pairs of an option, MAXBYTES, POLICY, REDELIVER or BACKUP, and its value.
func ParseDatabaseSettings(args []string) (s DatabaseSettings, err error) {
	for pair := range slices.Chunk(args, 2) {
		switch option := strings.ToUpper(pair[0]); {
		case !slices.Contains([]string{"MAXBYTES", "POLICY", "REDELIVER", "BACKUP"}, option):
			return s, fmt.Errorf("unknown option %.50q: use MAXBYTES, POLICY, REDELIVER or BACKUP", pair[0])
		case len(pair) < 2:
			return s, fmt.Errorf("%s needs a value", option)
		case option == "MAXBYTES" && s.MaxBytes == nil:
			s.MaxBytes, err = parseDatabaseBytes(pair[1])
		case option == "POLICY" && s.Policy == nil:
			s.Policy, err = parseDatabasePolicy(pair[1])
		case option == "REDELIVER" && s.Redeliver == nil:
			s.Redeliver, s.NoRedelivery, err = parseRedeliver(pair[1])
		case option == "BACKUP" && s.NoBackup == nil:
			s.NoBackup, err = parseNoBackup(pair[1])
		default:
			return s, fmt.Errorf("%s is given twice", option)
		}
		if err != nil {
			return s, err
		}
	}
	return s, nil
}

func parseDatabaseBytes(s string) (*int64, error) {
	n, err := ParseSize(s)
	if err != nil || n > 0 && n < MinDatabaseBytes {
		return nil, fmt.Errorf("MAXBYTES must be a size of at least %s, such as 10gb, or 0 for no limit", formatMemory(MinDatabaseBytes))
	}
	return &n, nil
}

func parseDatabasePolicy(s string) (*string, error) {
	if strings.EqualFold(s, DefaultPolicyName) {
		return new(string), nil
	}
	p, ok := ParsePolicy(s)
	if !ok {
		return nil, fmt.Errorf("POLICY: %w, %s", policyKind.errInvalidChoice(), DefaultPolicyName)
	}
	name := p.String()
	return &name, nil
}

func parseRedeliver(s string) (all, none *bool, err error) {
	word := strings.ToLower(s)
	if word != "yes" && word != "no" && word != "default" {
		return nil, nil, errors.New("REDELIVER must be yes, no or default")
	}
	return new(word == "yes"), new(word == "no"), nil
}

func parseNoBackup(s string) (*bool, error) {
	word := strings.ToLower(s)
	if word != "yes" && word != "no" {
		return nil, errors.New("BACKUP must be yes or no")
	}
	return new(word == "no"), nil
}

// databaseList is the kind of db-config. A later line for the same database replaces an earlier one.
type databaseList struct{}

func (databaseList) list() {}

func (databaseList) parse(old []Database, in input) ([]Database, error) {
	args := in.args
	if len(args) == 1 { // on the command line or in the environment
		args = strings.Fields(args[0])
	}
	if len(args) < 2 {
		return nil, errors.New("expected a database number, followed by any of MAXBYTES size, POLICY name, REDELIVER yes or no, and BACKUP yes or no")
	}
	db, err := strconv.Atoi(args[0])
	if err != nil || db < 0 || db >= maxDatabases {
		return nil, fmt.Errorf("the database must be a number from 0 to %d", maxDatabases-1)
	}
	s, err := ParseDatabaseSettings(args[1:])
	if err != nil {
		return nil, err
	}
	d := Database{DB: db, NoBackup: s.NoBackup != nil && *s.NoBackup}
	if s.Redeliver != nil {
		d.Redeliver, d.NoRedelivery = *s.Redeliver, *s.NoRedelivery
	}
	if s.MaxBytes != nil {
		d.MaxBytes = *s.MaxBytes
	}
	if s.Policy != nil {
		d.Policy = *s.Policy
	}
	return append(slices.DeleteFunc(slices.Clone(old), func(e Database) bool { return e.DB == db }), d), nil
}

func (databaseList) show([]Database) string { return "" }

func (databaseList) file(v []Database) []string {
	lines := make([]string, len(v))
	for i, d := range v {
		lines[i] = fmt.Sprintf("%d maxbytes %s", d.DB, formatMemory(d.MaxBytes))
		if d.Policy != "" {
			lines[i] += " policy " + d.Policy
		}
		if d.Redeliver {
			lines[i] += " redeliver yes"
		} else if d.NoRedelivery {
			lines[i] += " redeliver no"
		}
		if d.NoBackup {
			lines[i] += " backup no"
		}
	}
	return lines
}

// checkOmittedDatabases refuses BACKUP no in cluster mode, as DB.CONFIG does.
func (l *loader) checkOmittedDatabases() {
	if v := l.values; v.Cluster.Enabled && slices.ContainsFunc(v.DatabaseConfigs, func(d Database) bool { return d.NoBackup }) {
		at := l.setAt["cluster-enabled"]
		at.Reason = "db-config with backup no would omit the only database of cluster mode: remove backup-to instead"
		l.addFault(at)
	}
}
