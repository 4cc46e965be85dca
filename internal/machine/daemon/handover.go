package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/gateway"
)

// handover replaces a gateway's process with the installed binary on SIGHUP. gateway/DESIGN.md has the invariants.
//
//	SIGHUP ──► check ──► freeze ──► exec ──► resume ──► done
//	             │          │         │         └──► exec of the previous binary ──► resume ──► refused
//	             └──────────┴─────────┴──► refused
type handover struct {
	installed string
	// hangups receives SIGHUP. stops receives SIGTERM and SIGINT, and is never read.
	hangups, stops chan os.Signal
	// inherited is what the predecessor has passed on. It is nil without one, and once the gateway has resumed.
	inherited *inheritance

	// These are set before run.
	log     *zap.Logger
	cfg     *GatewayConfig
	gateway *gateway.Gateway
	admin   net.Listener // nil without an admin endpoint

	mu struct {
		sync.Mutex
		history handoverHistory
	}
}

// handoverHistory is what the processes of one PID report about their handovers.
type handoverHistory struct {
	Last    HandoverStatus `json:"last"`
	Done    int            `json:"done"`
	Refused int            `json:"refused"`
	Dropped int            `json:"dropped"`
}

var errStopping = errors.New("the gateway is stopping")

// newHandover prepares the process for handovers until ctx is done. SIGHUP is ignored until start.
func newHandover(ctx context.Context) (*handover, error) {
	signal.Ignore(syscall.SIGHUP)
	h := &handover{installed: installedPath(), hangups: make(chan os.Signal, 1), stops: make(chan os.Signal, 1)}
	h.mu.history.Last.State = HandoverNone
	h.watchStops()
	context.AfterFunc(ctx, func() { signal.Stop(h.stops) }) // the second signal kills the process
	var err error
	h.inherited, err = readInheritance()
	return h, err
}

func (h *handover) watchStops() { signal.Notify(h.stops, os.Interrupt, syscall.SIGTERM) }

// start is called with the gateway before it runs. It resumes the predecessor's state, if any.
func (h *handover) start(g *gateway.Gateway, cfg *GatewayConfig, log *zap.Logger) error {
	h.gateway = g
	h.cfg = cfg
	h.log = log
	if h.inherited != nil {
		return h.resume()
	}
	signal.Notify(h.hangups, syscall.SIGHUP)
	return nil
}

// run attempts a handover for each SIGHUP, until ctx is done.
func (h *handover) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.hangups:
		}
		h.mu.Lock()
		h.mu.history.Last = HandoverStatus{Attempts: h.mu.history.Last.Attempts + 1, State: HandoverRunning, From: Version}
		h.mu.Unlock()
		outcome := HandoverStatus{State: HandoverRefused}
		outcome.Reason = reasonOf(h.attempt(ctx, &outcome))
		select {
		case <-h.hangups: // it arrived during the attempt
		default:
		}
		h.finish(outcome)
	}
}

// attempt returns only if the handover is refused. It sets the pause and the dropped sessions in outcome.
func (h *handover) attempt(ctx context.Context, outcome *HandoverStatus) error {
	if err := h.gateway.Ready(); err != nil {
		return err
	}
	binary, err := openInstalled(h.installed)
	if err != nil {
		return err
	}
	defer binary.file.Close() //nolint:errcheck // only read from
	report, err := binary.check(ctx)
	if err != nil {
		return err
	}
	if err := checkFixed(h.cfg.fixed(), report.Fixed); err != nil {
		return err
	}
	h.log.Info("handing over", zap.String("binary", h.installed), zap.String("to", report.Version))
	to := gateway.Successor{Formats: report.Formats, Level: report.Level}
	outcome.DroppedSessions, err = h.gateway.HandOver(ctx, to, func(frozen *gateway.Handover) error {
		defer func() { outcome.PauseMs = time.Since(frozen.Since).Milliseconds() }()
		return h.replace(ctx, binary, frozen)
	})
	return err
}

// replace executes the installed binary with the state of the frozen gateway.
func (h *handover) replace(ctx context.Context, binary *installedBinary, frozen *gateway.Handover) error {
	in, err := h.newInheritance(frozen)
	if err != nil {
		return err
	}
	defer in.close()
	if err := binary.unchanged(); err != nil {
		return err
	}
	err = h.exec(ctx, int(binary.file.Fd()), in, frozen.Descriptors)
	return fmt.Errorf("cannot start %s: %w", h.installed, err)
}

// exec replaces the process with an open binary, unless the process was told to stop.
func (h *handover) exec(ctx context.Context, binary int, in *inheritance, sockets []int) error {
	text, err := json.Marshal(in)
	if err != nil {
		return err
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, InstalledBinaryEnv+"=") })
	env = append(env, InstalledBinaryEnv+"="+h.installed, inheritanceEnv+"="+string(text))
	return execOpenFile(binary, env, slices.Concat(sockets, in.descriptors()), func() error {
		signal.Stop(h.stops) // waits for the signals that are being delivered
		if len(h.stops) > 0 || ctx.Err() != nil {
			return errStopping
		}
		h.watchStops()
		return nil
	})
}

// reasonOf returns the text of an error, shortened to reasonMax.
func reasonOf(err error) string {
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), reasonMax)], "")
}

// finish records and logs the outcome of the current attempt.
func (h *handover) finish(s HandoverStatus) {
	h.mu.Lock()
	all := &h.mu.history
	s.Attempts, s.From = all.Last.Attempts, all.Last.From
	all.Last = s
	all.Dropped += s.DroppedSessions
	if s.State == HandoverDone {
		all.Done++
	} else {
		all.Refused++
	}
	h.mu.Unlock()
	pause := zap.Duration("pause", time.Duration(s.PauseMs)*time.Millisecond)
	dropped := zap.Int("dropped", s.DroppedSessions)
	if s.State == HandoverDone {
		h.log.Info("handover done", zap.String("from", s.From), zap.String("version", Version), pause, zap.Int("sessions", s.Sessions), dropped)
	} else {
		h.log.Warn("handover refused", zap.String("error", s.Reason), zap.String("version", Version), pause, dropped)
	}
}

func (h *handover) history() handoverHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.history
}

// ServeHTTP responds with the HandoverStatus.
func (h *handover) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	s := h.history().Last
	s.Version = Version
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s) // the caller may have left
}

// register adds the metrics.
func (h *handover) register(r *prometheus.Registry) {
	for result, count := range map[string]func() float64{
		HandoverDone:    func() float64 { return float64(h.history().Done) },
		HandoverRefused: func() float64 { return float64(h.history().Refused) },
	} {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "ashlar_gateway_handovers_total", Help: "Number of handovers to the installed binary, by result. A handover resets all counters except its own.",
			ConstLabels: prometheus.Labels{"result": result},
		}, count))
	}
	r.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "ashlar_gateway_handover_dropped_sessions_total", Help: "Number of sessions that handovers have closed.",
		}, func() float64 { return float64(h.history().Dropped) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "ashlar_gateway_handover_pause_seconds", Help: "Time for which the last handover started no commands.",
		}, func() float64 { return (time.Duration(h.history().Last.PauseMs) * time.Millisecond).Seconds() }),
	)
}

// monotonic returns the time on a clock that all processes share.
func monotonic() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // every Linux has this clock
	return time.Duration(now.Nano())
}
