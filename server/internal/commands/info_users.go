package commands

import (
	"fmt"
	"net/url"
)

// infoUserStats writes a line for each user that has had clients. Names are percent-encoded, because they may contain
// INFO's separators.
func infoUserStats(f *infoSnapshot, b *infoText) {
	for _, u := range f.host.UserUsage() {
		b.text("userstat_"+url.QueryEscape(u.User.Name), fmt.Sprintf(
			"connections=%d,commands=%d,rejected_connections=%d,delayed_commands=%d,delay_usec=%d,max_connections=%d,max_commands_per_second=%d",
			u.Connections, u.Commands, u.RejectedConnections, u.DelayedCommands, u.Delay.Microseconds(), u.User.Quota.Connections, u.User.Quota.Rate))
	}
}
