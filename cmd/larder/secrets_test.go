package main

import (
	"strings"
	"testing"
)

func TestSecretsAreHidden(t *testing.T) {
	for line, want := range map[string]string{
		"larder|server|--requirepass|secret|--port|7000":                                "larder|server|--requirepass|***|--port|7000",
		"larder|server|--requirepass||--port|7000":                                      "larder|server|--requirepass||--port|7000",
		"larder|cluster|join|larder-join-c2VjcmV0|--host|b":                             "larder|cluster|join|larder-join-***|--host|b",
		"larder|a.conf|--requirepass pw|--cluster-secret=x|--admin-token|--port":        "larder|a.conf|--requirepass **|--cluster-secret=*|--admin-token|***",
		"larder|--user|ada|on|>pw|~*|+@all|--user|bob on >a <b >c ~x":                   "larder|--user|ada|on|>**|~*|+@all|--user|bob on >* <* >* ~x",
		"redis-cli|-a|pw|-h|host|get|k":                                                 "redis-cli|-a|**|-h|host|get|k",
		"larder|import|--from|redis://u:pw@host:1/2|--pass|pw|--user|ada|rediss://:p@h": "larder|import|--from|redis://u:**@host:1/2|--pass|**|--user|ada|rediss://:*@h",
		"larder|cluster|status|--token|t|--password=p|--addr|h:1":                       "larder|cluster|status|--token|*|--password=*|--addr|h:1",
		"larder|invalidate|host=h password = 'a b' user=u|postgres://h/d?password=abcd": "larder|invalidate|host=h password = *** user=u|postgres://h/d?password=***",
		"larder|server|--requirepass":                                                   "larder|server|--requirepass",
		"larder|server|--save|900 1|--dir|/data":                                        "larder|server|--save|900 1|--dir|/data",
	} {
		if got := strings.Join(withoutSecrets(strings.Split(line, "|")), "|"); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", line, got, want)
		}
	}
}
