package machine

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// DefaultFile is the configuration file that "ashlar setup" writes.
	DefaultFile = "/etc/ashlar/machine.yaml"
	// DefaultDir is the default of Config.Dir.
	DefaultDir = "/var/lib/ashlar"
	// DisksMax is the highest number of a disk.
	DisksMax = 100
)

// Config is the content of machine.yaml.
type Config struct {
	// Name is the name of the machine, and of its metaserver, gateway and worker.
	Name string `yaml:"name"`
	// Zone is the failure domain of the machine's disks.
	Zone string `yaml:"zone"`
	// Address is the IP address for traffic within the cluster.
	Address string `yaml:"address"`
	// Portals are the HOST:PORT addresses for hosts. If empty, the gateway listens on port 3260 of Address.
	Portals []string `yaml:"portals,omitempty"`
	// Roles has one or more of metaserver, chunkserver, gateway and worker. The role metaserver includes a worker.
	Roles []string `yaml:"roles"`
	// Dir holds the data of the metaserver, etcd and the console, and the generated configuration files.
	Dir string `yaml:"dir"`
	// IdentityDir holds the machine's certificate and the addresses of the cluster.
	IdentityDir string `yaml:"identity-dir"`
	// Etcd lists the endpoints of an external etcd. If empty, the cluster uses the built-in one.
	Etcd []string `yaml:"etcd,omitempty"`
	// Open lets the daemons run without a certificate, as in an adopted cluster that was never closed.
	Open bool `yaml:"open,omitempty"`
	// StandaloneEtcd runs the single-member etcd of an adopted cluster, which the metaservers reach as an external one.
	StandaloneEtcd bool `yaml:"standalone-etcd,omitempty"`
	// Disks has one entry for each chunkserver.
	Disks []Disk `yaml:"disks"`
	// Overrides replaces keys in the generated configuration of the daemons, by role.
	Overrides map[string]map[string]any `yaml:"overrides,omitempty"`
}

// Disk is the directory of one chunkserver.
type Disk struct {
	// Number is unique on the machine, starts at 1, and determines the chunkserver's ports.
	Number int `yaml:"number"`
	// Dir is the chunkserver's data directory.
	Dir string `yaml:"dir"`
	// Pool is the chunkserver's pool. If empty, it is the pool "default".
	Pool string `yaml:"pool,omitempty"`
	// Overrides replaces keys in the generated configuration of this chunkserver.
	Overrides map[string]any `yaml:"overrides,omitempty"`
}

// Default returns a configuration that still needs a name, a zone and an address.
func Default() *Config {
	c := &Config{Dir: DefaultDir, IdentityDir: trust.DefaultDir}
	for _, r := range trust.Roles {
		c.Roles = append(c.Roles, string(r))
	}
	return c
}

// Has reports whether the machine has a role.
func (c *Config) Has(r trust.Role) bool { return slices.Contains(c.Roles, string(r)) }

// NextDisk returns the lowest number that no disk has.
func (c *Config) NextDisk() int {
	n := 1
	for slices.ContainsFunc(c.Disks, func(d Disk) bool { return d.Number == n }) {
		n++
	}
	return n
}

// Name returns the name of the disk's daemon.
func (d Disk) Name() string { return fmt.Sprintf("%s-%d", roleChunkserver, d.Number) }

// ConsoleDir returns the directory with the console's certificate.
func (c *Config) ConsoleDir() string { return filepath.Join(c.Dir, "console") }

// runFile returns the path of a file that the supervisor writes.
func (c *Config) runFile(name string) string { return filepath.Join(c.Dir, "run", name) }
