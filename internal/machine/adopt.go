package machine

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"reflect"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Adopt sets the roles, the disks and the overrides of a configuration that has none, so that it generates exactly the given
// configurations. At most one may be given for each role but chunkserver.
func (c *Config) Adopt(daemons []daemon.Config) error {
	byName := map[string]daemon.Config{}
	roles := map[trust.Role]bool{}
	for _, d := range daemons {
		switch d := d.(type) {
		case *daemon.EtcdConfig:
			byName[roleEtcd] = d
			c.StandaloneEtcd = true
		case *daemon.MetaserverConfig:
			byName[roleMetaserver] = d
			roles[trust.Metaserver] = true
			c.Etcd = d.Etcd
		case *daemon.GatewayConfig:
			byName[roleGateway] = d
			roles[trust.Gateway] = true
			if !slices.Equal(d.Portals, []string{c.HostPort(PortGateway)}) {
				c.Portals = d.Portals
			}
		case *daemon.WorkerConfig:
			byName[roleWorker] = d
		case *daemon.ChunkserverConfig:
			disk := Disk{Number: c.numberFor(d.Listen), Dir: d.Dir}
			if d.Pool != defaults(roleChunkserver).(*daemon.ChunkserverConfig).Pool {
				disk.Pool = d.Pool
			}
			byName[disk.Name()] = d
			roles[trust.Chunkserver] = true
			c.Disks = append(c.Disks, disk)
		}
	}
	c.Roles = nil
	roles[trust.Worker] = byName[roleWorker] != nil && !roles[trust.Metaserver]
	for _, r := range trust.AllRoles {
		if roles[r] {
			c.Roles = append(c.Roles, string(r))
		}
	}
	slices.SortFunc(c.Disks, func(a, b Disk) int { return a.Number - b.Number })
	return c.overrideAll(byName)
}

// numberFor returns the number of the disk whose port a chunkserver has, if that is free.
func (c *Config) numberFor(listen string) int {
	_, text, _ := net.SplitHostPort(listen)
	port, _ := strconv.Atoi(text)
	n := port - PortChunkserver + 1
	if n < 1 || n > DisksMax || slices.ContainsFunc(c.Disks, func(d Disk) bool { return d.Number == n }) {
		return c.NextDisk()
	}
	return n
}

// overrideAll overrides each key that the daemons, given by name, would otherwise get with another value.
func (c *Config) overrideAll(byName map[string]daemon.Config) error {
	specs, err := c.plan()
	if err != nil {
		return err
	}
	c.Overrides = map[string]map[string]any{}
	for _, s := range specs {
		if byName[s.name] == nil { // the console, or a worker that is new
			continue
		}
		text, err := daemon.MarshalConfig(byName[s.name])
		if err != nil {
			return err
		}
		var want, generated yaml.Node
		if err := cmp.Or(yaml.Unmarshal(text, &want), yaml.Unmarshal([]byte(s.text), &generated)); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		switch keys := difference(plainMap(want.Content[0]), plainMap(generated.Content[0])); {
		case s.role == roleChunkserver:
			c.Disks[s.disk].Overrides = keys
		case len(keys) > 0:
			c.Overrides[s.role] = keys
		}
	}
	c.shareOverrides()
	return nil
}

// difference returns the keys of want that have another value in have.
func difference(want, have map[string]any) map[string]any {
	keys := map[string]any{}
	for key, v := range want {
		if reflect.DeepEqual(v, have[key]) {
			continue
		}
		if section, ok := v.(map[string]any); ok {
			v = difference(section, value[map[string]any](have, key, nil))
		}
		keys[key] = v
	}
	return keys
}

// shareOverrides moves the settings that all disks have in common to the role, so that a disk added later gets them too.
func (c *Config) shareOverrides() {
	if len(c.Disks) == 0 {
		return
	}
	shared := maps.Clone(c.Disks[0].Overrides)
	maps.DeleteFunc(shared, func(key string, v any) bool {
		return slices.Contains([]string{"listen", "advertise", "admin-listen", "capacity-bytes"}, key) ||
			slices.ContainsFunc(c.Disks, func(d Disk) bool { return !reflect.DeepEqual(d.Overrides[key], v) })
	})
	for _, d := range c.Disks {
		maps.DeleteFunc(d.Overrides, func(key string, _ any) bool { return shared[key] != nil })
	}
	if len(shared) > 0 {
		c.Overrides[roleChunkserver] = shared
	}
}

// DaemonAt returns the name of the daemon with the given role that would listen on an address, or the empty string.
func (c *Config) DaemonAt(role, address string) string {
	specs, _ := c.plan()
	for _, s := range specs {
		if s.role == role && slices.ContainsFunc(s.ports, func(p Port) bool { return overlap(p.Address, address) }) {
			return s.name
		}
	}
	return ""
}
