// Package machine runs all daemons of one machine as child processes, from one configuration file.
package machine

// DefaultFile is the configuration file that "ashlar setup" writes.
const DefaultFile = "/etc/ashlar/machine.yaml"

// Config is the content of machine.yaml.
type Config struct {
	// Name is the name of the machine, of its metaserver and of its gateway.
	Name string `yaml:"name"`
	// Zone is the failure domain of the machine's disks.
	Zone string `yaml:"zone"`
	// Address is the IP address for traffic within the cluster.
	Address string `yaml:"address"`
	// Portals are the HOST:PORT addresses for hosts. If empty, the gateway listens on port 3260 of Address.
	Portals []string `yaml:"portals,omitempty"`
	// Roles has one or more of metaserver, chunkserver and gateway.
	Roles []string `yaml:"roles"`
	// Dir holds the data of the metaserver, etcd and the console, and the generated configuration files.
	Dir string `yaml:"dir"`
	// IdentityDir holds the machine's certificate and the addresses of the cluster.
	IdentityDir string `yaml:"identity-dir"`
	// Etcd lists the endpoints of an external etcd. If empty, the cluster uses the built-in one.
	Etcd []string `yaml:"etcd,omitempty"`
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
