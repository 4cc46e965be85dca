package daemon

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.yaml.in/yaml/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// configSection is a mapping in a configuration file. The top level has no name.
type configSection struct {
	Name, Comment string
	Keys          []configKey
}

type configKey struct {
	Name, Variable, Default, Comment string
	Flag                             bool
}

func TestReferenceConfiguration(t *testing.T) {
	var daemons []map[string]any
	var keys []string
	machine := machineKeys(t)
	for _, key := range machine {
		keys = append(keys, "machine "+key.Name)
	}
	for _, r := range []Role{Metaserver, Chunkserver, Gateway, Worker, Etcd} {
		sections := configSections(t, r)
		daemons = append(daemons, map[string]any{"Name": r.Name, "Sections": sections})
		for _, section := range sections {
			for _, key := range section.Keys {
				keys = append(keys, r.Name+" "+key.Name)
			}
		}
	}
	if len(daemons) != len(Roles) {
		t.Errorf("the page has %d of %d daemons: add the new one here and to TestReferenceMetrics, then run make reference", len(daemons), len(Roles))
	}
	reference.Released(t, "configuration-keys", keys)
	reference.Page(t, "configuration.md", map[string]any{"Machine": machine, "Daemons": daemons})
}

// machineKeys describes the keys of configs/machine.yaml. A test of package machine checks that the file has all keys, with
// their defaults.
func machineKeys(t *testing.T) (keys []configKey) {
	text, err := os.ReadFile(reference.Path(t, "configs/machine.yaml"))
	var file yaml.Node
	if err := errors.Join(err, yaml.Unmarshal(text, &file)); err != nil {
		t.Fatal(err)
	}
	for pair := range slices.Chunk(file.Content[0].Content, 2) {
		key := configKey{Name: pair[0].Value, Comment: strings.TrimPrefix(strings.ReplaceAll(pair[0].HeadComment, "\n# ", " "), "# ")}
		var list []string
		switch {
		case strings.Contains(key.Comment, "Required."):
			key.Default = "none"
		case pair[1].Decode(&list) == nil:
			key.Default = configDefault(key.Name, list)
		default:
			key.Default = configDefault(key.Name, pair[1].Value)
		}
		keys = append(keys, key)
	}
	return keys
}

// configSections describes the keys that a daemon accepts, in the order and with the comments of its file in configs/.
func configSections(t *testing.T, r Role) []configSection {
	name := "configs/" + r.Name + ".yaml"
	text, err := os.ReadFile(reference.Path(t, name))
	var file yaml.Node
	if err := errors.Join(err, yaml.Unmarshal(text, &file)); err != nil {
		t.Fatal(err)
	}
	nested, err := toMap(r.Config())
	if err != nil {
		t.Fatal(err)
	}
	defaults := flatten("", nested)
	flags := Command(r).Flags()
	sections := []configSection{{}}
	mappings := []*yaml.Node{file.Content[0]}
	for i := 0; i < len(sections); i++ { // the loop appends
		for pair := range slices.Chunk(mappings[i].Content, 2) {
			key := strings.TrimPrefix(sections[i].Name+"."+pair[0].Value, ".")
			comment := strings.TrimPrefix(strings.ReplaceAll(pair[0].HeadComment, "\n# ", " "), "# ")
			if pair[1].Kind == yaml.MappingNode {
				sections = append(sections, configSection{Name: key, Comment: comment})
				mappings = append(mappings, pair[1])
			} else if value, ok := defaults[key]; ok && comment != "" {
				variable := envPrefix + "_" + strings.ToUpper(envNames.Replace(key))
				sections[i].Keys = append(sections[i].Keys, configKey{key, variable, configDefault(key, value), comment, flags.Lookup(key) != nil})
				delete(defaults, key)
			}
		}
	}
	for key := range defaults {
		t.Errorf("the %s accepts the key %s: add it to %s with a comment above it, then run make reference", r.Name, key, name)
	}
	return sections
}

// configDefault formats a default value as Markdown.
func configDefault(key string, value any) string {
	text := fmt.Sprint(value)
	switch v := value.(type) {
	case []string:
		text = strings.Join(v, ",")
	case time.Duration:
		text = regexp.MustCompile(`([hm])(0m)?0s$`).ReplaceAllString(text, "$1")
	case int64:
		if strings.HasSuffix(key, "-bytes") && v > 0 {
			text = strings.ReplaceAll(strings.TrimSuffix(reference.Size(v), "bytes"), " ", "")
		}
	}
	if text == "" {
		return "empty"
	}
	return "`" + text + "`"
}

