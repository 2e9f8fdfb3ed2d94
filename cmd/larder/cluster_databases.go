package main

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/cluster/status"
)

// formatDatabases returns the status's table of databases, or "" if there is none.
func formatDatabases(list []status.DatabaseReport) string {
	if len(list) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nDATABASE\tKEYS\tSIZE\tLIMIT\tPOLICY\tBACKUP\tEVICTED\tHIT RATE\tAT HALF\tAT DOUBLE\n")
	for _, d := range list {
		size, limit := formatSize(d.Bytes), "-"
		if d.Estimated {
			size = "about " + size
		}
		if d.MaxBytes > 0 {
			limit = formatSize(d.MaxBytes)
		}
		fmt.Fprintf(&b, "%d\t%d\t%s\t%s\t%s\t%s\t%d\t%s\t%s\t%s\n", d.DB, d.Keys, size, limit, d.Policy, yesNo(d.Backup), d.EvictedKeys,
			formatRate(d.HitRate), formatRate(d.HitRateAtHalf), formatRate(d.HitRateAtDouble))
	}
	return b.String()
}

func formatRate(rate *float64) string {
	if rate == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f %%", 100**rate)
}
