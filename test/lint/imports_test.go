package lint

import (
	"fmt"
	"strings"
	"testing"
)

// rule is one row of the import table. It binds the non-test files of the packages that meet from.
type rule struct {
	from   string   // package directory, or a subtree "dir/..."
	except []string // packages of the subtree that the row does not bind
	inside []string // packages of this module that may be imported; nil: not restricted by this row
	only   string   // "std": nothing from other modules
	ban    []string // import paths, and what lies below them, that are never imported
	why    string
}

// none is the empty list of module packages (nil would mean "not restricted").
var none = []string{}

// noIO is what a package without sockets, files and processes has no use for.
var noIO = []string{"net", "os", "syscall", "golang.org/x/sys"}

// general are the packages that any package may import, unless its row allows none at all.
var general = []string{"internal/base/format", "internal/base/wait"}

// sessionState has the messages of a gateway's handover. Each package that has such state fills in its own.
const sessionState = "gateway/internal/sessionstate"

// belowDaemons is what every daemon may import of the lower layers.
var belowDaemons = []string{"internal/base/...", "api/...", "storage/...", "configs", "internal/control/..."}

// table has the rules that are stricter than the order of the layers. To let a package import more, edit its row and
// say why in the commit.
var table = []rule{
	{from: "storage/layout", inside: none, only: "std", ban: noIO, why: "layout is arithmetic"},
	{from: "storage/reservation", inside: none, only: "std", ban: noIO, why: "reservation is a pure function"},
	{from: "internal/control/takeover", inside: []string{"storage/layout"}, only: "std", ban: noIO, why: "rules that the metaserver and the simulator share"},
	{from: "storage/cut", inside: []string{"storage/layout"}, only: "std", ban: noIO, why: "the order of steps, which others send"},
	{from: "storage/clock", inside: none, ban: []string{"net", "os"}, why: "a clock asks the kernel for the time, and nothing else"},
	{from: "storage/iscsiname", inside: none, only: "std", ban: noIO, why: "a name is a string"},
	{from: "internal/base/action", inside: none, only: "std", ban: noIO, why: "texts and a table"},
	{from: "storage/alarm", inside: []string{"internal/base/action"}, only: "std", ban: noIO, why: "a table"},
	{from: "storage/latency", inside: none, only: "std", ban: noIO, why: "buckets are arithmetic"},
	{from: "internal/base/linkquality", inside: none, only: "std", ban: noIO, why: "constants"},
	{from: "storage/protofield", inside: none, ban: noIO, why: "a codec"},
	{from: "storage/chunkwire", inside: []string{"storage/layout", "storage/protofield", "storage/stream"}, ban: noIO, why: "a codec"},
	{from: "internal/base/atomicfile", inside: none, only: "std", why: "it writes files, for daemons and commands alike"},
	{
		from: "internal/backup/bucket", inside: []string{"internal/base/..."}, ban: []string{"github.com/aws/aws-sdk-go-v2/config"},
		why: "a bucket uses only the settings and credentials that it is given",
	},
	{from: "internal/backup/backuporder", inside: none, only: "std", ban: noIO, why: "an order of ids and times"},
	{from: "internal/control/labels", inside: none, only: "std", ban: noIO, why: "a label is a string"},
	{
		from: "internal/hosts/host/...", inside: []string{"internal/hosts/host/...", "internal/base/atomicfile", "internal/base/blockdev", "internal/initiator/wire"},
		why: "a host needs no metaserver to attach a volume",
	},
	{
		from: "internal/hosts/csi/node", inside: []string{"internal/base/blockdev", "internal/hosts/csi/publish", "internal/hosts/host/..."},
		why: "a node has no token, and never calls the cluster",
	},
	{from: "internal/base/network", inside: none, only: "std", why: "it opens sockets, for daemons and initiators alike"},
	{from: "internal/base/format", inside: none, why: "text, for daemons and commands alike"},
	{from: "internal/base/wait", inside: none, only: "std", ban: noIO, why: "timers"},
	{from: "internal/base/iolock", inside: none, only: "std", ban: noIO, why: "a mutex"},
	{from: "internal/base/payload", inside: none, only: "std", ban: noIO, why: "memory knows no holder"},
	{
		from: "storage/stream",
		inside: []string{
			"internal/base/network", "internal/base/payload", "storage/clock", "storage/layout", "internal/base/linkquality", "storage/socket",
			"storage/trust", "storage/vfs",
		},
		ban: []string{"google.golang.org/grpc"}, why: "streams know no batch",
	},
	{from: "storage/linearizability", inside: none, ban: noIO, why: "answers are judged by their text"},

	{from: "gateway/internal/iscsi/pdu", inside: none, only: "std", ban: noIO, why: "pdu is a codec"},
	{
		from:   "gateway/internal/scsi",
		inside: []string{"gateway/internal/backend", "gateway/internal/scsi/...", sessionState, "gateway/internal/throttle", "storage/reservation"},
		only:   "std", ban: noIO, why: "scsi never knows iSCSI",
	},
	{
		from:   "gateway/internal/scsi/...",
		except: []string{"gateway/internal/scsi", "gateway/internal/scsi/lu", "gateway/internal/scsi/thirdparty"},
		inside: []string{"storage/reservation", "gateway/internal/scsi/vpd"},
		only:   "std", ban: noIO, why: "a part of scsi stands alone",
	},
	{
		from:   "gateway/internal/backend",
		inside: []string{"gateway/internal/scsi/sam", "gateway/internal/scsi/sense", "gateway/internal/throttle", "storage/reservation"},
		only:   "std", ban: noIO, why: "a Backend knows no command",
	},
	{from: "gateway/internal/backend", ban: []string{module + "/gateway/internal/iscsi"}, why: "backend serves every front end"},
	{from: "gateway/internal/volumes", ban: []string{module + "/gateway/internal/iscsi"}, why: "volumes serves every front end"},
	{
		from: "gateway/internal/scsi/lu",
		inside: []string{
			"gateway/internal/backend", "gateway/internal/scsi/mode", "gateway/internal/scsi/sam",
			"gateway/internal/scsi/sense", "gateway/internal/scsi/thirdparty", "gateway/internal/scsi/vpd", sessionState, "storage/reservation",
		},
		only: "std", ban: noIO, why: "the logical unit knows no command",
	},
	{
		from: "gateway/internal/scsi/thirdparty", inside: []string{"gateway/internal/backend", "gateway/internal/scsi/sense", sessionState},
		only: "std", ban: noIO, why: "the copy manager knows no logical unit",
	},
	{
		from: "gateway/internal/iscsi/login", inside: []string{"gateway/internal/iscsi/pdu", sessionState, "storage/iscsiname"},
		only: "std", ban: noIO, why: "login is a pure state machine",
	},
	{from: "gateway/internal/iscsi/isns", inside: none, only: "std", ban: noIO, why: "isns is a codec"},
	{from: "gateway/internal/throttle", inside: none, only: "std", ban: noIO, why: "throttle is pure"},
	{from: "gateway/internal/bufferpool", inside: none, only: "std", ban: noIO, why: "memory knows no session"},
	{
		from: "gateway/internal/iscsi/session",
		inside: []string{
			"gateway/internal/backend", "gateway/internal/bufferpool", "gateway/internal/iscsi/pdu", "gateway/internal/iscsi/login", "gateway/internal/scsi/...",
			sessionState, "gateway/internal/throttle",
		},
		only: "std", ban: noIO, why: "session knows no socket, file or clock",
	},
	{
		from: "gateway/internal/...", except: []string{"gateway/internal/iscsi/portal"},
		ban: []string{"net"}, why: "portal owns the sockets",
	},
	{
		from: "gateway/internal/...", except: []string{"gateway/internal/volumes", "gateway/internal/fetch"}, ban: []string{module + "/storage/volume"},
		why: "only package volumes joins SCSI to storage/volume",
	},
	{from: "gateway/internal/fetch", ban: []string{module + "/gateway"}, why: "fetch serves storage/volume, and knows no SCSI"},
	{from: "gateway/...", inside: append([]string{"gateway/..."}, belowDaemons...), why: "daemons meet through api/"},

	{from: "chunkserver/internal/copyset", ban: noIO, why: "copyset is pure"},
	{
		from: "chunkserver/internal/lease", inside: []string{"storage/layout"}, only: "std", ban: noIO,
		why: "the lease is arithmetic",
	},
	{
		from:   "chunkserver/internal/quiesce",
		inside: []string{"chunkserver/internal/lease", "chunkserver/internal/sched", "storage/layout"},
		only:   "std", ban: noIO, why: "who goes quiet is decided here, not done",
	},
	{from: "chunkserver/internal/throttle", inside: []string{"storage/latency"}, only: "std", ban: noIO, why: "it says how long to rest, and does not"},
	{
		from: "chunkserver/internal/raftnode",
		inside: []string{
			"chunkserver/internal/copyset", "chunkserver/internal/groupcommit", "chunkserver/internal/raftsnap", "chunkserver/internal/lease",
			"chunkserver/internal/quiesce", "chunkserver/internal/sched", "chunkserver/internal/sideload", "storage/layout", "storage/raftlog",
			"chunkserver/internal/diskspace", "internal/base/payload", "internal/base/linkquality",
		},
		ban: noIO, why: "a raft node reaches the data through its Replica",
	},
	{
		from: "chunkserver/internal/apply",
		inside: []string{
			"chunkserver/internal/copyset", "chunkserver/internal/raftsnap", "chunkserver/internal/sched", "chunkserver/internal/sideload",
			"storage/blockstore", "storage/layout", "storage/raftlog",
		},
		ban: noIO, why: "a replica reaches raft through its Node",
	},
	{
		from: "chunkserver/internal/digest", inside: []string{"chunkserver/internal/copyset", "storage/blockstore", "storage/layout"}, ban: noIO,
		why: "a digest is computed of what it is given",
	},
	{from: "chunkserver/internal/sim/loop", inside: none, only: "std", ban: noIO, why: "a loop knows nothing of what it runs"},
	{
		from: "chunkserver/internal/sim/cluster", ban: []string{module + "/chunkserver/internal/sim/nemesis", module + "/chunkserver/internal/sim/checker"},
		why: "a cluster knows neither its faults nor its checks",
	},
	{from: "chunkserver/internal/sim/nemesis", ban: []string{module + "/chunkserver/internal/sim/checker"}, why: "faults do not know how they are found"},
	{from: "chunkserver/internal/sim/checker", ban: []string{module + "/chunkserver/internal/sim/nemesis"}, why: "a promise holds under all faults"},
	{
		from: "chunkserver/internal/sim/hosts/cluster",
		ban:  []string{module + "/chunkserver/internal/sim/hosts/nemesis", module + "/chunkserver/internal/sim/hosts/checker"},
		why:  "hosts know neither their faults nor their checks",
	},
	{from: "chunkserver/...", inside: append([]string{"chunkserver/..."}, belowDaemons...), why: "daemons meet through api/"},

	{
		from:   "metaserver/internal/placement",
		inside: []string{"metaserver/internal/apierr", "storage/layout", "storage/level", "internal/control/takeover"},
		only:   "std", ban: noIO, why: "placement is pure",
	},
	{
		from: "metaserver/internal/clusterview", ban: []string{module + "/metaserver/internal/health", module + "/storage/alarm"},
		why: "a view describes the cluster, and health judges it",
	},
	{
		from:   "metaserver/...",
		inside: append([]string{"metaserver/...", "internal/backup/backuporder", "internal/backup/bucket", "internal/backup/volumeio/..."}, belowDaemons...),
		why:    "daemons meet through api/",
	},

	{from: "api/...", inside: []string{"api/..."}, why: "api holds generated code and nothing else"},
	{
		from: "internal/initiator/...", inside: []string{"internal/base/network"}, only: "std",
		why: "the initiator shares no code with the target",
	},
	{
		from: "internal/machine/disks", ban: []string{module + "/api", module + "/storage/metaclient"},
		why: "disks never calls the cluster",
	},
	{
		from: "internal/admin/console", ban: []string{module + "/internal/admin/cli", "github.com/spf13/cobra"},
		why: "the console imports no CLI code",
	},
	{
		from: "internal/hosts/selftest/...", inside: []string{"internal/initiator/...", "internal/hosts/selftest/..."}, only: "std",
		why: "selftest knows no target",
	},
	{
		from: "internal/testsupport/rig/initiator/...", inside: []string{"internal/testsupport/rig/initiator/...", "internal/initiator/...", "internal/base/network"},
		only: "std", why: "the initiators of the tests share no code with the target",
	},
}