// TestReferenceMetrics takes the metrics from a small cluster, because only a collected metric has a type. The cluster has
// a standby metaserver, a volume that a host uses, a backup and a standby volume, so that every registered metric has a value.
func TestReferenceMetrics(t *testing.T) {
	etcd := Etcd.Config().(*EtcdConfig)
	etcd.Dir = t.TempDir()
	etcd.Listen = freeport.Address(t)
	etcd.PeerListen = freeport.Address(t)
	startDaemon(t, etcd)
	sealKey := t.TempDir() + "/seal.key"
	if err := os.WriteFile(sealKey, []byte(strings.Repeat("ab", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	startMetaserver := func() (string, *prometheus.Registry) {
		c := Metaserver.Config().(*MetaserverConfig)
		c.Dir, c.Listen, c.Etcd, c.SealKeyFile = t.TempDir(), freeport.Address(t), []string{etcd.Listen}, sealKey
		c.Replicas = 1
		c.CopysetsPerChunkserver = 1
		c.CopysetSettle = 0
		c.Lease, c.DownAfter = time.Minute, time.Minute // no failover on a busy machine
		return c.Listen, startDaemon(t, c)
	}
	meta, active := startMetaserver()
	c := Chunkserver.Config().(*ChunkserverConfig)
	c.Dir = t.TempDir()
	c.Listen = freeport.Address(t)
	c.Metaservers = []string{meta}
	c.Capacity = 4 << 30
	c.Reserve = 64 << 20
	chunkserver := startDaemon(t, c)
	g := Gateway.Config().(*GatewayConfig)
	g.Portals = []string{freeport.Address(t)}
	g.Metaservers = []string{meta}
	gateway := startDaemon(t, g)
	new(handover).register(gateway)
	useVolume(t, meta, g.Portals[0])
	backups := t.TempDir() // it is removed after the worker has stopped
	w := Worker.Config().(*WorkerConfig)
	w.Listen = freeport.Address(t)
	w.Metaservers = []string{meta}
	worker := startDaemon(t, w)
	useRepositories(t, meta, backups)
	_, standby := startMetaserver()

	common := prometheus.NewRegistry()
	registerTrust(env{registry: common, identity: openIdentity(t, etcd)})
	page := map[string]map[string]metricRow{}
	for name, r := range map[string]*prometheus.Registry{"common": common, "active": active, "chunkserver": chunkserver, "gateway": gateway, "worker": worker} {
		waitUntil(t, "every metric ("+name+") has a value; extend this test, then run make reference", func() error {
			page[name] = gatherRows(t, r)
			maps.Copy(page[name], gatherRows(t, sampleDrive(r)))
			return checkComplete(r, page[name])
		})
	}
	waitUntil(t, "the standby knows the members of etcd", func() error {
		page["standby"] = gatherRows(t, standby)
		if page["standby"]["ashlar_metaserver_etcd_size_bytes"].Name == "" {
			return errors.New("no member")
		}
		return nil
	})
	for name := range page["standby"] {
		delete(page["active"], name)
	}
	var names []string
	for _, rows := range page {
		for _, row := range rows {
			names = append(names, row.Name+" "+row.Type)
			for _, label := range row.labelNames {
				names = append(names, row.Name+" label "+label)
			}
		}
	}
	reference.Released(t, "metrics", names)
	reference.Page(t, "metrics.md", page)
}

// waitUntil waits until a check passes.
var waitUntil = testenv.Poll{Every: 20 * time.Millisecond}.Succeeds

func openIdentity(t *testing.T, c Config) *trust.Identity {
	id, err := trust.Open("", c.member().role, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// startDaemon runs a daemon until the test ends, and returns a registry with only its own metrics.
func startDaemon(t *testing.T, c Config) *prometheus.Registry {
	e := env{log: zap.NewNop(), registry: prometheus.NewRegistry(), identity: openIdentity(t, c)}
	e.volumeRegistry = e.registry
	d, err := c.build(e)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background()) // not t.Context: the daemons stop in reverse order
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := d.Run(ctx); ctx.Err() == nil {
			t.Errorf("%s stopped: %v", c.member().name, err)
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
	waitUntil(t, c.member().name+" is ready", d.Ready)
	return e.registry
}

// useVolume creates a volume with a limit, and reads from it. The host stays logged in until the test ends.
func useVolume(t *testing.T, meta, portal string) {
	const iqn = "iqn.2026-11.com.example:t"
	client, err := metaclient.Dial([]string{meta}, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx := t.Context()
	admin := client.Admin()
	failure := func(_ any, err error) error { return err }
	waitUntil(t, "the pool has a copyset", func() error {
		return failure(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20, LogicalBlock: 512}))
	})
	if err := errors.Join(
		failure(admin.LimitVolume(ctx, &metav1.LimitVolumeRequest{Name: "v", Iops: new(uint64(1000))})),
		failure(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})),
		failure(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"})),
		failure(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})),
	); err != nil {
		t.Fatal(err)
	}
	var host *wire.Host
	waitUntil(t, "the gateway exports the volume", func() error {
		host, err = wire.Open(ctx, portal, wire.Login{Initiator: "iqn.2026-11.com.example:host", Target: iqn})
		return err
	})
	t.Cleanup(host.Close)
	if err := host.Ready(); err != nil {
		t.Fatal(err)
	}
	read, err := host.Do([]byte{0x28, 0, 0, 0, 0, 0, 0, 0, 1, 0}, 512, nil) // READ (10) of block 0
	if err := errors.Join(err, read.Err()); err != nil {
		t.Fatal(err)
	}
}

// useRepositories backs up the volume, and follows a backup in the sample repository, which another cluster wrote.
func useRepositories(t *testing.T, meta, dir string) {
	sample := reference.Path(t, "internal/backup/repository/testdata/format-1")
	keyText, err := os.ReadFile(sample + "/key")
	if err != nil {
		t.Fatal(err)
	}
	key, err := repository.ParseKey(keyText)
	if err != nil {
		t.Fatal(err)
	}
	client, err := metaclient.Dial([]string{meta}, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx := t.Context()
	admin := client.Admin()
	failure := func(_ any, err error) error { return err }
	waitUntil(t, "the worker is up", func() error {
		return failure(admin.AddRepository(ctx, &metav1.AddRepositoryRequest{Name: "own", Access: &metav1.RepositoryAccess{Url: dir, Key: key[:]}}))
	})
	if err := errors.Join(
		failure(admin.CreateBackup(ctx, &metav1.CreateBackupRequest{Volumes: []string{"v"}})),
		failure(admin.AddRepository(ctx, &metav1.AddRepositoryRequest{
			Name: "sample", ReadOnly: true, Access: &metav1.RepositoryAccess{Url: sample + "/repository", Key: key[:]},
		})),
		failure(admin.CreateStandby(ctx, &metav1.CreateStandbyRequest{Repository: "sample", Cluster: "aaaa"})),
	); err != nil {
		t.Fatal(err)
	}

	// A fill does not end while its source is missing.
	backup := &metav1.BackupSelector{Repository: "own", Volume: "v", Id: "latest"}
	waitUntil(t, "the backup has ended", func() error {
		return failure(admin.VerifyBackup(ctx, &metav1.VerifyBackupRequest{Backup: backup}))
	})
	data, _ := filepath.Glob(dir + "/*/*/data") // the pattern is valid
	for _, packs := range data {
		err = errors.Join(err, os.RemoveAll(packs))
	}
	live := &metav1.RestoreLiveRequest{Restore: &metav1.RestoreBackupRequest{Backup: backup, Suffix: "-live"}}
	if err := errors.Join(err, failure(admin.RestoreLive(ctx, live))); err != nil {
		t.Fatal(err)
	}
}

type metricRow struct {
	Name, Type, Labels, Help string
	labelNames               []string
}

// openLabels are the labels whose values the page does not list.
var openLabels = []string{"id", "member", "repository", "volume", "volume_id", "volumes", "disk", "machine", "device", "model", "serial"}

// gatherRows returns the metrics that have a value, by name.
func gatherRows(t *testing.T, r *prometheus.Registry) map[string]metricRow {
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]metricRow{}
	for _, f := range families {
		values := map[string][]string{}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				values[l.GetName()] = append(values[l.GetName()], l.GetValue())
			}
		}
		var labels []string
		labelNames := slices.Sorted(maps.Keys(values))
		for _, name := range labelNames {
			label := "`" + name + "`"
			if !slices.Contains(openLabels, name) {
				slices.Sort(values[name])
				label += ": " + strings.Join(slices.Compact(values[name]), ", ")
			}
			labels = append(labels, label)
		}
		rows[f.GetName()] = metricRow{f.GetName(), strings.ToLower(f.GetType().String()), strings.Join(labels, "<br>"), f.GetHelp(), labelNames}
	}
	return rows
}

