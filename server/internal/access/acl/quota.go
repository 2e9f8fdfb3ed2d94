package acl

import (
	"fmt"
	"strconv"
	"strings"
)

// The rules that set a Quota. Each is followed by "=" and a number.
const (
	ConnectionsRule = "max-connections"
	RateRule        = "max-commands-per-second"
)

const maxQuota = 10_000_000

var errQuota = fmt.Errorf("the limit must be a number from 1 to %d, or 0 for no limit", maxQuota)

// Quota limits a user on each node. A value of 0 means no limit.
type Quota struct {
	Connections int32
	Rate        int32 // commands per second
}

// apply applies a rule that sets a limit. It returns false for any other rule.
func (q *Quota) apply(rule string) (ok bool, err error) {
	var limit *int32
	name, number, _ := strings.Cut(rule, "=")
	switch strings.ToLower(name) {
	case ConnectionsRule:
		limit = &q.Connections
	case RateRule:
		limit = &q.Rate
	default:
		return false, nil
	}
	n, err := strconv.ParseInt(number, 10, 32)
	if err != nil || n < 0 || n > maxQuota {
		return true, errQuota
	}
	*limit = int32(n)
	return true, nil
}

// rules returns the rules that recreate the quota.
func (q Quota) rules() (list []string) {
	if q.Connections > 0 {
		list = append(list, fmt.Sprint(ConnectionsRule, "=", q.Connections))
	}
	if q.Rate > 0 {
		list = append(list, fmt.Sprint(RateRule, "=", q.Rate))
	}
	return list
}
