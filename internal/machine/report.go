package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/control/prober"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// reportEvery is the interval between reports, and reportMax bounds one.
	reportEvery = time.Second
	reportMax   = 3 * time.Second
	// warnEvery is the interval between warnings about reports that fail.
	warnEvery = 10 * time.Minute
)

// link is the supervisor's connection to the cluster. It follows the trust state, and sends the reports.
type link struct {
	// key has what the link was made for: the machine's id and the configured metaservers.
	key    string
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// close waits for the goroutines of a link, which may be nil.
func (l *link) close() {
	if l != nil {
		l.cancel()
		l.wg.Wait()
	}
}

// checkCertificate says why a daemon has to wait for the machine's certificate.
func (s *supervisor) checkCertificate(role string) error {
	holder := s.identity.Holder()
	needs := trust.Role(role)
	if role == roleConsole {
		needs = trust.Metaserver
	}
	switch {
	case role == roleEtcd || role == roleMetaserver || holder.Runs(needs) || s.cfg.Open:
		return nil
	case s.certificateError != nil:
		return s.certificateError
	case holder.ID == "":
		return fmt.Errorf("it waits for the machine's certificate in %s: if ashlar setup was interrupted, run it again", s.cfg.IdentityDir)
	}
	return fmt.Errorf("the machine's certificate lacks the role %s: remove it from roles in %s, or join again with a token that has it", needs, s.source.file)
}

// removed reports whether the machine's current certificate was removed from the cluster.
func (s *supervisor) removed() bool {
	id := s.identity.Holder().ID
	return id != "" && (id == s.removedID || slices.Contains(s.identity.State().GetRemoved(), id))
}

// followCertificate keeps a link while the machine has a certificate, and cannot be a copy.
func (s *supervisor) followCertificate() {
	s.certificateError = s.identity.Reload()
	s.checkAddress()
	holder := s.identity.Holder()
	key := ""
	if len(holder.Roles) > 0 && !s.removed() && s.address.blocker == nil {
		key = fmt.Sprint(holder.ID, s.cfg.Metaservers())
	}
	if s.link != nil && s.link.key != key {
		s.link.close()
		s.link = nil
	}
	if s.link != nil || key == "" {
		return
	}
	id, err := trust.Open(s.cfg.IdentityDir, holder.Roles[0], s.log)
	if err != nil {
		return // the daemons report it
	}
	client, err := metaclient.Dial(s.cfg.Metaservers(), metaclient.Options{Identity: id, Stored: true})
	if err != nil {
		return // the daemons report it
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.link = &link{key: key, cancel: cancel}
	dirs := []string{s.cfg.Dir, s.cfg.EtcdDir(), s.cfg.IdentityDir}
	s.link.wg.Go(func() {
		defer client.Close() //nolint:errcheck // no data can be lost
		var wg sync.WaitGroup
		wg.Go(func() { s.sendReports(ctx, client.Trust(), dirs) })
		if errors.Is(id.Follow(ctx, client.Trust(), "supervisor"), trust.ErrRemoved) {
			s.postUnless(ctx, func() { s.markRemoved(holder.ID) })
		}
		wg.Wait()
	})
}

// Metaservers returns the metaservers that the daemons are configured with.
func (c *Config) Metaservers() []string {
	lists := []map[string]any{c.Overrides[roleGateway], c.Overrides[roleChunkserver], c.Overrides[roleWorker]}
	for _, d := range c.Disks {
		lists = append(lists, d.Overrides)
	}
	addresses := c.ownMetaserver()
	for _, keys := range lists {
		addresses = append(addresses, value[[]string](keys, "metaservers", nil)...)
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// postUnless is like post for a goroutine that the loop may be waiting for.
func (s *supervisor) postUnless(ctx context.Context, f func()) {
	select {
	case s.events <- f:
	case <-ctx.Done():
	}
}

// markRemoved stops the daemons until the machine has another certificate.
func (s *supervisor) markRemoved(id string) {
	s.removedID = id
	if err := replaceFile(s.cfg.runFile("removed"), []byte(id)); err != nil {
		s.log.Warn("cannot record the removal: after a restart, the daemons run until a metaserver refuses them", zap.Error(err))
	}
}

// sendReports reports the machine's state and the space in dirs until ctx is done. It accepts orders only over TLS. A
// removal is left to Follow.
func (s *supervisor) sendReports(ctx context.Context, cluster metav1.TrustClient, dirs []string) {
	var warned time.Time
	files := &fileSender{s: s, cluster: cluster}
	defer files.wg.Wait()
	probes := &prober.Prober{Dial: network.Dial}
	defer probes.Wait()
	meter := &loadMeter{root: os.DirFS("/")}
	for pause := tickEvery; ctx.Err() == nil; pause = reportEvery {
		select {
		case <-ctx.Done():
		case <-s.news:
		case <-time.After(pause):
		}
		state := s.published.Load()
		if state == nil { // the first daemons are still being started
			continue
		}
		report := proto.CloneOf(state.report)
		report.SystemDisks = systemDisks(dirs...)
		report.Load = meter.measure(time.Now())
		report.Probes = probes.Take()
		call, cancel := context.WithTimeout(ctx, reportMax)
		var from peer.Peer
		reply, err := cluster.ReportMachine(call, report, grpc.Peer(&from))
		cancel()
		switch {
		case err == nil:
			s.acknowledged.Store(state.report.GetOrder())
			if trust.CallerOf(peer.NewContext(ctx, &from)).Secure {
				s.obey(ctx, reply)
				files.send(ctx, reply.GetWanted())
				probes.Start(ctx, reply.GetProbes())
			}
		case ctx.Err() != nil:
		case time.Since(warned) > warnEvery:
			warned = time.Now()
			s.log.Warn("cannot report to the active metaserver", zap.String("why", status.Convert(err).Message()))
		}
	}
}

// obey starts what the reply to a report asks for.
func (s *supervisor) obey(ctx context.Context, reply *metav1.ReportMachineReply) {
	if o := reply.GetOrder(); o.GetId() != "" {
		s.postUnless(ctx, func() {
			s.reported = o.GetId()
			s.accept(o, false)
		})
	}
}