// describe returns the registered metrics by name.
func describe(r *prometheus.Registry) map[string]*prometheus.Desc {
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		r.Describe(descs)
	}()
	all := map[string]*prometheus.Desc{}
	for d := range descs {
		all[strings.Split(d.String(), `"`)[1]] = d // Desc{fqName: "NAME", …
	}
	return all
}

// sampleDrive returns a registry with values for the metrics of drives in r. Real ones need a machine with a certificate, which
// the metaserver's TestDriveMetrics has.
func sampleDrive(r *prometheus.Registry) *prometheus.Registry {
	sample := prometheus.NewRegistry()
	for name, d := range describe(r) {
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		if strings.HasPrefix(name, "ashlar_metaserver_drive_") {
			metric := prometheus.MustNewConstMetric(d, kind, 0, "1", "m1", "/dev/sdb", "model", "serial")
			sample.MustRegister(prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) { ch <- metric }))
		}
	}
	return sample
}

// checkComplete returns an error for each registered metric that has no row.
func checkComplete(r *prometheus.Registry, rows map[string]metricRow) (err error) {
	for name := range describe(r) {
		if rows[name].Name == "" {
			err = errors.Join(err, fmt.Errorf("%s has no value", name))
		}
	}
	return err
}

// flatten returns the leaves of m by dotted key.
func flatten(prefix string, m map[string]any) map[string]any {
	out := map[string]any{}
	for k, v := range m {
		if sub, ok := v.(map[string]any); ok {
			maps.Copy(out, flatten(prefix+k+".", sub))
			continue
		}
		out[prefix+k] = v
	}
	return out
}
