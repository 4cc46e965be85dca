package machine

import (
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

var keyError = configs.Errorf

// Validate returns a *configs.Error for the first invalid value. The result depends on the values alone: a missing disk,
// address or key file stops one daemon, not the machine.
func (c *Config) Validate() error { return c.validate(false) }

func (c *Config) validate(withFiles bool) error {
	if err := c.validateMachine(); err != nil {
		return err
	}
	if err := c.validateDisks(); err != nil {
		return err
	}
	specs, err := c.plan()
	if err != nil {
		return err
	}
	for _, s := range specs {
		bad, ok := errors.AsType[*configs.Error](s.check())
		if ok && (withFiles || !daemon.IsPathKey(bad.Key)) {
			return keyError(c.sourceOf(s, bad.Key), "%s", bad.Why)
		}
		if len(s.ports) == 0 { // the error for a path has hidden this one
			return keyError(c.sourceOf(s, "listen"), "a HOST:PORT is required")
		}
	}
	return c.validatePorts(specs)
}

func (c *Config) validateMachine() error {
	ip, err := netip.ParseAddr(c.Address)
	switch bad := trust.CheckName(c.Name); {
	case bad != nil:
		return keyError("name", "%v", bad)
	case strings.TrimSpace(c.Zone) == "":
		return keyError("zone", "a name is required, such as the name of the machine or of its rack")
	case err != nil || ip.IsUnspecified() || ip.IsMulticast():
		return keyError("address", "%q is not an IP address of one machine: write it without a port or prefix length, such as 10.0.0.1", c.Address)
	case len(c.Roles) == 0:
		return keyError("roles", "at least one of metaserver, chunkserver, gateway and worker is required")
	case !filepath.IsAbs(c.Dir):
		return keyError("dir", "%q is not a full path", c.Dir)
	case !filepath.IsAbs(c.IdentityDir):
		return keyError("identity-dir", "%q is not a full path", c.IdentityDir)
	case c.StandaloneEtcd && c.RunsEtcd():
		return keyError("standalone-etcd", "it requires the key etcd, with the address of that etcd")
	}
	if _, err := trust.ParseRoles(c.Roles); err != nil {
		return keyError("roles", "%v", err)
	}
	for role := range c.Overrides {
		if _, ok := stopOrder[role]; !ok {
			return keyError("overrides."+role, "there is no such daemon")
		}
	}
	if _, ok := c.Overrides[roleChunkserver]["dir"]; ok {
		return keyError("overrides.chunkserver.dir", "set the key dir of each disk instead")
	}
	return nil
}

func (c *Config) validateDisks() error {
	if len(c.Disks) > 0 && !c.Has(trust.Chunkserver) {
		return keyError("disks", "a machine with disks needs the role chunkserver")
	}
	for i, d := range c.Disks {
		key := diskKey(i)
		dir := filepath.Clean(d.Dir)
		switch _, moved := d.Overrides["dir"]; {
		case d.Number < 1 || d.Number > DisksMax:
			return keyError(key+".number", "each disk needs a number from 1 to %d", DisksMax)
		case slices.ContainsFunc(c.Disks[:i], func(o Disk) bool { return o.Number == d.Number }):
			return keyError(key+".number", "another disk has the number %d: use %d", d.Number, c.NextDisk())
		case !filepath.IsAbs(d.Dir):
			return keyError(key+".dir", "each disk needs the full path of a directory, such as /srv/d1")
		case strings.HasPrefix(dir, "/dev/") && !strings.HasPrefix(dir, "/dev/shm/"):
			return keyError(key+".dir", "%q names a device, not a directory: remove the entry, and run ashlar disk add %s --format", d.Dir, d.Dir)
		case slices.ContainsFunc(c.Disks[:i], func(o Disk) bool { return filepath.Clean(o.Dir) == dir }):
			return keyError(key+".dir", "another disk has the directory %s", dir)
		case moved:
			return keyError(key+".overrides.dir", "set the key dir of the disk instead")
		}
	}
	return nil
}

// validatePorts rejects two daemons on one address.
func (c *Config) validatePorts(specs []*spec) error {
	var seen []Port
	owners := map[string]*spec{}
	for _, s := range specs {
		owners[s.name] = s
		for _, p := range s.ports {
			i := slices.IndexFunc(seen, func(o Port) bool { return overlap(o.Address, p.Address) })
			if i < 0 {
				seen = append(seen, p)
				continue
			}
			changed := p
			other := seen[i]
			if !c.overrides(s, p.key) && p.key != "portals" {
				changed, other = other, changed
			}
			return keyError(c.sourceOf(owners[changed.Daemon], changed.key), "%s would use %s, which %s uses too: choose another port",
				changed.Daemon, changed.Address, other.Daemon)
		}
	}
	return nil
}

// overlap reports whether two addresses cannot both be listened on.
func overlap(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	samePort := portA == portB && portA != "0"
	sameHost := hostA == hostB || configs.Wildcard(a) || configs.Wildcard(b)
	return samePort && sameHost
}

// sets reports whether overrides have a key such as "scrub.interval".
func sets(overrides map[string]any, key string) bool {
	first, rest, nested := strings.Cut(key, ".")
	v, ok := overrides[first]
	if sub, isMap := v.(map[string]any); nested && isMap {
		return sets(sub, rest)
	}
	return ok
}

// overrides reports whether the file overrides a key of a daemon.
func (c *Config) overrides(s *spec, key string) bool {
	return sets(c.Overrides[s.role], key) || s.role == roleChunkserver && sets(c.Disks[s.disk].Overrides, key)
}

// sourceOf returns the key of machine.yaml that determines a key of a daemon.
func (c *Config) sourceOf(s *spec, key string) string {
	switch {
	case s.role == roleChunkserver && sets(c.Disks[s.disk].Overrides, key):
		return diskKey(s.disk) + ".overrides." + key
	case !c.overrides(s, key) && slices.Contains([]string{"name", "zone", "portals", "etcd"}, key):
		return key
	}
	return "overrides." + s.role + "." + key
}
