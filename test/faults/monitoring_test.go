//go:build e2e

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// TestMonitoring holds the figures against a known load, and the files of packaging/ against the metrics of real daemons.
func TestMonitoring(t *testing.T) {
	backups := t.TempDir() // it is removed after the cluster has stopped
	cl := e2e.StartCluster(t, cluster.Options{})
	e2e.Admin(t, cl, "volume", "limit", "demo", "--iops", "1000000")                                  // only a volume with a limit has the metrics of limits
	e2e.Admin(t, cl, "repository", "add", "r", backups+"/r", "--key-file", backups+"/key", "--force") // for its size
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	t.Run("figures", func(t *testing.T) { figures(t, cl) })
	r.Stop()
	report := r.Check("load", 0)
	_, port, _ := net.SplitHostPort(cl.Meta[0])
	base, _ := strconv.Atoi(port)
	var series []string
	for _, admin := range []int{40, 50, 80} {
		series = append(series, strings.Split(e2e.HTTPText(fmt.Sprint("127.0.0.1:", base+admin), "/metrics"), "\n")...)
	}
	series = append(series, strings.Split(e2e.HTTPText(fmt.Sprint("127.0.0.1:", base+40), "/metrics/volumes"), "\n")...)
	for direction, n := range map[string]int64{"read": report.Reads, "write": report.Writes + report.Unmaps} {
		at := slices.IndexFunc(series, func(s string) bool {
			return strings.HasPrefix(s, `ashlar_gateway_volume_operations_total{direction="`+direction+`",volume="1"}`)
		})
		if at < 0 || !strings.HasSuffix(series[at], fmt.Sprint(" ", n)) {
			t.Errorf("the host has counted %d of %s: %q", n, direction, series[max(at, 0)])
		}
	}
	expressions := dashboard(t)
	for _, k := range alarm.All {
		expressions = append(expressions, k.Expression())
	}
	for _, e := range expressions {
		for _, part := range joining.Split(e, -1) {
			for _, lack := range lacking(part, series) {
				t.Errorf("%s: no daemon has %s", e, lack)
			}
		}
	}
	for _, wrong := range []string{`ashlar_gone`, `ashlar_metaserver_alarms{id="gone"}`, `sum by (gone) (ashlar_gateway_sessions)`} {
		if len(lacking(wrong, series)) == 0 {
			t.Errorf("%s passes", wrong)
		}
	}
	t.Run("promtool", func(t *testing.T) { promtool(t, dashboard(t)) })
}

func figures(t *testing.T, cl *cluster.Cluster) {
	type row struct {
		Name     string
		Reported bool
		Writes   float64 `json:"writes_per_second"`
		Bytes    float64 `json:"written_bytes_per_second"`
		P50      int     `json:"p50_us"`
		P99      int     `json:"p99_us"`
	}
	type host struct {
		Commands float64 `json:"commands_per_second"`
		Bytes    float64 `json:"written_bytes_per_second"`
	}
	var top struct {
		Volumes, Gateways, Disks []row
		Hosts                    []host
	}
	busy := func(r row) bool {
		return r.Reported && r.Writes > 0 && r.Bytes > r.Writes*512 && r.P50 > 0 && r.P99 >= r.P50
	}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(500 * time.Millisecond) {
		e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "top", "-o", "json")), &top))
		hostWrites := slices.ContainsFunc(top.Hosts, func(h host) bool { return h.Commands > 0 && h.Bytes > 0 })
		if all := slices.Concat(top.Volumes, top.Gateways, top.Disks); hostWrites && len(all) == 5 && !slices.ContainsFunc(all, func(r row) bool { return !busy(r) }) {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("%+v", top)
		}
	}
	e2e.Says(t, e2e.Admin(t, cl, "top"), "IOPS", "VOLUME", "demo", "HOST", "gateway-1", "DISK")
	e2e.Says(t, e2e.Admin(t, cl, "volume", "stats", "demo"), "P99", "demo", "THROUGH", "gateway-1")
	e2e.Says(t, e2e.Admin(t, cl, "cluster", "tasks"), "KIND")
	out := topAtTerminal(t, cl)
	if strings.Count(out, "\x1b[H") < 2 || !strings.Contains(out, "demo") || !strings.HasSuffix(strings.TrimSpace(out), "\x1b[?1049l") {
		t.Errorf("at a terminal: %q", out)
	}
}

