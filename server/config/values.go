package config

import (
	"strings"
	"time"

	"github.com/larder-db/larder/internal/slotstats"
)

// Values is a snapshot of the whole configuration. It is immutable once published.
//
// Sizes are in bytes, and 0 means no limit unless the directive's description states otherwise.
type Values struct {
	// Network.
	Port                   int
	MetricsPort            int      // 0: none
	Bind                   []string // a leading "-" marks an address that may be missing; "*" and "::*" are any; none: no TCP
	ProtectedMode          Protection
	UnixSocket             string // "" is none
	UnixSocketPerm         uint32 // 0 leaves the mode to the umask
	Timeout                time.Duration
	TCPKeepAlive           time.Duration
	TCPBacklog             int
	MaxClients             int64
	ProtoMaxBulkLen        int64
	ClientQueryBufferLimit int64
	DiskReadThreads        int
	DirectReads            DirectReads
	ColdReadTimeout        time.Duration
	MaxReplySpill          int64
	OutputLimits           [numClasses]OutputLimit // by ClientClass
	IOThreads              int                     // event loops; 0: one per core
	IOUring                bool
	BusyPoll               time.Duration
	SearchTimeoutMillis    int64 // may exceed the range of a time.Duration
	SearchQueryMemory      int64
	SearchDialect          int
	RedisVersion           string // announced in INFO and HELLO
	TLS                    TLS
	ExtraPorts             ExtraPorts

	// Access control.
	RequirePass            string
	RequirePassPrevious    string
	MasterAuth             string
	MasterUser             string
	ACLFile                string // absolute; "" is none
	ACLFileWatch           bool
	ACLLogMaxLen           int64
	ACLPubSubDefault       string   // "allchannels" or "resetchannels": channel permissions of new users
	Users                  []User   // in the file's order
	RedundantUser          *User    // a user directive that only repeats requirepass, or nil; Users lacks it
	RenameCommands         []Rename // in the file's order
	EnableDebugCommand     Access
	EnableProtectedConfigs Access
	JWT                    JWT

	// Data, memory and disk.
	Dir                string // absolute
	RedisFiles         RedisFiles
	Databases          int
	MaxMemory          MemorySize
	MaxMemoryClients   MemorySize // a percentage refers to MaxMemory
	MaxMemoryPolicy    Policy
	DatabaseConfigs    []Database
	MaxMemorySamples   int
	Overflow           bool
	MaxDisk            int64
	LFULogFactor       int
	LFUDecayTime       int // minutes
	HZ                 int
	DynamicHZ          bool
	ActiveExpireEffort int
	ImportMode         bool

	Cluster Cluster
	Backup  Backup

	// For OBJECT ENCODING.
	HashMaxListpackEntries int64
	HashMaxListpackValue   int64 // bytes
	SetMaxIntsetEntries    int64
	ZSetMaxListpackEntries int64
	ZSetMaxListpackValue   int64 // bytes

	// Log and checkpoints.
	AppendFsync             Fsync
	AppendOnly              bool // if false, AppendFsync is FsyncAlways; see appendonly.go
	HasAppendOnly           bool // the loaded configuration sets appendonly
	Save                    []SavePoint
	ScrubInterval           time.Duration
	CheckpointInterval      time.Duration
	CheckpointLogBytes      int64
	LogSegmentSize          int64
	StopWritesOnBgsaveError bool

	// Process management and monitoring.
	LogLevel                  LogLevel
	LogFile                   string // "" is standard output
	LogFormat                 LogFormat
	HideUserDataFromLog       bool
	Syslog                    Syslog
	AuditLog                  string // "" disables the audit log
	AuditCommands             string
	PIDFile                   string
	Daemonize                 bool
	Supervised                Supervisor
	DisableTHP                bool
	ShutdownDelay             time.Duration
	ShutdownTimeout           time.Duration
	ShutdownOnSigterm         ShutdownOptions
	ShutdownOnSigint          ShutdownOptions
	SlowlogLogSlowerThan      int64 // microseconds; -1: never, 0: all
	SlowlogMaxLen             int64
	SlowlogMaxArgs            int
	SlowlogMaxArgBytes        int64
	LargeRequestBytes         int64 // -1: never
	LargeRequestMaxLen        int64
	LargeReplyBytes           int64 // -1: never
	LargeReplyMaxLen          int64
	HotkeysTopK               int // 0: off
	HotkeysSamplingPercentage int
	HotkeysWindow             time.Duration
	SlotStats                 slotstats.Metrics
	LatencyMonitorThreshold   int64 // milliseconds; 0: off
	LatencyTracking           bool
	LatencyPercentiles        []string // numbers from 0 to 100
	BusyReplyThreshold        int64    // milliseconds
	ScriptMaxSteps            int64
	ScriptMaxMemory           int64 // 0: see ScriptMemory
	TrackingTableMaxKeys      int64
	NotifyKeyspaceEvents      NotifyClass

	machineMemory int64 // bytes; 0 if unknown

	// inert holds the directives without effect, by name, as CONFIG GET shows them. Clones share it, so a change replaces it.
	inert map[string]string
	// stated has the directives that the sources set, see Omits. It is immutable.
	stated map[string]bool
}

