package machine

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

const (
	// collectMax bounds the collection of a daemon's files. It is less than statusMax.
	collectMax = 8 * time.Second
	// profileMax bounds a profile, in bytes.
	profileMax = 384 << 10
)

// endpoints are the files that a daemon serves at its admin address. With two tails and a configuration they stay below 3 MiB.
// None has the contents of memory.
var endpoints = []struct {
	name, path string
	max        int
}{
	{"metrics.txt", "/metrics", 1 << 20},
	{"goroutines.txt", "/debug/pprof/goroutine?debug=1", profileMax},
	{"heap.pprof", "/debug/pprof/heap", profileMax},
	{"cpu.pprof", "/debug/pprof/profile?seconds=2", profileMax},
}

// collect returns the files of a daemon for "ashlar cluster report". It opens no file, so no key can get into them.
func (s *supervisor) collect(ctx context.Context, name string) *metav1.DaemonFiles {
	ctx, cancel := context.WithTimeout(ctx, collectMax)
	defer cancel()
	var cfg *Config
	var p *process
	var w *spec
	err := s.call(ctx, func() {
		cfg = s.cfg
		if i := slices.IndexFunc(s.specs, func(w *spec) bool { return w.name == name }); i >= 0 {
			w = s.specs[i]
		}
		if i := slices.IndexFunc(s.processes, func(p *process) bool { return p.spec.name == name }); i >= 0 {
			p = new(*s.processes[i])
			w = p.spec
		}
	})
	out := &metav1.DaemonFiles{}
	add := func(name string, content []byte, why string) {
		out.Files = append(out.Files, &metav1.DaemonFile{Name: name, Content: content, Error: why})
	}
	if err != nil || w == nil && name != SupervisorName {
		add("log.jsonl", nil, "the machine has no such daemon, or its service is stopping")
		return out
	}
	log := s.logs.of(name).read()
	add("log.jsonl", log.Recent, "")
	if len(log.Crash) > 0 {
		add("crash.jsonl", log.Crash, "")
	}
	switch {
	case name == SupervisorName:
		s.describe(out, cfg)
		return out
	case w.text != "":
		add("config.yaml", []byte(w.text), "")
	}
	switch {
	case p == nil || p.running == nil:
		add("metrics and profiles", nil, "the daemon is not running")
	case p.admin != "":
		out.Files = append(out.Files, s.fetchShared(ctx, p.admin)...)
	case w.role != roleConsole:
		add("metrics and profiles", nil, "the daemon has no admin-listen")
	}
	return out
}

// describe adds the supervisor's own files. The configuration is the one in use, without the comments of its file.
func (s *supervisor) describe(out *metav1.DaemonFiles, c *Config) {
	state := s.published.Load().state
	for _, d := range state.Daemons {
		out.Daemons = append(out.Daemons, d.GetName())
	}
	status, _ := json.MarshalIndent(state, "", "  ") // plain values
	config, _ := encode(c)
	var goroutines bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&goroutines, 1) // in memory
	out.Files = append(out.Files,
		&metav1.DaemonFile{Name: "machine.yaml", Content: config},
		&metav1.DaemonFile{Name: "status.json", Content: status},
		&metav1.DaemonFile{Name: "goroutines.txt", Content: goroutines.Bytes()})
}

// fetchShared is fetchAll, with one result for all calls that overlap. A daemon records only one CPU profile at a time.
func (s *supervisor) fetchShared(ctx context.Context, admin string) []*metav1.DaemonFile {
	files, _, _ := s.fetches.Do(admin, func() (any, error) { return fetchAll(ctx, admin), nil })
	return files.([]*metav1.DaemonFile)
}

// fetchAll fetches the endpoints at the same time, so that one that hangs does not cost the others.
func fetchAll(ctx context.Context, admin string) []*metav1.DaemonFile {
	var wg sync.WaitGroup
	var files []*metav1.DaemonFile
	for _, e := range endpoints {
		f := &metav1.DaemonFile{Name: e.name}
		files = append(files, f)
		wg.Go(func() {
			switch content, err := fetch(ctx, admin, e.path, e.max+1); {
			case err != nil:
				f.Error = strings.ToValidUTF8(err.Error(), "")
			case len(content) <= e.max:
				f.Content = content
			case strings.HasSuffix(e.name, ".txt"):
				f.Content = content[:e.max]
				f.Error = fmt.Sprintf("it was truncated to %d KiB", e.max>>10)
			default:
				f.Error = fmt.Sprintf("it is larger than %d KiB: fetch it from %s on that machine", e.max>>10, admin)
			}
		})
	}
	wg.Wait()
	return files
}

func fetch(ctx context.Context, admin, path string, limit int) ([]byte, error) {
	resp, err := daemon.GetAdmin(ctx, admin, path)
	if err != nil {
		return nil, fmt.Errorf("the daemon does not respond: %w", err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	content, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)))
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(content[:min(len(content), reasonMax)]))
	}
	return content, err
}

// fileSender sends the files that the active metaserver asks for. One goroutine uses it.
type fileSender struct {
	s       *supervisor
	cluster metav1.TrustClient
	wg      sync.WaitGroup
	// sending has the ids of the files that are on their way.
	sending sync.Map
}

func (f *fileSender) send(ctx context.Context, wanted []*metav1.WantedFiles) {
	for _, w := range wanted {
		if _, known := f.sending.LoadOrStore(w.GetId(), true); known {
			continue
		}
		f.wg.Go(func() {
			defer f.sending.Delete(w.GetId())
			files := f.s.collect(ctx, w.GetDaemon())
			call, cancel := context.WithTimeout(ctx, collectMax)
			defer cancel()
			if _, err := f.cluster.SendFiles(call, &metav1.SendFilesRequest{Id: w.GetId(), Files: files}); err != nil && ctx.Err() == nil {
				f.s.log.Warn("cannot send files for a report", zap.Error(err))
			}
		})
	}
}

// Files asks the supervisor of a configuration for the files of a daemon, or of SupervisorName. If none is running, there is
// only the configuration.
func Files(c *Config, daemon string) (*metav1.DaemonFiles, error) {
	files := &metav1.DaemonFiles{}
	s, err := exchange(c, func(_ *State, conn net.Conn, in *json.Decoder) error {
		_ = json.NewEncoder(conn).Encode(request{Files: daemon}) // Decode reports errors
		if err := in.Decode(files); err != nil {
			return fmt.Errorf("the service has sent no files (%w): see journalctl -u ashlar", err)
		}
		return nil
	})
	if err == nil && !s.Running {
		config, _ := encode(c) // plain values
		files.Files = []*metav1.DaemonFile{
			{Name: "machine.yaml", Content: config},
			{Name: "logs, metrics and profiles", Error: "the service is not running: see journalctl -u ashlar"},
		}
	}
	return files, err
}