// apiImporters are the packages in which generated messages may appear. Elsewhere the project's own types
// are used.
var apiImporters = []string{
	"api/...",
	"gateway",
	"gateway/gotgt",
	"gateway/internal/handoverstate", // its messages contain the exports and the queued requests
	"gateway/internal/fetch",
	"gateway/internal/volumes",
	"storage/volume",
	"internal/backup/fill",
	"internal/backup/volumeio/...",
	"internal/backup/san",
	"storage/chunkclient",
	"storage/chunkstatus", // its test
	"storage/chunkwire",   // its test
	"storage/exports",
	"storage/metaclient",
	"storage/metaclient/metatest",
	"storage/trust",
	"storage/trust/trusttest",
	"metaserver/internal/jobs/...", // it passes the workers' messages on
	"metaserver/internal/fills",    // like jobs
	"metaserver/internal/recovery",
	"metaserver/internal/sealkey",
	"metaserver/internal/salvage", // its tests
	"chunkserver",
	"chunkserver/internal/chunkrpc",
	"chunkserver/internal/peernet",
	"chunkserver/internal/heartbeat",
	"metaserver",
	"metaserver/internal/metarpc",
	"metaserver/internal/etcdclient",
	"metaserver/internal/etcdmembers",
	"metaserver/internal/maintenance",
	"metaserver/internal/stopcheck",
	"internal/backup/worker/...",
	"internal/testsupport/testcluster/...",
	"internal/hosts/csi/...",
	"internal/control/apistate",

	"internal/control/diskid",
	"internal/control/etcdcontacts",
	"internal/control/etcdwire",
	"internal/control/outage",
	"internal/control/prober",
	"internal/control/productid",
	"metaserver/internal/noquorum",
	"metaserver/internal/metastore",
	"metaserver/internal/clusterview",
	"metaserver/internal/health",
	"metaserver/internal/backups",
	"metaserver/internal/restores",
	"metaserver/internal/addresses",
	"metaserver/internal/inventory",
	"metaserver/internal/monitor",
	"metaserver/internal/upgrade",
	"metaserver/internal/topology",
	"metaserver/internal/snapshots",
	"cmd/ashlar/...",
	"internal/admin/...",
	"internal/machine/...",
	"internal/hosts/hostcmd",
	"internal/hosts/hostscript",
	"internal/hosts/proxmox",
	"internal/testsupport/e2e",
	"internal/testsupport/kept/...",
	"internal/testsupport/rig/...",
	"internal/testsupport/transcript",
	"test/...",
}

