package transcript

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/internal/backup/worker"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func startCluster(c *Call) error {
	cfg := testcluster.Default()
	if slices.Contains(c.Args, "small") {
		cfg = testcluster.Small()
	}
	cfg.Site = len(c.sites)
	name := string(rune('a' + len(c.sites)))
	counts := map[string]*int{"metaservers": &cfg.Metaservers, "chunkservers": &cfg.Chunkservers, "gateways": &cfg.Gateways, "workers": &cfg.Workers}
	settings := map[string][]string{}
	for _, arg := range c.Args {
		key, value, _ := strings.Cut(arg, "=")
		role, setting, _ := strings.Cut(arg, ".")
		var err error
		switch {
		case arg == "small":
		case arg == "open":
			cfg.Open = true
		case arg == "two-replicas":
			cfg.TwoReplicas = true
		case key == "name":
			name = value
		case key == "disk":
			cfg.DiskSize, err = format.ParseSize(value)
		case key == "seed":
			cfg.Seed, err = strconv.ParseUint(value, 10, 64)
		case counts[key] != nil:
			*counts[key], err = strconv.Atoi(value)
		case counts[role+"s"] != nil:
			settings[role] = append(settings[role], setting)
		default:
			return mistakef("unknown setting %q", arg)
		}
		if err != nil {
			return mistakef("%s: %w", arg, err)
		}
	}
	cfg.Metaserver = func(m *metaserver.Config) { c.configure(m, settings["metaserver"]) }
	cfg.Chunkserver = func(s *chunkserver.Config) { c.configure(s, settings["chunkserver"]) }
	cfg.Gateway = func(g *gateway.Config) { c.configure(g, settings["gateway"]) }
	cfg.Worker = func(w *worker.Config) { c.configure(w, settings["worker"]) }
	c.Adopt(name, testcluster.New(c.t, cfg))
	return nil
}

// configure applies settings such as raft.tick=50ms to a daemon's configuration. Sizes are in bytes.
func (s *Script) configure(cfg any, settings []string) {
	for _, setting := range settings {
		key, text, _ := strings.Cut(setting, "=")
		for _, part := range slices.Backward(strings.Split(key, ".")) {
			text = fmt.Sprintf("{%s: %s}", part, cmp.Or(text, `""`))
		}
		decoder := yaml.NewDecoder(strings.NewReader(text))
		decoder.KnownFields(true)
		if err := decoder.Decode(cfg); err != nil {
			s.t.Fatalf("%s: %v", setting, err)
		}
	}
}

// add adds a machine or a daemon, and prints its name. Only a disk takes settings.
func add(c *Call) error {
	cluster := c.Cluster()
	var name string
	switch c.Args[0] {
	case "machine":
		var roles []trust.Role
		for _, role := range c.Args[1:] {
			roles = append(roles, trust.Role(role))
		}
		name = cluster.AddMachine(roles...).Name
	case "disk":
		name = cluster.AddChunkserver(c.machine(c.arg(1)), func(s *testcluster.Chunkserver) { c.configure(&s.Config, c.Args[2:]) }).Name
	case "gateway":
		name = cluster.AddGateway(c.machine(c.arg(1))).Name
	case "worker":
		name = cluster.AddWorker(c.machine(c.arg(1))).Name
	case "metaserver":
		name = cluster.AddMetaserver(c.machine(c.arg(1))).Name
	default:
		return mistakef("cannot add a %s", c.Args[0])
	}
	_, err := fmt.Fprintln(c.Stdout, name)
	return err
}

func (s *Script) machine(name string) *testcluster.Machine {
	return find(s, name, s.Cluster().Machines, func(m *testcluster.Machine) string { return m.Name })
}

func (s *Script) daemon(name string) *testcluster.Daemon {
	if name == "active" {
		return s.Cluster().Active().Daemon
	}
	return s.Cluster().Daemon(name)
}

// find returns the element with a name, or ends the test.
func find[T any](s *Script, name string, all []T, nameOf func(T) string) T {
	n := slices.IndexFunc(all, func(x T) bool { return nameOf(x) == name })
	if n < 0 {
		s.t.Fatalf("the cluster has no %q of that kind", name)
	}
	return all[n]
}
