package diskagent

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// reportEvery is the pause between reports, and callMax bounds a call.
	reportEvery = 2 * time.Second
	callMax     = 5 * time.Second
	// replyLife is how long after its request a reply is acted on.
	replyLife = 5 * time.Second
	// stuckAfter is how long a report is repeated without a new one from a pass. The status then says that the agent does not report.
	stuckAfter = 2 * time.Minute
	// warnEvery is the interval between warnings about reports that fail.
	warnEvery = 10 * time.Minute
	// statusesMax is the number of orders that the agent remembers.
	statusesMax = 64
)

// link sends the agent's reports, and keeps the last reply. Reports continue while a pass formats or mounts a disk.
type link struct {
	log    *zap.Logger
	health *health

	mu struct {
		sync.Mutex
		// cfg and report are nil while there is nothing to report.
		cfg    *machine.Config
		report *metav1.ReportDisksRequest
		// expires is when report is no longer sent.
		expires  time.Time
		statuses []*metav1.DiskOrderStatus
		reply    *metav1.ReportDisksReply
		// asked is when the request for reply was sent.
		asked time.Time
	}
}

func (l *link) publish(cfg *machine.Config, report *metav1.ReportDisksRequest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.cfg = cfg
	l.mu.report = report
	l.mu.expires = time.Now().Add(stuckAfter)
}

// keepReporting lets the last report be sent for some time from now.
func (l *link) keepReporting(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.expires = time.Now().Add(d)
}

// recent returns the last reply, or nil if it is too old to act on.
func (l *link) recent() *metav1.ReportDisksReply {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.mu.asked) > replyLife {
		return nil
	}
	return l.mu.reply
}

// use returns what the recent reply says about a chunkserver, or nil.
func (l *link) use(chunkserver uint64) *metav1.DiskUse {
	for _, use := range l.recent().GetChunkservers() {
		if chunkserver != 0 && use.GetChunkserver() == chunkserver {
			return use
		}
	}
	return nil
}

// chunkserverWith returns the id of the chunkserver whose disk has a UUID according to the last reply, or 0.
func (l *link) chunkserverWith(uuid string) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.reply.GetChunkserverByUuid()[uuid]
}

func (l *link) hasStatus(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.mu.statuses, func(s *metav1.DiskOrderStatus) bool { return s.GetId() == id })
}

func (l *link) setStatus(next *metav1.DiskOrderStatus) {
	l.mu.Lock()
	defer l.mu.Unlock()
	others := slices.DeleteFunc(l.mu.statuses, func(s *metav1.DiskOrderStatus) bool { return s.GetId() == next.GetId() })
	l.mu.statuses = append(others[max(len(others)-statusesMax+1, 0):], next)
}

// next returns the report to send, or nil.
func (l *link) next() (*machine.Config, *metav1.ReportDisksRequest) {
	drives := l.health.results()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.report != nil && time.Now().After(l.mu.expires) {
		l.log.Error("the disk agent is stuck, and has stopped reporting: look for a disk that hangs (dmesg), and run systemctl restart ashlar-disks")
		l.mu.report = nil
	}
	if l.mu.report == nil {
		return nil, nil
	}
	report := proto.CloneOf(l.mu.report)
	report.Drives = drives
	report.Additions = slices.Clone(l.mu.statuses)
	return l.mu.cfg, report
}

// run sends reports until ctx is done. After a failure it connects again, because the machine may have a new certificate.
func (l *link) run(ctx context.Context) {
	var warned time.Time
	for ctx.Err() == nil {
		err := l.session(ctx)
		if err != nil && ctx.Err() == nil && time.Since(warned) > warnEvery {
			warned = time.Now()
			l.log.Warn("cannot report to the active metaserver", zap.String("why", status.Convert(err).Message()))
		}
		_ = wait.Sleep(ctx, passEvery)
	}
}

// session sends reports over one client, until one fails or there is none to send.
func (l *link) session(ctx context.Context) error {
	cfg, _ := l.next()
	if cfg == nil || !cfg.Has(trust.Chunkserver) {
		return nil
	}
	client, cluster, err := setup.Dial(cfg)
	if err != nil {
		return err
	}
	defer client.Close()   //nolint:errcheck // no data can be lost
	for len(cluster) > 0 { // only a cluster with certificates takes reports
		_, report := l.next()
		if report == nil {
			break
		}
		if err := l.send(ctx, client, report); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, reportEvery); err != nil {
			return err
		}
	}
	return nil
}

func (l *link) send(ctx context.Context, client *metaclient.Client, report *metav1.ReportDisksRequest) error {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	asked := time.Now()
	var from peer.Peer
	reply, err := client.Trust().ReportDisks(ctx, report, grpc.Peer(&from))
	switch {
	case err != nil:
		return err
	case !trust.CallerOf(peer.NewContext(ctx, &from)).Secure:
		return errors.New("the metaserver has responded without TLS")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.reply = reply
	l.mu.asked = asked
	return nil
}