// Syslog holds the syslog-* directives.
type Syslog struct {
	Enabled  bool
	Ident    string
	Facility int // the code of RFC 3164
}

// TLS holds the tls-* directives.
type TLS struct {
	Port                int // 0 is off
	AdminPort           int // 0 is off
	CertFile            string
	KeyFile             string
	KeyFilePass         string
	ClientCertFile      string // for outgoing connections; "": CertFile
	ClientKeyFile       string
	ClientKeyFilePass   string
	CACertFile          string
	CACertDir           string
	AuthClients         TLSAuth
	AuthClientsUser     TLSUserField
	Protocols           string // words of TLSv1, TLSv1.1, TLSv1.2, TLSv1.3; "": Go's default
	Ciphers             string
	CipherSuites        string
	PreferServerCiphers bool
	SessionCaching      bool
}

// Cluster holds the cluster and replication directives.
type Cluster struct {
	Enabled            bool
	Join               string // comma-separated client addresses of members; "" bootstraps a cluster
	Expect             int    // number of nodes that bootstrap together; 0 if Join names an existing cluster
	Port               int    // 0: Values.Port + 10000; -1: none
	Secret             string
	PreviousSecret     string
	TLS                bool
	TLSOptional        bool
	Rejoin             bool
	AcceptCopy         string
	Zone               string
	AvailabilityZone   string // for clients; "" means Zone
	AnnounceIP         string // "" means detected automatically
	AnnouncePort       int    // 0: Values.Port
	AnnounceBusPort    int    // 0: Port
	Shards             int    // of a new cluster
	Replicas           int    // of a new cluster
	ReadReplicas       int    // of a new cluster
	ReadReplicaNode    bool
	LocalReads         bool
	ElectionTimeout    time.Duration
	LeaseReads         bool
	FollowerLeases     bool
	FollowerReads      bool
	LinkCompression    LinkCompression
	LinearizableReads  bool
	ServeStaleData     bool
	LeaderBalancing    bool
	EvictForReplicas   bool
	AutoBalance        bool
	AutoBalanceAfter   time.Duration
	FinalizeAfter      time.Duration // negative for never
	ReplaceAfter       time.Duration
	AdminPort          int // 0: Values.Port + 1000; -1: none
	AdminBind          string
	AdminToken         string
	AdminTrustLoopback bool
	SentinelMasterName string

	AnnounceClientIPv4    string // for cluster clients; "" means AnnounceIP
	AnnounceClientIPv6    string
	AnnounceClientPort    int // 0: AnnouncePort
	AnnounceClientTLSPort int // 0: TLS.Port
	RequireFullCoverage   bool
}

// Text returns a directive's value as CONFIG GET shows it.
func (v *Values) Text(name string) string { return byName[name].setting.get(v) }

// ScriptSteps returns the budget of steps with which a script starts.
func (v *Values) ScriptSteps() int64 {
	if v.ScriptMaxSteps == 0 {
		return 1_500_000_000
	}
	return v.ScriptMaxSteps
}

// ScriptMemory returns how many bytes a script may hold at a time. The default is 256 MB if the machine has room for
// that, and its garbage, beside the largest resident size of the server.
func (v *Values) ScriptMemory() int64 {
	const base, limit = 16 * mib, 256 * mib
	switch {
	case v.ScriptMaxMemory > 0:
		return v.ScriptMaxMemory
	case v.MaxMemory.Bytes == 0:
		return limit
	}
	room := v.machineMemory - v.MaxMemory.Bytes - v.MaxMemory.Bytes/4 - 100*mib
	if v.MaxMemory.Bytes > v.machineMemory { // the subtraction may have overflowed
		room = 0
	}
	return min(max(base+v.MaxMemory.Bytes/8, room/2), limit)
}

func (v *Values) clone() *Values {
	c := *v
	return &c
}

// Access specifies which clients may use a dangerous feature.
type Access int

const (
	AccessNo Access = iota
	AccessYes
	AccessLocal // connections over loopback or a Unix socket
)

// Allows reports whether a local or remote connection has access.
func (a Access) Allows(local bool) bool { return a == AccessYes || a == AccessLocal && local }

// Fsync is appendfsync: when the log is synced.
type Fsync int

