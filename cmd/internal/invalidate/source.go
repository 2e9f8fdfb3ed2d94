package invalidate

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// defaultApplicationName is the follower's name in pg_stat_replication.
const defaultApplicationName = "larder_invalidate"

// pgx sends the client options of libpq that it does not know to the server, which refuses the connection.
var (
	// ignoredOptions have no use here. The follower has its own timeouts, and both its connections must reach one host.
	ignoredOptions = []string{"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout",
		"load_balance_hosts", "gsslib", "gssdelegation", "sslcompression", "sslkeylogfile", "replication"}
	// unsupportedOptions affect security, so they are refused unless they have one of the listed values.
	unsupportedOptions = map[string][]string{
		"gssencmode": {"disable", "prefer"}, "requiressl": {"0"}, "requirepeer": nil, "sslcrl": nil, "sslcrldir": nil, "scram_client_key": nil,
		"scram_server_key": nil, "oauth_issuer": nil, "oauth_client_id": nil, "oauth_client_secret": nil, "oauth_scope": nil,
	}
	tlsVersions = map[string]uint16{"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}

	databaseName = regexp.MustCompile(`^[\w-]+$`)
	// queryValue matches a URL without its scheme, up to the first value in its query.
	queryValue = regexp.MustCompile(`^[^/?#]*/[^?@]*\?\w+=`)
)

// errMalformedSource does not quote the string, because the password of a malformed one cannot be told from the rest.
var errMalformedSource = &SetupError{Problem: "the PostgreSQL connection string is malformed: expected postgres://USER@HOST:PORT/DATABASE, with special characters percent-encoded and the password in PGPASSWORD"}

// unsupportedVariables returns the environment variables that set one of the unsupportedOptions.
func unsupportedVariables() (names []string) {
	for option, harmless := range unsupportedOptions {
		name := "PG" + strings.ToUpper(option)
		if value := os.Getenv(name); value != "" && !slices.Contains(harmless, value) {
			names = append(names, name)
		}
	}
	return names
}

// connConfig returns the configuration for a new connection. It reads the files that the source names again, since
// they may have been renewed. While they are unusable, the previous contents remain in use.
func (f *Follower) connConfig() *pgx.ConnConfig {
	if config, err := parseSource(f.Source); err != nil {
		f.Log.Warn("keeping the previous credentials for PostgreSQL", "error", err)
	} else {
		config.Password = cmp.Or(config.Password, f.source.Password) // pgx ignores a password file that it cannot read
		f.source = config
	}
	return f.source.Copy()
}

// parseSource parses a connection string, and completes it from the environment variables and files of libpq.
func parseSource(source string) (*pgx.ConnConfig, error) {
	if source = strings.TrimSpace(source); databaseName.MatchString(source) {
		source = "dbname=" + source
	}
	config, err := parseConfig(source)
	if err != nil {
		return nil, err
	}
	addresses := cmp.Or(config.RuntimeParams["hostaddr"], os.Getenv("PGHOSTADDR"))
	defaultHost := strings.HasPrefix(config.Host, "/") || config.Host == "localhost" && !strings.Contains(source+os.Getenv("PGHOST"), "localhost")
	if addresses != "" && defaultHost { // the address then also names the host, for TLS and the password file
		if config, err = parseConfig(withHost(source, addresses)); err != nil {
			return nil, err
		}
	}
	if err := applyClientOptions(config, addresses); err != nil {
		return nil, err
	}
	return config, nil
}

func isURL(source string) bool {
	return strings.HasPrefix(source, "postgres://") || strings.HasPrefix(source, "postgresql://")
}

// parseConfig is pgx.ParseConfig with errors that show no password.
func parseConfig(source string) (*pgx.ConnConfig, error) {
	if _, rest, _ := strings.Cut(source, "://"); isURL(source) && !queryValue.MatchString(rest) {
		// An unescaped /, ? or # in a password would move its remainder into parts that are logged.
		if end := strings.IndexAny(rest, "/?#"); end >= 0 && strings.Contains(rest[end:], "@") {
			return nil, errMalformedSource
		}
	}
	config, err := pgx.ParseConfig(source)
	if err != nil {
		_, reason, _ := strings.Cut(err.Error(), "`: ")
		if strings.HasPrefix(reason, "failed to configure TLS") || strings.HasPrefix(reason, "failed to read service") {
			return nil, &SetupError{Problem: "PostgreSQL connection string: " + reason}
		}
		return nil, errMalformedSource
	}
	for name := range config.RuntimeParams {
		if strings.Contains(name, "://") { // a URL with another scheme, which may have a password
			return nil, errMalformedSource
		}
	}
	return config, nil
}

// withHost adds the option host to a connection string.
func withHost(source, host string) string {
	switch {
	case !isURL(source):
		return source + " host='" + host + "'"
	case strings.Contains(source, "?"):
		return strings.TrimSuffix(source, "&") + "&host=" + url.QueryEscape(host)
	}
	return source + "?host=" + url.QueryEscape(host)
}

// applyClientOptions removes the client options of libpq from the parameters for the server, and honors, ignores or
// refuses each. addresses is the value of hostaddr.
func applyClientOptions(config *pgx.ConnConfig, addresses string) error {
	take := func(option string) string {
		defer delete(config.RuntimeParams, option)
		return config.RuntimeParams[option]
	}
	for _, option := range ignoredOptions {
		take(option)
	}
	for option, harmless := range unsupportedOptions {
		if value := take(option); value != "" && !slices.Contains(harmless, value) {
			return &SetupError{Problem: fmt.Sprintf("PostgreSQL connection string: the option %s is not supported; remove it, and secure the connection with sslmode=verify-full", option)}
		}
	}
	config.RuntimeParams["application_name"] = cmp.Or(config.RuntimeParams["application_name"], take("fallback_application_name"), defaultApplicationName)

	// Each host has one attempt, or one with and one without TLS.
	attempts := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}}, config.Fallbacks...)
	var versions [2]uint16
	for i, option := range []string{"ssl_min_protocol_version", "ssl_max_protocol_version"} {
		var valid bool
		variable := "PG" + strings.ToUpper(strings.ReplaceAll(option, "_", ""))
		if versions[i], valid = tlsVersions[strings.ToLower(cmp.Or(take(option), os.Getenv(variable)))]; !valid {
			return &SetupError{Problem: fmt.Sprintf("PostgreSQL connection string: %s must be TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3", option)}
		}
	}
	for _, attempt := range attempts {
		if attempt.TLSConfig != nil {
			attempt.TLSConfig.MinVersion, attempt.TLSConfig.MaxVersion = versions[0], versions[1]
		}
	}

	if take("hostaddr"); addresses == "" {
		return nil
	}
	list := strings.Split(addresses, ",")
	hosts := slices.CompactFunc(slices.Clone(attempts), func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port })
	for i, attempt := range attempts {
		address := list[i*len(list)/len(attempts)]
		if _, err := netip.ParseAddr(address); err != nil && address != "" || len(list) != len(hosts) {
			return &SetupError{Problem: "PostgreSQL connection string: hostaddr must have one numeric address for each host"}
		}
		attempt.Host = cmp.Or(address, attempt.Host) // the TLS configuration keeps the name
	}
	config.Host = attempts[0].Host
	return nil
}
