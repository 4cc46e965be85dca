// Package report writes the archive of "ashlar cluster report" and of the console's download.
//
//	missing.txt                      what could not be collected, and why
//	versions.txt                     the version of each daemon
//	cluster/NAME.json                the replies of the API: status, machines, pools, tasks, events, upgrade and others
//	machines/MACHINE/supervisor/     machine.yaml, status.json, log.jsonl, goroutines.txt
//	machines/MACHINE/DAEMON/         config.yaml, log.jsonl, crash.jsonl, metrics.txt, goroutines.txt, heap.pprof, cpu.pprof
//
// Invariants:
//
//   - The archive has no secret. Its sources have none: no call that it uses returns one, and a supervisor sends no file
//     from its disk. Text that has the form of a secret is replaced too.
//   - A part that fails is listed, and never fails the report. Only a refused caller or a failing writer does.
//   - Time and size are bounded, and no name from a machine leads out of the archive's directory.
package report

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"path"
	"slices"
	"sync"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// timeMax bounds a report, callMax one call, and daemonMax the files of one daemon.
	timeMax   = 2 * time.Minute
	callMax   = 10 * time.Second
	daemonMax = 30 * time.Second
	// parallelMax is the number of daemons whose files are collected at the same time.
	parallelMax = 24
	// daemonsMax and filesMax bound the daemons of a machine and the files of a daemon.
	daemonsMax, filesMax = 256, 16
	// eventsMax is the number of events.
	eventsMax = 1000
	// supervisor is the daemon whose files name the others.
	supervisor = "supervisor"
)

// Options say where a report comes from.
type Options struct {
	Admin metav1.AdminClient
	Trust metav1.TrustClient
	// NoCredentials, if not nil, says why there are no clients. The report then has only the files of Local.
	NoCredentials error
	// Local returns the files of a daemon of this machine, whose name is LocalName. It is used if the cluster cannot
	// supply them, and may be nil.
	Local     func(daemon string) (*metav1.DaemonFiles, error)
	LocalName string
	// Progress is called after each step, by one goroutine at a time. It may be nil.
	Progress func(Progress)
}

// Progress counts the steps of a report. Total grows as daemons become known.
type Progress struct {
	Done, Total int
	Step        string
}

// Summary describes an archive. Bytes is its packed size.
type Summary struct {
	Files   int       `json:"files"`
	Bytes   int64     `json:"size_bytes"`
	Missing []Missing `json:"missing"`
}

// Missing is a part that an archive lacks.
type Missing struct {
	What string `json:"what"`
	Why  string `json:"why"`
}

// FileName returns the usual name of a report.
func FileName(t time.Time) string { return t.UTC().Format("ashlar-report-20060102-150405.tar.gz") }

// collector is the state of one report.
type collector struct {
	Options
	*archive
	wg    sync.WaitGroup
	slots chan struct{}

	progressMu sync.Mutex
	progress   Progress
}

// Write writes a report to w. If the caller is not an admin, or if there is neither a metaserver nor o.Local, it returns the
// error of the call before it writes anything.
func Write(ctx context.Context, w io.Writer, o Options) (*Summary, error) {
	limited, cancel := context.WithTimeout(ctx, timeMax)
	defer cancel()
	err := o.NoCredentials
	if err == nil {
		_, err = call(limited, o.Admin.CollectFiles, &metav1.CollectFilesRequest{})
	}
	code := status.Code(err)
	unreachable := o.NoCredentials != nil || code == codes.Unavailable || code == codes.DeadlineExceeded
	if code == codes.PermissionDenied || code == codes.Unauthenticated || unreachable && o.Local == nil {
		return nil, err
	}
	c := &collector{Options: o, archive: newArchive(w, time.Now()), slots: make(chan struct{}, parallelMax)}
	if unreachable {
		c.miss("the cluster's state and the other machines", status.Convert(err).Message()+"; run ashlar cluster report on each machine")
		c.collect(o.LocalName, supervisor, o.Local)
	} else {
		c.cluster(limited)
	}
	c.wg.Wait()
	slices.SortFunc(c.summary.Missing, func(a, b Missing) int { return cmp.Compare(a.What, b.What) })
	var missing bytes.Buffer
	for _, m := range c.summary.Missing {
		fmt.Fprintf(&missing, "%s: %s\n", m.What, m.Why)
	}
	c.writeLocked("missing.txt", missing.Bytes()) // no other goroutine is left
	if err := cmp.Or(ctx.Err(), c.err, c.tar.Close(), c.zip.Close()); err != nil {
		return nil, err
	}
	return &c.summary, nil
}