const (
	FsyncAlways Fsync = iota
	FsyncEverySec
	FsyncNo
)

// Policy is maxmemory-policy, which selects the keys to evict.
type Policy int

const (
	NoEviction Policy = iota
	VolatileLRU
	VolatileLFU
	VolatileRandom
	VolatileTTL
	AllKeysLRU
	AllKeysLFU
	AllKeysRandom
)

// LogLevel is loglevel, from most to least verbose.
type LogLevel int

const (
	LogDebug LogLevel = iota
	LogVerbose
	LogNotice
	LogWarning
	LogNothing
)

// DirectReads is disk-direct-reads.
type DirectReads int

const (
	DirectReadsAuto DirectReads = iota
	DirectReadsNo
	DirectReadsYes
)

// LinkCompression is link-compression.
type LinkCompression int

const (
	LinkCompressionAuto LinkCompression = iota
	LinkCompressionNo
	LinkCompressionYes
)

// LogFormat is log-format.
type LogFormat int

const (
	LogText LogFormat = iota
	LogJSON
)

// Supervisor is supervised: the service manager to notify when the server is ready.
type Supervisor int

const (
	SupervisedNo Supervisor = iota
	SupervisedAuto
	SupervisedSystemd
	SupervisedUpstart
)

// TLSAuth is tls-auth-clients: whether clients must present a certificate.
type TLSAuth int

const (
	TLSAuthYes TLSAuth = iota
	TLSAuthNo
	TLSAuthOptional
)

// TLSUserField is tls-auth-clients-user: the field of a client's certificate that names its user.
type TLSUserField int

const (
	TLSUserOff TLSUserField = iota
	TLSUserCN
	TLSUserURI
)

var (
	accessKind = choice[Access]{{"no", AccessNo}, {"yes", AccessYes}, {"local", AccessLocal}}
	fsyncKind  = choice[Fsync]{{"everysec", FsyncEverySec}, {"always", FsyncAlways}, {"no", FsyncNo}}
	policyKind = choice[Policy]{
		{"volatile-lru", VolatileLRU}, {"volatile-lfu", VolatileLFU}, {"volatile-random", VolatileRandom},
		{"volatile-ttl", VolatileTTL}, {"allkeys-lru", AllKeysLRU}, {"allkeys-lfu", AllKeysLFU},
		{"allkeys-random", AllKeysRandom}, {"noeviction", NoEviction},
	}
	logLevelKind = choice[LogLevel]{
		{"debug", LogDebug}, {"verbose", LogVerbose}, {"notice", LogNotice}, {"warning", LogWarning}, {"nothing", LogNothing},
	}
	supervisorKind = choice[Supervisor]{
		{"upstart", SupervisedUpstart}, {"systemd", SupervisedSystemd}, {"auto", SupervisedAuto}, {"no", SupervisedNo},
	}
	logFormatKind = extendedChoice[LogFormat]{choice[LogFormat]{{"text", LogText}, {"json", LogJSON}},
		choice[LogFormat]{{"legacy", LogText}, {"logfmt", LogText}}}
	facilityKind = choice[int]{
		{"user", 1}, {"local0", 16}, {"local1", 17}, {"local2", 18}, {"local3", 19}, {"local4", 20}, {"local5", 21}, {"local6", 22}, {"local7", 23},
	}
	directReadsKind     = choice[DirectReads]{{"auto", DirectReadsAuto}, {"no", DirectReadsNo}, {"yes", DirectReadsYes}}
	linkCompressionKind = choice[LinkCompression]{{"auto", LinkCompressionAuto}, {"no", LinkCompressionNo}, {"yes", LinkCompressionYes}}
	tlsAuthKind         = choice[TLSAuth]{{"no", TLSAuthNo}, {"yes", TLSAuthYes}, {"optional", TLSAuthOptional}}
	tlsUserKind         = choice[TLSUserField]{{"CN", TLSUserCN}, {"URI", TLSUserURI}, {"off", TLSUserOff}}
)

func (f Fsync) String() string     { return fsyncKind.show(f) }
func (p Policy) String() string    { return policyKind.show(p) }
func (l LogLevel) String() string  { return logLevelKind.show(l) }
func (f LogFormat) String() string { return logFormatKind.show(f) }

// Listens reports whether a port for clients or administrators uses TLS.
func (t TLS) Listens() bool { return t.Port != 0 || t.AdminPort != 0 }

// Versions returns the protocol versions that Protocols names, as redis.conf spells them; none means the default.
func (t TLS) Versions() []string {
	var versions []string
	for _, known := range tlsVersions {
		for word := range strings.FieldsSeq(t.Protocols) {
			if strings.EqualFold(word, known) {
				versions = append(versions, known)
				break
			}
		}
	}
	return versions
}