// topAtTerminal runs "ashlar top" at a terminal, types Ctrl-C after its second screen, and returns the output.
func topAtTerminal(t *testing.T, cl *cluster.Cluster) (out string) {
	ctx, cancel := context.WithTimeout(t.Context(), e2e.ToolMax)
	defer cancel()
	cmd := exec.CommandContext(ctx, "script", "-qec", "exec "+e2e.Binary(t)+" top --meta "+cl.Meta[0], os.DevNull)
	keys, err := cmd.StdinPipe()
	e2e.Must(t, err)
	screen, err := cmd.StdoutPipe()
	e2e.Must(t, err)
	e2e.Must(t, cmd.Start())
	defer cmd.Wait() //nolint:errcheck // the caller checks the output
	for b := make([]byte, 4096); err == nil && (strings.Count(out, "\x1b[H") < 2 || !strings.Contains(out, "demo")); {
		var n int
		n, err = screen.Read(b)
		out += string(b[:n])
	}
	_, _ = keys.Write([]byte{3})
	rest, _ := io.ReadAll(screen)
	return out + string(rest)
}

// dashboard returns the expressions of the dashboard, each with the labels of its legend behind a #.
func dashboard(t *testing.T) (out []string) {
	var d struct {
		Panels []struct {
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	text, err := os.ReadFile("../../packaging/ashlar.dashboard.json")
	e2e.Must(t, err)
	e2e.Must(t, json.Unmarshal(text, &d))
	for _, p := range d.Panels {
		for _, q := range p.Targets {
			out = append(out, strings.ReplaceAll(q.Expr, "$__rate_interval", "1m")+" # "+q.LegendFormat)
		}
	}
	if len(out) == 0 {
		t.Fatal("the dashboard has no expression")
	}
	return out
}

var (
	selector = regexp.MustCompile(`(ashlar_\w+)(?:\{([^}]*)\})?`)
	joining  = regexp.MustCompile(` (\*|or) on \(volume_id\) `) // its sides have different labels
	grouping = regexp.MustCompile(`by \(([^)]*)\)|\{\{(\w+)\}\}`)
)

// lacking returns the metrics and labels of an expression that no series has.
func lacking(expression string, series []string) (out []string) {
	for _, m := range selector.FindAllStringSubmatch(expression, -1) {
		parts := strings.Split(m[2], ",")
		for _, g := range grouping.FindAllStringSubmatch(expression, -1) {
			for label := range strings.SplitSeq(g[1]+g[2], ", ") {
				if label != "instance" { // Prometheus adds it
					parts = append(parts, label+`="`)
				}
			}
		}
		if !slices.ContainsFunc(series, func(s string) bool {
			return (strings.HasPrefix(s, m[1]+" ") || strings.HasPrefix(s, m[1]+"{")) && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(s, p) })
		}) {
			out = append(out, fmt.Sprint(m[1], parts))
		}
	}
	return out
}

// promtool has Prometheus parse the expressions, and run the rules: all are quiet for a healthy cluster, and each one fires.
func promtool(t *testing.T, expressions []string) {
	rules, err := filepath.Abs("../../packaging/ashlar.rules.yml")
	e2e.Must(t, err)
	input := func(series, values string) string {
		return fmt.Sprintf("      - {series: %q, values: %q}\n", series, values)
	}
	text := fmt.Sprintf("rule_files: [%q]\ntests:\n  - interval: 1m\n    input_series:\n", rules) +
		input("ashlar_metaserver_active", "1x5 0x5") + input("ashlar_chunkserver_scrub_last_pass_timestamp_seconds", "0x10")
	for _, k := range alarm.All {
		if k.Metric == "" {
			text += input(fmt.Sprintf("ashlar_metaserver_alarms{id=%q,severity=%q}", k.ID, k.Severity), "0x5 1x5")
		}
	}
	text += fmt.Sprintf(`    promql_expr_test:
      - {expr: ALERTS, eval_time: 5m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{labels: "{}", value: %d}]}
`, len(alarm.All)-1) // a scrub is overdue after two weeks
	records := "groups:\n  - name: dashboard\n    rules:\n"
	for i, e := range expressions {
		records += fmt.Sprintf("      - {record: panel%d, expr: %q}\n", i, e)
	}
	dir := t.TempDir()
	e2e.Must(t, os.WriteFile(dir+"/test.yml", []byte(text), 0o600))
	e2e.Must(t, os.WriteFile(dir+"/dashboard.yml", []byte(records), 0o600))
	e2e.Tool(t, time.Minute, "promtool", "check", "rules", rules, dir+"/dashboard.yml")
	e2e.Tool(t, time.Minute, "promtool", "test", "rules", dir+"/test.yml")
}