func call[Q, R any](ctx context.Context, f func(context.Context, *Q, ...grpc.CallOption) (R, error), q *Q) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	return f(ctx, q)
}

// save adds the reply of a call as a file, and returns it. It returns nil if the call fails.
func save[Q any, R proto.Message](ctx context.Context, c *collector, name string, f func(context.Context, *Q, ...grpc.CallOption) (R, error), q *Q) R {
	name = "cluster/" + name + ".json"
	reply, err := call(ctx, f, q)
	var text []byte
	if err == nil {
		text, err = protojson.MarshalOptions{Multiline: true, UseProtoNames: true}.Marshal(reply)
	}
	if err != nil {
		c.miss(name, status.Convert(err).Message())
	} else {
		c.add(name, text)
	}
	return reply
}

// cluster collects everything through the active metaserver.
func (c *collector) cluster(ctx context.Context) {
	c.step(0, 1, "")
	state := save(ctx, c, "status", c.Admin.ClusterStatus, &metav1.ClusterStatusRequest{})
	machines := save(ctx, c, "machines", c.Trust.ListMachines, &metav1.ListMachinesRequest{}).GetMachines()
	for _, m := range machines {
		if m.GetSupervised() {
			c.collect(m.GetName(), supervisor, func(daemon string) (*metav1.DaemonFiles, error) { return c.remote(ctx, m, daemon) })
		}
	}
	if len(machines) == 0 && c.Local != nil { // the call has failed, or the metadata lacks this machine
		c.collect(c.LocalName, supervisor, c.Local)
	}
	c.versions(state, machines)
	save(ctx, c, "pools", c.Admin.ListPools, &metav1.ListPoolsRequest{})
	save(ctx, c, "tasks", c.Admin.ListTasks, &metav1.ListTasksRequest{})
	save(ctx, c, "events", c.Admin.ListEvents, &metav1.ListEventsRequest{Limit: eventsMax})
	save(ctx, c, "upgrade", c.Admin.UpgradeStatus, &metav1.UpgradeStatusRequest{})
	save(ctx, c, "space", c.Admin.ClusterSpace, &metav1.ClusterSpaceRequest{})
	save(ctx, c, "notifications", c.Admin.ListChannels, &metav1.ListChannelsRequest{})
	save(ctx, c, "sessions", c.Admin.ListSessions, &metav1.ListSessionsRequest{})
	save(ctx, c, "targets", c.Admin.ListTargets, &metav1.ListTargetsRequest{})
	save(ctx, c, "volumes", c.Admin.ListVolumes, &metav1.ListVolumesRequest{})
	save(ctx, c, "copysets", c.Admin.ListCopysets, &metav1.ListCopysetsRequest{})
	c.backups(ctx)
	c.step(1, 0, "the cluster's state")
}

// backups collects the state of backups.
func (c *collector) backups(ctx context.Context) {
	save(ctx, c, "workers", c.Admin.ListWorkers, &metav1.ListWorkersRequest{})
	save(ctx, c, "repositories", c.Admin.ListRepositories, &metav1.ListRepositoriesRequest{})
	save(ctx, c, "jobs", c.Admin.ListJobs, &metav1.ListJobsRequest{Ended: true})
	save(ctx, c, "standbys", c.Admin.ListStandbys, &metav1.ListStandbysRequest{})
}