// isStd reports whether an import path is of the standard library: its first element has no dot.
func isStd(p string) bool {
	first, _, _ := strings.Cut(p, "/")
	return !strings.Contains(first, ".")
}

// checkRow applies one row to one file.
func checkRow(r rule, s source) []string {
	if s.test || !matches(s.dir, r.from) || matchesAny(s.dir, r.except) {
		return nil
	}
	var out []string
	for _, p := range s.imports() {
		local, inside := strings.CutPrefix(p, module+"/")
		switch {
		case inside && len(r.inside) > 0 && matchesAny(local, general):
		case inside && r.inside != nil && !matchesAny(local, r.inside):
			out = append(out, fmt.Sprintf("%s imports %s: %s", s.path, local, r.why))
		case r.only == "std" && !inside && !isStd(p):
			out = append(out, fmt.Sprintf("%s imports %s, but may use the standard library only: %s", s.path, p, r.why))
		}
		for _, b := range r.ban {
			if under(p, b) {
				out = append(out, fmt.Sprintf("%s imports %s: %s", s.path, p, r.why))
			}
		}
	}
	return out
}

// checkTable applies the import table.
func checkTable(files []source) []string {
	var out []string
	for _, s := range files {
		for _, r := range table {
			out = append(out, checkRow(r, s)...)
		}
	}
	return out
}

