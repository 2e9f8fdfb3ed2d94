package config

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
)

func loadText(text string) (*Config, []Warning, error) {
	return Load(Options{Args: []string{"-"}, Stdin: strings.NewReader(text), Memory: testMemory})
}

func TestStockFileOfRedis8(t *testing.T) {
	file := filepath.Join(filepath.Dir(redistest.Redis8.Program(t)), "..", "etc", "redis.conf")
	if _, err := os.Stat(file); err != nil {
		t.Skipf("this installation of Redis has no stock file: %v", err)
	}
	_, warnings, err := Load(Options{Args: []string{file}, Memory: testMemory})
	if err != nil || len(warnings) != 1 || warnings[0].Name != "appendonly" {
		t.Errorf("got %v, %v; want only a warning about appendonly", warnings, err)
	}
}

// hyphenatedWords returns the strings in a binary that look like directives. Matching the whole binary would be slow.
func hyphenatedWords(binary string) (words []string) {
	directive := regexp.MustCompile(`[a-z]{2,}(-[a-z0-9]+)+`)
	for run := range strings.FieldsFuncSeq(binary, func(r rune) bool { return r != '-' && (r < 'a' || r > 'z') && (r < '0' || r > '9') }) {
		if strings.Contains(run, "-") {
			words = append(words, directive.FindAllString(run, -1)...)
		}
	}
	return words
}

// TestDirectivesOfPeers loads every directive that a peer has, with its default and with each word that the peer offers for it.
func TestDirectivesOfPeers(t *testing.T) {
	for _, peer := range []redistest.Peer{redistest.Redis8, redistest.Valkey} {
		t.Run(peer.Name, func(t *testing.T) {
			c := peer.Start(t).Dial()
			// CONFIG GET shows hidden directives only by their exact names, which are among the strings of the program.
			ask := append([]string{"CONFIG", "GET", "*"}, hyphenatedWords(readFile(t, peer.Program(t)))...)
			pairs := redistest.Elements(c.Do(ask...))
			if len(pairs) < 2*200 {
				t.Fatalf("the peer has only %d directives", len(pairs)/2)
			}
			for pair := range slices.Chunk(pairs, 2) {
				name, values := pair[0], pair[1:]
				if _, words, ok := strings.Cut(c.Do("CONFIG", "SET", name, "?", "hz", "?"), "one of the following: "); ok {
					values = append(slices.Clone(values), strings.Split(strings.TrimSpace(words), ", ")...)
				}
				for _, value := range values {
					line := name + " " + Quote(value)
					if _, _, err := loadText(line); err != nil {
						t.Errorf("%s: %v", line, err)
					}
				}
			}
		})
	}
}

func TestModuleDirectives(t *testing.T) {
	for line, want := range map[string]string{
		"loadmodule /usr/lib/redis/modules/rejson.so":     "accepted",
		"loadmodule ./modules/redisbloom/redisbloom.so":   "accepted",
		"loadmodule /usr/lib/valkey/libvalkey_bloom.so":   "accepted",
		"loadmodule redisbloom.so ERROR_RATE 0.1":         "warning",
		"loadmodule /usr/lib/redis/modules/redisearch.so": "accepted",
		"loadmodule /usr/lib/valkey/libsearch.so":         "accepted",
		"loadmodule redisearch.so MAXDOCTABLESIZE 1000":   "warning",
		"loadmodule redistimeseries.so":                   "refused",
		"loadmodule":                                      "refused",
		"bf-error-rate 0.01":                              "accepted",
		"bf-error-rate 0.1":                               "warning",
		"bf-error-rate 2":                                 "refused",
		"cf-bucket-size 4":                                "warning",
		"search-timeout 500":                              "accepted",
		"search-timeout 9223372036854775807":              "accepted",
		"search-timeout 0":                                "accepted",
		"search-default-dialect 2":                        "accepted",
		"search-on-timeout return":                        "warning",
		"search-max-search-results -1":                    "warning",
		"search.reader-threads 4":                         "warning",
		"ts-retention-policy 0":                           "warning",
		"enable-module-command yes":                       "warning",
		"maxmemory-policy allkeys-lrm":                    "warning",
		"syslog-enabled yes":                              "accepted",
	} {
		_, warnings, err := loadText(line)
		got := "accepted"
		if err != nil {
			got = "refused"
		} else if len(warnings) > 0 {
			got = "warning"
		}
		if got != want {
			t.Errorf("%s: %s, want %s: %v %v", line, got, want, warnings, err)
		}
	}
}
