package worker

import (
	"github.com/ashlar-storage/ashlar/configs"
)

// Config is the configuration of a worker.
type Config struct {
	// Name identifies the worker in the cluster. Empty selects the host name.
	Name string `yaml:"name"`
	// Listen is the HOST:PORT for exports, imports and the fetches of fills. Empty disables them on this worker.
	Listen string `yaml:"listen"`
	// Advertise is the HOST:PORT at which others reach Listen. Empty selects Listen.
	Advertise string `yaml:"advertise"`
	// Metaservers lists the HOST:PORT addresses of the metaservers. A machine with a certificate also uses the learned ones.
	Metaservers []string `yaml:"metaservers"`
	// Bandwidth limits the traffic to all repositories, and separately from them, in bytes per second. 0 is no limit.
	Bandwidth int64 `yaml:"bandwidth-bytes"`
}

// bandwidthMin is the lowest limit, in bytes per second. A lower number is probably meant in another unit.
const bandwidthMin = 64 << 10

// Default returns the configuration that applies without a configuration file.
func Default() Config {
	return Config{Listen: "127.0.0.1:7470", Metaservers: []string{"127.0.0.1:7400"}}
}

// Validate returns an error that names the key of the first invalid value.
func (c *Config) Validate() error {
	switch {
	case len(c.Metaservers) == 0:
		return configs.Errorf("metaservers", "at least one HOST:PORT is required")
	case c.Bandwidth != 0 && c.Bandwidth < bandwidthMin:
		return configs.Errorf("bandwidth-bytes", "%d is less than 64 KiB per second: add a unit, such as 50MiB, or use 0 for no limit", c.Bandwidth)
	}
	for _, a := range c.Metaservers {
		if err := configs.Address("metaservers", a); err != nil {
			return err
		}
	}
	if c.Listen == "" {
		return nil
	}
	if err := configs.Listen("listen", c.Listen); err != nil {
		return err
	}
	if c.Advertise != "" {
		return configs.Address("advertise", c.Advertise)
	}
	if configs.Wildcard(c.Listen) {
		return configs.Errorf("advertise", "listen is the wildcard address %s, so the address at which others reach this worker is required", c.Listen)
	}
	return nil
}
