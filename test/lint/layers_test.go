package lint

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// layerRow matches a row of the table of packages in docs/architecture.md: the layer, and a folder that may be a link.
var layerRow = regexp.MustCompile("(?m)^\\| (\\d+) \\| \\[?`([^`]+)`")

// layers maps each folder of that table to its layer. A package imports only its own layer and lower ones; its tests
// may import any. The table in imports_test.go restricts some packages further.
type layers map[string]int

func documentedLayers(t *testing.T) layers {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root(t), "docs", "architecture.md"))
	if err != nil {
		t.Fatal(err)
	}
	out := layers{}
	for _, row := range layerRow.FindAllStringSubmatch(string(page), -1) {
		out[row[2]], _ = strconv.Atoi(row[1]) // the pattern admits only digits
	}
	return out
}

// of returns the layer of a directory, or -1. The binary's folder holds no libraries, so nothing below it has a layer.
func (l layers) of(dir string) int {
	for folder, layer := range l {
		if dir == folder || under(dir, folder) && !under(dir, "cmd") {
			return layer
		}
	}
	return -1
}

// checkLayers finds imports of a higher layer, and files that are in no layer.
func checkLayers(l layers, files []source) []string {
	var out []string
	for _, s := range files {
		own := l.of(s.dir)
		if own < 0 {
			out = append(out, s.path+" is in no layer: move its package into one of the folders that docs/architecture.md lists")
			continue
		}
		if s.test {
			continue
		}
		for _, p := range s.imports() {
			if local, ok := strings.CutPrefix(p, module+"/"); ok && l.of(local) > own {
				out = append(out, fmt.Sprintf("%s imports %s, which is in a higher layer", s.path, local))
			}
		}
	}
	return out
}

func TestLayers(t *testing.T) { report(t, checkLayers(documentedLayers(t), tree(t))) }

func TestLayersCatches(t *testing.T) {
	const higher, outside = "in a higher layer", "in no layer"
	for _, c := range []struct{ path, imports, want string }{
		{"internal/base/wait/x.go", "storage/layout", higher},
		{"storage/volume/x.go", "internal/control/labels", higher},
		{"storage/raftlog/x.go", "chunkserver/internal/copyset", higher},
		{"storage/volume/x.go", "internal/testsupport/rig/load", higher},
		{"internal/control/outage/x.go", "internal/backup/bucket", higher},
		{"internal/hosts/proxmox/x.go", "internal/machine", higher},
		{"internal/backup/worker/x.go", "metaserver", higher},
		{"metaserver/x.go", "internal/machine/daemon", higher},
		{"internal/machine/setup/x.go", "internal/admin/adminapi", higher},
		{"internal/admin/cli/x.go", "internal/testsupport/testenv", higher},
		{"cmd/ashlar/x.go", "internal/testsupport/rig/cluster", higher},
		{"internal/testsupport/testcluster/x.go", "test/life", higher},
		{"internal/x.go", "storage/layout", outside},
		{"internal/fresh/x.go", "storage/layout", outside},
		{"cmd/ashlar/internal/fresh/x_test.go", "storage/layout", outside},
		{"scripts/fresh/x.go", "storage/layout", outside},
		{"storage/volume/x.go", "api/meta/v1", ""},
		{"internal/admin/cli/x.go", "internal/machine/setup", ""},
		{"internal/base/wait/x_test.go", "internal/testsupport/testenv", ""},
	} {
		t.Run(c.path+" imports "+c.imports, func(t *testing.T) {
			got := checkLayers(documentedLayers(t), sample(t, map[string]string{c.path: fmt.Sprintf("package x\n\nimport _ %q\n", module+"/"+c.imports)}))
			if c.want == "" {
				expect(t, got)
			} else {
				expect(t, got, c.want)
			}
		})
	}
}