// checkAPIImporters finds generated messages outside the rpc packages. Tests may build messages where the
// package under test is one of the importers.
func checkAPIImporters(files []source) []string {
	var out []string
	for _, s := range files {
		if s.dir == joint || matchesAny(s.dir, apiImporters) {
			continue
		}
		for _, p := range s.imports() {
			if strings.HasPrefix(p, module+"/api/") {
				out = append(out, fmt.Sprintf("%s imports %s: generated messages stop at the rpc packages", s.path, p))
			}
		}
	}
	return out
}

// testOnly are packages for tests. They may import each other, and no binary has them.
var testOnly = []string{
	"storage/linearizability", "storage/trust/trusttest", "storage/vfs/vfstest", "storage/blockstore/blockstoretest", "storage/metaclient/metatest", "metaserver/internal/storetest",
	"metaserver/internal/jobs/jobstest", "gateway/internal/iscsi/pdu/pdutest", "chunkserver/internal/sim/...", "internal/testsupport/...", "test/...",
}

// checkTestOnly finds a part of the product that imports a package for tests.
func checkTestOnly(files []source) []string {
	var out []string
	for _, s := range files {
		if s.test || matchesAny(s.dir, testOnly) {
			continue
		}
		for _, p := range s.imports() {
			if local, ok := strings.CutPrefix(p, module+"/"); ok && matchesAny(local, testOnly) {
				out = append(out, fmt.Sprintf("%s imports %s, which is for tests", s.path, local))
			}
		}
	}
	return out
}

