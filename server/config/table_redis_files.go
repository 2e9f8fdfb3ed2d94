package config

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"errors"
	"strings"
)

// RedisFiles selects the files of redis-server that a first start imports. Larder never writes them.
type RedisFiles struct {
	RDB           string
	AOF           string
	AOFDir        string
	LoadTruncated bool
	ClusterConfig string
}

var redisFilesTable = []Directive{
	{Name: "dbfilename", Flags: Mutable | Protected, Default: "dump.rdb",
		About:   "Name of Redis's RDB file in dir, which the first start imports.",
		setting: bindField(anyText{checkFileName}, func(v *Values) *string { return &v.RedisFiles.RDB })},
	{Name: "appendfilename", Default: "appendonly.aof",
		About:   "Name of Redis's append-only file in dir, which the first start imports.",
		setting: bindField(anyText{}, func(v *Values) *string { return &v.RedisFiles.AOF })},
	{Name: "appenddirname", Default: "appendonlydir",
		About:   "Name of the directory in dir that has the append-only files of Redis 7.0 or later.",
		setting: bindField(anyText{}, func(v *Values) *string { return &v.RedisFiles.AOFDir })},
	{Name: "aof-load-truncated", Flags: Mutable, Default: "yes",
		About:   "Whether the first start imports an append-only file whose last command is truncated.",
		setting: bindField(yesNo{}, func(v *Values) *bool { return &v.RedisFiles.LoadTruncated })},
	{Name: "cluster-config-file", Default: "nodes.conf",
		About:   "Name of Redis Cluster's file in dir. The first start exits if it lists other nodes.",
		setting: bindField(anyText{}, func(v *Values) *string { return &v.RedisFiles.ClusterConfig })},
}

func checkFileName(s string) error {
	if strings.ContainsRune(s, '/') {
		return errors.New("dbfilename can't be a path, just a filename")
	}
	return nil
}
