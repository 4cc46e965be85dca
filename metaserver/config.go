package metaserver

import (
	"bytes"
	"cmp"
	"net"
	"regexp"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Config is the configuration of a metaserver. Default returns the values for a cluster of three zones.
type Config struct {
	// Name is the display name of the metaserver. It defaults to the advertised address.
	Name string `yaml:"name"`
	// Listen is the HOST:PORT of the gRPC services.
	Listen string `yaml:"listen"`
	// Advertise is the HOST:PORT at which others reach the metaserver. It defaults to Listen, and is required if Listen
	// is a wildcard address.
	Advertise string `yaml:"advertise"`
	// Dir is the data directory, which is created if it is missing; empty means none. It records the etcd lease of the
	// process, so that a restart after a kill need not wait for that lease to expire. It also holds the cluster id and
	// the newest metadata backup. Each metaserver needs its own directory.
	Dir string `yaml:"dir"`
	// Etcd lists the etcd members, each as HOST:PORT or a URL.
	Etcd []string `yaml:"etcd"`
	// BuiltinEtcd means that Etcd names a daemon of the built-in etcd. The other members are learned from the cluster.
	BuiltinEtcd bool `yaml:"builtin-etcd"`
	// EtcdCA is a PEM file with the certificate authorities that sign etcd's certificates; empty means the system's.
	// EtcdCert and EtcdKey are the files with the client certificate for etcd and its private key; empty means none.
	EtcdCA   string `yaml:"etcd-ca"`
	EtcdCert string `yaml:"etcd-cert"`
	EtcdKey  string `yaml:"etcd-key"`
	// EtcdUser is the user name for an etcd with authentication, and EtcdPasswordFile is a file with its password.
	EtcdUser         string `yaml:"etcd-user"`
	EtcdPasswordFile string `yaml:"etcd-password-file"`
	// Cluster is the cluster's name in etcd. All keys are below /ashlar/CLUSTER.
	Cluster string `yaml:"cluster"`
	// Lease is the TTL of the election lease in etcd, in whole seconds. A metaserver that was killed, and not restarted
	// on its Dir, is replaced after this time, or after a minute while etcd is slow.
	Lease time.Duration `yaml:"lease"`
	// SealKeyFile holds the key that encrypts CHAP secrets in etcd: 32 bytes or 64 hexadecimal digits, the same on
	// every metaserver. If it is empty, the key that the machine received when it joined is used. Without any key, CHAP
	// secrets are rejected. It may be a recovery key file. A key that has replaced it is in the identity directory.
	SealKeyFile string `yaml:"seal-key-file"`
	// AcceptLostSecrets lets the metaserver become active even if it cannot decrypt any of the stored CHAP secrets. The
	// hosts that use them are then refused.
	AcceptLostSecrets bool `yaml:"accept-lost-secrets"`
	// LoopbackBackupAdmin lets anonymous callers on loopback make the LoopbackCalls in a mixed cluster. It is meant for
	// "ashlar dev", and requires that Listen is a loopback address.
	LoopbackBackupAdmin bool `yaml:"loopback-backup-admin"`
	// DevDir is the directory of "ashlar dev", which sets it. The status then gives the advice for such a cluster.
	DevDir string `yaml:"dev-dir"`
	// Replicas is the replica count of a new pool.
	Replicas int `yaml:"replicas"`
	// GrowReplicas lets a new pool start with one replica if it lacks the zones for Replicas. It gains the others by
	// itself as zones are added.
	GrowReplicas bool `yaml:"grow-replicas"`
	// CopysetsPerChunkserver is the number of copysets of a chunkserver with average capacity.
	CopysetsPerChunkserver int `yaml:"copysets-per-chunkserver"`
	// CopysetSettle is how long no new chunkserver must have registered before copysets are created.
	CopysetSettle time.Duration `yaml:"copyset-settle"`
	// DownAfter is the time without a heartbeat after which a chunkserver or gateway is considered down.
	DownAfter time.Duration `yaml:"down-after"`
	// RecoverAfter is how long a chunkserver may be down before its replicas are rebuilt on others; 0 means never.
	RecoverAfter time.Duration `yaml:"recover-after"`
	// Operations limits the concurrent peer replacements in the cluster; 0 means one for each chunkserver that is up, and
	// at least 8. OperationsPerChunkserver limits those that copy from or to one chunkserver.
	Operations               int `yaml:"operations"`
	OperationsPerChunkserver int `yaml:"operations-per-chunkserver"`
	// Balance enables rebalancing, which moves replicas from fuller disks to emptier ones.
	Balance bool `yaml:"balance"`
	// LeaderMoves is the minimum interval between leader transfers for balancing; 0 disables them.
	LeaderMoves time.Duration `yaml:"leader-moves"`
	// TrashKeep is how long a deleted volume can be undeleted; 0 disables the trash.
	TrashKeep time.Duration `yaml:"trash-keep"`
	// AuditMaxBytes is the capacity of the audit log; 0 means the default. A caller whose entries take more than the
	// remaining free space cannot make changes, except for root on a metaserver.
	AuditMaxBytes int64 `yaml:"audit-max-bytes"`
	// NotifyAfter is how long an alarm has to be raised, or to be gone, before the channels are notified; 0
	// means the default.
	NotifyAfter time.Duration `yaml:"notify-after"`
}

// Default returns the default configuration.
func Default() Config {
	return Config{
		Listen:                   "127.0.0.1:7400",
		Dir:                      "/var/lib/ashlar/metaserver",
		Etcd:                     []string{"127.0.0.1:2379"},
		Cluster:                  "main",
		Lease:                    5 * time.Second,
		Replicas:                 3,
		CopysetsPerChunkserver:   100,
		CopysetSettle:            3 * time.Second,
		DownAfter:                5 * time.Second,
		RecoverAfter:             10 * time.Minute,
		OperationsPerChunkserver: 2,
		Balance:                  true,
		LeaderMoves:              2 * time.Second,
		TrashKeep:                24 * time.Hour,
		AuditMaxBytes:            metastore.DefaultAuditMax,
		NotifyAfter:              defaultNotifyAfter,
	}
}

// trashKeepMax is the maximum of TrashKeep, one year.
const trashKeepMax = 365 * 24 * time.Hour

// defaultNotifyAfter is longer than the restart of a daemon.
const defaultNotifyAfter = 30 * time.Second

// auditBytesMin is the minimum of AuditMaxBytes.
const auditBytesMin = 64 << 10

var clusterForm = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._\-]{0,62}$`) })

// Validate returns an error that names the key of the first invalid value.
func (c *Config) Validate() error {
	if err := configs.Listen("listen", c.Listen); err != nil {
		return err
	}
	if c.Advertise == "" {
		if configs.Wildcard(c.Listen) {
			return configs.Errorf("advertise", "required because listen %q is a wildcard: set the HOST:PORT at which others reach this metaserver", c.Listen)
		}
	} else if err := configs.Address("advertise", c.Advertise); err != nil {
		return err
	} else if configs.Wildcard(c.Advertise) {
		return configs.Errorf("advertise", "%q is a wildcard: set the HOST:PORT at which others reach this metaserver", c.Advertise)
	}
	etcd := c.etcd(nil, nil)
	if err := etcd.Check(); err != nil {
		return err
	}
	switch {
	case c.LoopbackBackupAdmin && !c.ListensOnLoopback():
		return configs.Errorf("loopback-backup-admin", "it is only for a trial cluster on one machine, but listen %q is not a loopback address", c.Listen)
	case len(c.Etcd) == 0:
		return configs.Errorf("etcd", "the address of at least one etcd member is required")
	case !clusterForm().MatchString(c.Cluster):
		return configs.Errorf("cluster", "%q is not a name of at most 63 letters, digits, '.', '_' and '-'", c.Cluster)
	case c.Lease < 2*time.Second || c.Lease > time.Minute || c.Lease%time.Second != 0:
		return configs.Errorf("lease", "%v is not a whole number of seconds from 2s to 60s", c.Lease)
	case c.Replicas == 2:
		return configs.Errorf("replicas", "2 is not an odd number from 1 to 7: choose two replicas for each pool, with ashlar pool set POOL --replicas 2")
	case c.Replicas < 1 || c.Replicas > 7 || c.Replicas%2 == 0:
		return configs.Errorf("replicas", "%d is not an odd number from 1 to 7", c.Replicas)
	case c.CopysetsPerChunkserver < 1 || c.CopysetsPerChunkserver > 1000:
		return configs.Errorf("copysets-per-chunkserver", "%d is not between 1 and 1000", c.CopysetsPerChunkserver)
	case c.CopysetSettle < 0 || c.CopysetSettle > time.Hour:
		return configs.Errorf("copyset-settle", "%v is not between 0s and 1h", c.CopysetSettle)
	case c.DownAfter < time.Second || c.DownAfter > time.Hour:
		return configs.Errorf("down-after", "%v is not between 1s and 1h", c.DownAfter)
	case c.RecoverAfter != 0 && c.RecoverAfter < c.DownAfter:
		return configs.Errorf("recover-after", "%v is less than down-after, %v (0s: never)", c.RecoverAfter, c.DownAfter)
	case c.Operations < 0 || c.Operations > 1000:
		return configs.Errorf("operations", "%d is not between 1 and 1000 (0: automatic)", c.Operations)
	case c.OperationsPerChunkserver < 1 || c.OperationsPerChunkserver > 100:
		return configs.Errorf("operations-per-chunkserver", "%d is not between 1 and 100", c.OperationsPerChunkserver)
	case c.LeaderMoves < 0:
		return configs.Errorf("leader-moves", "%v is negative", c.LeaderMoves)
	case c.TrashKeep < 0 || c.TrashKeep > trashKeepMax:
		return configs.Errorf("trash-keep", "%v is not between 0s and %v", c.TrashKeep, trashKeepMax)
	case c.AuditMaxBytes != 0 && c.AuditMaxBytes < auditBytesMin:
		return configs.Errorf("audit-max-bytes", "%d is less than %d", c.AuditMaxBytes, auditBytesMin)
	case c.NotifyAfter != 0 && c.NotifyAfter < time.Second || c.NotifyAfter > time.Hour:
		return configs.Errorf("notify-after", "%v is not between 1s and 1h", c.NotifyAfter)
	}
	_, err := c.sealKey()
	return err
}

// etcd returns the options for connecting to etcd.
func (c *Config) etcd(id *trust.Identity, log *zap.Logger) etcdclient.Options {
	return etcdclient.Options{
		Endpoints: c.etcdEndpoints(), CA: c.EtcdCA, Cert: c.EtcdCert, Key: c.EtcdKey, User: c.EtcdUser, PasswordFile: c.EtcdPasswordFile,
		Builtin: c.BuiltinEtcd, Identity: id, Log: log,
	}
}

// ListensOnLoopback reports whether only this machine can reach Listen.
func (c *Config) ListensOnLoopback() bool {
	host, _, _ := net.SplitHostPort(c.Listen) // an invalid address has no host
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// LoopbackCalls returns the names of the admin calls that LoopbackBackupAdmin permits, or nil if it is not set.
func (c *Config) LoopbackCalls() []string {
	if !c.LoopbackBackupAdmin {
		return nil
	}
	return []string{
		"AddRepository", "UpdateRepository", "RemoveRepository", "DeleteBackup", "DeleteOrphanedBackups", "RecoverCluster",
		"ScanLuns", "CreateFromLuns", "ReleaseLuns", "ChangeFill",
	}
}

// sealKey reads seal-key-file. The result is zero without that setting.
func (c *Config) sealKey() (recoverykey.Key, error) {
	if c.SealKeyFile == "" {
		return recoverykey.Key{}, nil
	}
	text, err := format.ReadFile(c.SealKeyFile, recoverykey.SizeMax)
	if err != nil {
		return recoverykey.Key{}, configs.Errorf("seal-key-file", "%v: if this machine has joined with the role metaserver, remove this setting: the cluster's key is "+
			"seal.key in identity-dir. Otherwise copy the file from another metaserver or, for the first metaserver of a new cluster, "+
			"create one with \"(umask 077; openssl rand -hex 32 > FILE)\" and use it on every metaserver", err)
	}
	key, err := recoverykey.Parse(text)
	if err != nil && !bytes.Contains(text, []byte("recovery key")) {
		_, err = trust.ParseSealKey(text) // its error says how to create a key
	}
	if err != nil {
		return recoverykey.Key{}, configs.Errorf("seal-key-file", "%s: %v", c.SealKeyFile, err)
	}
	return key, nil
}

// advertised returns the address at which others reach the metaserver.
func (c *Config) advertised() string {
	return cmp.Or(c.Advertise, c.Listen)
}

// name returns the display name of the metaserver.
func (c *Config) name() string {
	return cmp.Or(c.Name, c.advertised())
}