// versions writes versions.txt, and lists the daemons that have no supervisor as missing.
func (c *collector) versions(state *metav1.ClusterStatusReply, machines []*metav1.Machine) {
	var text bytes.Buffer
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	supervised := map[string]bool{}
	for _, m := range machines {
		if m.GetSupervised() {
			fmt.Fprintf(table, "machine %s\t%s\n", m.GetName(), m.GetVersion())
			for _, d := range m.GetKnownDaemons() {
				supervised[d.GetRole()+" "+cmp.Or(d.GetName(), fmt.Sprint(d.GetChunkserver()))] = true
			}
		}
	}
	row := func(daemon, version, admin string) {
		fmt.Fprintf(table, "%s\t%s\n", daemon, version)
		if supervised[daemon] {
			return
		}
		c.miss(daemon, "it was started by hand or by ashlar dev, so add its configuration and log yourself; its metrics and profiles are at "+cmp.Or(admin, "its admin-listen"))
	}
	for _, d := range state.GetMetaservers() {
		row("metaserver "+d.GetName(), d.GetVersion(), "")
	}
	for _, d := range state.GetChunkservers() {
		row(fmt.Sprint("chunkserver ", d.GetId()), d.GetVersion(), d.GetAdminAddress())
	}
	for _, d := range state.GetGateways() {
		row("gateway "+d.GetName(), d.GetVersion(), d.GetAdminAddress())
	}
	_ = table.Flush() // in memory
	c.add("versions.txt", text.Bytes())
}

// remote returns the files of a daemon through the active metaserver.
func (c *collector) remote(ctx context.Context, m *metav1.Machine, daemon string) (*metav1.DaemonFiles, error) {
	limited, cancel := context.WithTimeout(ctx, daemonMax)
	defer cancel()
	q := &metav1.CollectFilesRequest{Machine: m.GetId(), Daemon: daemon, Id: rand.Text()}
	for {
		switch reply, err := call(limited, c.Admin.CollectFiles, q); {
		case err == nil && !reply.GetPending():
			return reply.GetFiles(), nil
		case err == nil && limited.Err() == nil:
		case ctx.Err() != nil:
			return nil, fmt.Errorf("the report has reached its limit of %v", timeMax)
		case c.Local != nil && m.GetName() == c.LocalName:
			return c.Local(daemon)
		case limited.Err() != nil:
			return nil, fmt.Errorf("the machine has not sent them within %v: run ashlar cluster report there", daemonMax)
		default:
			return nil, err
		}
	}
}

// collect adds the files of a daemon in the background. After those of a supervisor, it adds those of its daemons.
func (c *collector) collect(machine, daemon string, from func(daemon string) (*metav1.DaemonFiles, error)) {
	c.step(0, 1, "")
	c.wg.Go(func() {
		c.slots <- struct{}{}
		defer func() { <-c.slots }()
		defer c.step(1, 0, element(daemon)+" of "+element(machine))
		dir := path.Join("machines", element(machine), element(daemon))
		files, err := from(daemon)
		switch {
		case err != nil && daemon == supervisor:
			c.miss(path.Dir(dir), status.Convert(err).Message())
			return
		case err != nil:
			c.miss(dir, status.Convert(err).Message())
			return
		case daemon == supervisor:
			for _, d := range files.GetDaemons()[:min(len(files.GetDaemons()), daemonsMax)] {
				if d != supervisor {
					c.collect(machine, d, from)
				}
			}
		}
		for _, f := range files.GetFiles()[:min(len(files.GetFiles()), filesMax)] {
			if f.GetError() != "" {
				c.miss(dir+"/"+f.GetName(), f.GetError())
			}
			if f.GetError() == "" || len(f.GetContent()) > 0 {
				c.add(dir+"/"+element(f.GetName()), f.GetContent())
			}
		}
	})
}

// step counts steps that are done and new ones.
func (c *collector) step(done, added int, name string) {
	c.progressMu.Lock()
	defer c.progressMu.Unlock()
	c.progress = Progress{c.progress.Done + done, c.progress.Total + added, name}
	if done > 0 && c.Progress != nil {
		c.Progress(c.progress)
	}
}