// daemons never import each other, their tests included.
var daemons = []string{"gateway", "chunkserver", "metaserver"}

// joint is the one package that joins two daemons. It has only tests: of the metaserver's numbers with the fences of copysets, which no other
// directory may import.
const joint = "chunkserver/internal/sim/setback"

// checkDaemons finds a daemon that imports another one, in tests too: a test that needs two daemons
// belongs to the end-to-end tests.
func checkDaemons(files []source) []string {
	var out []string
	for _, s := range files {
		for _, d := range daemons {
			if !under(s.dir, d) || s.dir == joint {
				continue
			}
			for _, p := range s.imports() {
				local, ok := strings.CutPrefix(p, module+"/")
				if !ok {
					continue
				}
				for _, other := range daemons {
					if other != d && under(local, other) {
						out = append(out, fmt.Sprintf("%s imports %s: daemons meet only through api/", s.path, local))
					}
				}
			}
		}
	}
	return out
}

func TestImportTable(t *testing.T) {
	files := tree(t)
	report(t, checkTable(files))
	report(t, checkAPIImporters(files))
	report(t, checkDaemons(files))
	report(t, checkTestOnly(files))
}

func TestImportTableCatches(t *testing.T) {
	file := func(pkg string, imports ...string) string {
		return "package " + pkg + "\n\nimport (\n\t_ \"" + strings.Join(imports, "\"\n\t_ \"") + "\"\n)\n"
	}
	for _, c := range []struct {
		name, path string
		imports    []string
		want       []string
	}{
		{"layout uses os", "storage/layout/x.go", []string{"os", "fmt"}, []string{"layout is arithmetic"}},
		{"layout uses x/sys", "storage/layout/x.go", []string{"golang.org/x/sys/unix"}, []string{"standard library only", "layout is arithmetic"}},
		{"layout uses vfs", "storage/layout/x.go", []string{module + "/storage/vfs"}, []string{"layout is arithmetic"}},
		{"pdu uses zap", "gateway/internal/iscsi/pdu/x.go", []string{"go.uber.org/zap"}, []string{"pdu is a codec"}},
		{"scsi knows pdu", "gateway/internal/scsi/x.go", []string{module + "/gateway/internal/iscsi/pdu"}, []string{"scsi never knows iSCSI"}},
		{"volumes knows iSCSI", "gateway/internal/volumes/x.go", []string{module + "/gateway/internal/iscsi/session"}, []string{"every front end"}},
		{"backend knows iSCSI", "gateway/internal/backend/x.go", []string{module + "/gateway/internal/iscsi/pdu"}, []string{"knows no command", "every front end"}},
		{"session uses net", "gateway/internal/iscsi/session/x.go", []string{"net/netip"}, []string{"no socket", "portal owns"}},
		{"session knows target", "gateway/internal/iscsi/session/x.go", []string{module + "/gateway/internal/iscsi/target"}, []string{"no socket"}},
		{"target uses net", "gateway/internal/iscsi/target/x.go", []string{"net"}, []string{"portal owns"}},
		{"portal joins the volume", "gateway/internal/iscsi/portal/x.go", []string{"net", module + "/storage/volume"}, []string{"only package volumes"}},
		{"gateway knows chunkserver", "gateway/x.go", []string{module + "/chunkserver"}, []string{"daemons meet through api/"}},
		{"copyset uses net", "chunkserver/internal/copyset/x.go", []string{"net"}, []string{"copyset is pure"}},
		{"placement uses os", "metaserver/internal/placement/x.go", []string{"os"}, []string{"placement is pure"}},
		{"api imports code", "api/meta/v1/x.go", []string{module + "/storage/layout"}, []string{"nothing else"}},
		{"initiator shares the codec", "internal/initiator/wire/x.go", []string{module + "/gateway/internal/iscsi/pdu"}, []string{"shares no code"}},
		{"test initiator shares the codec", "internal/testsupport/rig/initiator/x.go", []string{module + "/storage/layout"}, []string{"share no code"}},
		{"selftest uses the tests", "internal/hosts/selftest/x.go", []string{module + "/internal/testsupport/rig/initiator/peer"}, []string{"knows no target"}},
		{"selftest shares a package", "internal/hosts/selftest/x.go", []string{module + "/storage/layout"}, []string{"knows no target"}},
		{"metaserver imports cmd", "metaserver/x.go", []string{module + "/cmd/ashlar"}, []string{"daemons meet through api/"}},
		{"metaserver imports the worker", "metaserver/x.go", []string{module + "/internal/backup/worker"}, []string{"daemons meet through api/"}},
		{"gateway imports a driver", "gateway/x.go", []string{module + "/internal/hosts/host"}, []string{"daemons meet through api/"}},
		{"fine", "gateway/x.go", []string{"net", module + "/storage/volume", module + "/api/meta/v1", module + "/gateway/internal/iscsi/pdu"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			expect(t, checkTable(sample(t, map[string]string{c.path: file("x", c.imports...)})), c.want...)
		})
	}
	api := sample(t, map[string]string{
		"gateway/internal/iscsi/target/x.go":      file("x", module+"/api/meta/v1"),
		"storage/volume/x.go":                     file("x", module+"/api/chunk/v1"),
		"gateway/internal/iscsi/target/x_test.go": file("x", module+"/api/meta/v1"),
	})
	expect(t, checkAPIImporters(api), "gateway/internal/iscsi/target/x.go", "gateway/internal/iscsi/target/x_test.go")
	both := sample(t, map[string]string{
		"gateway/x_test.go":  file("x", module+"/metaserver"),
		"chunkserver/y.go":   file("x", module+"/chunkserver/internal/copyset"),
		"cmd/ashlar/main.go": file("main", module+"/metaserver", module+"/gateway"),
	})
	expect(t, checkDaemons(both), "gateway/x_test.go imports metaserver")
	tested := sample(t, map[string]string{
		"storage/volume/x.go":           file("x", module+"/storage/linearizability"),
		"storage/volume/x_test.go":      file("x", module+"/storage/linearizability"),
		"chunkserver/x.go":              file("x", module+"/chunkserver/internal/sim/loop"),
		"chunkserver/internal/sim/x.go": file("x", module+"/storage/linearizability"),
	})
	expect(t, checkTestOnly(tested), "chunkserver/x.go imports chunkserver/internal/sim/loop", "storage/volume/x.go imports storage/linearizability")
}
