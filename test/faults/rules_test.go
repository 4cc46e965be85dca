//go:build e2e

package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// testRules runs the tests in text with promtool, against the rules of packaging/.
func testRules(t *testing.T, text string) {
	t.Helper()
	rules, err := filepath.Abs("../../packaging/ashlar.rules.yml")
	e2e.Must(t, err)
	file := filepath.Join(t.TempDir(), "test.yml")
	e2e.Must(t, os.WriteFile(file, fmt.Appendf(nil, "rule_files: [%q]\nevaluation_interval: 15s\ntests:%s", rules, text), 0o600))
	e2e.Tool(t, time.Minute, "promtool", "test", "rules", file)
}

// TestAlertsSurviveFailover: at 3m metaserver a stops. b becomes active 30 s later, and needs 30 s more to raise the alarm,
// which ends at 6m. A critical alarm that is raised for one scrape does not fire.
func TestAlertsSurviveFailover(t *testing.T) {
	text := `
  - interval: 15s
    input_series:
      - {series: 'ashlar_metaserver_alarms{id="chunkserver-down",severity="warning",instance="a"}', values: 1x11 stale}
      - {series: 'ashlar_metaserver_alarms{id="chunkserver-down",severity="warning",instance="b"}', values: _x14 0 0 1x7 0x12}
      - {series: 'ashlar_metaserver_alarms{id="no-quorum",severity="critical",instance="a"}', values: 0 1 0x9 stale}
    promql_expr_test:
`
	for at := time.Duration(0); at <= 9*time.Minute; at += 15 * time.Second {
		want := ""
		if at >= 2*time.Minute && at < 8*time.Minute {
			want = `{labels: '{id="chunkserver-down"}', value: 1}`
		}
		text += fmt.Sprintf(`      - {expr: 'count by (id) (ALERTS{alertstate="firing",id!="no-metaserver"})', eval_time: %v, exp_samples: [%s]}`+"\n", at, want)
	}
	testRules(t, text)
}

// TestDashboardShowsDeadCluster: without a metaserver, no panel keeps the last value that it had.
func TestDashboardShowsDeadCluster(t *testing.T) {
	var d struct {
		Panels []struct {
			Type, Title string
			Targets     []struct {
				Expr    string
				Instant bool
			}
		}
	}
	text, err := os.ReadFile("../../packaging/ashlar.dashboard.json")
	e2e.Must(t, err)
	e2e.Must(t, json.Unmarshal(text, &d))
	active := ""
	for _, p := range d.Panels {
		for _, q := range p.Targets {
			if p.Type == "stat" && !q.Instant {
				t.Errorf("%q shows the last value of a range", p.Title)
			}
			if p.Title == "Active metaserver" {
				active = q.Expr
			}
		}
	}
	testRules(t, fmt.Sprintf(`
  - interval: 15s
    input_series:
      - {series: 'ashlar_metaserver_active{instance="a"}', values: 1 stale}
      - {series: 'ashlar_metaserver_active{instance="b"}', values: 0 0 stale}
    promql_expr_test:
      - {expr: %[1]q, eval_time: 0s, exp_samples: [{value: 1}]}
      - {expr: %[1]q, eval_time: 15s, exp_samples: [{value: 0}]}
      - {expr: %[1]q, eval_time: 30s, exp_samples: [{value: 0}]}
`, active))
}
