package lint

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// layers is the order of the folders, lowest first. A package imports only its own layer and lower ones; its tests may
// import any. The table in imports_test.go restricts some packages further. docs/architecture.md describes the folders.
var layers = [][]string{
	{"internal/base/..."},
	{"api/...", "storage/..."},
	{"configs", "internal/control/..."},
	{"internal/backup/...", "internal/hosts/...", "cmd/ashlar/initiator/..."},
	{"gateway/...", "chunkserver/...", "metaserver/..."},
	{"internal/machine/..."},
	{"internal/admin/..."},
	{"cmd/ashlar"},
	{"internal/testsupport/...", "scripts/..."},
	{"test/..."},
}

// layerOf returns the index of a directory's layer, or -1.
func layerOf(dir string) int {
	return slices.IndexFunc(layers, func(folders []string) bool { return matchesAny(dir, folders) })
}

// checkLayers finds imports of a higher layer, and files that are in no layer.
func checkLayers(files []source) []string {
	var out []string
	for _, s := range files {
		own := layerOf(s.dir)
		if own < 0 {
			out = append(out, s.path+" is in no layer: move its package into one of the folders that docs/architecture.md lists")
			continue
		}
		if s.test {
			continue
		}
		for _, p := range s.imports() {
			if local, ok := strings.CutPrefix(p, module+"/"); ok && layerOf(local) > own {
				out = append(out, fmt.Sprintf("%s imports %s, which is in a higher layer", s.path, local))
			}
		}
	}
	return out
}

func TestLayers(t *testing.T) { report(t, checkLayers(tree(t))) }

func TestLayersCatches(t *testing.T) {
	const higher, outside = "in a higher layer", "in no layer"
	for _, c := range []struct{ path, imports, want string }{
		{"internal/base/wait/x.go", "storage/layout", higher},
		{"storage/volume/x.go", "internal/control/labels", higher},
		{"storage/raftlog/x.go", "chunkserver/internal/copyset", higher},
		{"storage/volume/x.go", "scripts/e2e/load", higher},
		{"internal/control/outage/x.go", "internal/backup/bucket", higher},
		{"internal/hosts/proxmox/x.go", "internal/machine", higher},
		{"internal/backup/worker/x.go", "metaserver", higher},
		{"metaserver/x.go", "internal/machine/daemon", higher},
		{"internal/machine/setup/x.go", "internal/admin/adminapi", higher},
		{"internal/admin/cli/x.go", "internal/testsupport/testenv", higher},
		{"cmd/ashlar/x.go", "scripts/e2e/cluster", higher},
		{"internal/testsupport/testcluster/x.go", "test/life", higher},
		{"internal/x.go", "storage/layout", outside},
		{"internal/fresh/x.go", "storage/layout", outside},
		{"cmd/ashlar/internal/fresh/x_test.go", "storage/layout", outside},
		{"storage/volume/x.go", "api/meta/v1", ""},
		{"internal/admin/cli/x.go", "internal/machine/setup", ""},
		{"internal/base/wait/x_test.go", "internal/testsupport/testenv", ""},
	} {
		t.Run(c.path+" imports "+c.imports, func(t *testing.T) {
			got := checkLayers(sample(t, map[string]string{c.path: fmt.Sprintf("package x\n\nimport _ %q\n", module+"/"+c.imports)}))
			if c.want == "" {
				expect(t, got)
			} else {
				expect(t, got, c.want)
			}
		})
	}
}
