package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// daemon is the running part of a role.
type daemon interface {
	// Run serves until ctx is done or a fatal error occurs.
	Run(ctx context.Context) error
	// Ready returns nil if the daemon is serving, and otherwise the reason why it is not.
	Ready() error
}

// env holds the logger, metrics registry and identity that the process passes to a daemon.
type env struct {
	log      *zap.Logger
	registry *prometheus.Registry
	identity *trust.Identity
	// volumeRegistry has the metrics of /metrics/volumes.
	volumeRegistry *prometheus.Registry
	// handover is nil unless the daemon is a gateway with a process of its own.
	handover *handover
}

// Role is one kind of daemon.
type Role struct {
	Name, Short string
	// Config returns a pointer to a configuration with its defaults.
	Config func() Config
}

// Config is the configuration of a role.
type Config interface {
	// Base returns the settings common to all roles.
	Base() *Common
	// Validate returns an error for the first invalid value, with its key.
	Validate() error
	// build creates the daemon.
	build(env) (daemon, error)
	// member returns how the daemon follows the cluster's trust state.
	member() member
}

// Common holds the settings common to all roles.
type Common struct {
	// AdminListen is the HOST:PORT of the HTTP endpoint for metrics, health checks and profiles. Empty disables it.
	AdminListen string `yaml:"admin-listen"`
	// LogLevel is debug, info, warn or error.
	LogLevel string `yaml:"log-level"`
	// IdentityDir holds this machine's certificate, as written by "ashlar machine join". If it is empty, the daemon
	// never uses a certificate.
	IdentityDir string `yaml:"identity-dir"`
}

// validate returns an error for the first invalid value.
func (c *Common) validate() error {
	if _, err := LogLevel(c.LogLevel); err != nil {
		return configs.Errorf("log-level", "%v", err)
	}
	if c.AdminListen == "" {
		return nil
	}
	return configs.Listen("admin-listen", c.AdminListen)
}

// Base returns c.
func (c *Common) Base() *Common { return c }

// Load reads the configuration from a file, the environment and the flags, and checks it.
func (r Role) Load(file string, flags *pflag.FlagSet) (Config, error) {
	cfg, _, err := r.check(file, flags)
	return cfg, err
}

// check is like Load, but also returns warnings about likely mistakes that do not prevent the daemon from running.
func (r Role) check(file string, flags *pflag.FlagSet) (cfg Config, warnings []error, err error) {
	cfg = r.Config()
	d := NewDecoder(file)
	if err := d.load(cfg, os.LookupEnv, flags); err != nil {
		return nil, nil, err
	}
	return cfg, d.warnings, d.Explain(errors.Join(cfg.Base().validate(), cfg.Validate()))
}

// invocation holds the flags of a role's command that are not configuration keys.
type invocation struct {
	role                       Role
	file                       string
	checkConfig, checkHandover bool
}

// Command returns the command that runs a role.
func Command(r Role) *cobra.Command {
	in := &invocation{role: r}
	cmd := &cobra.Command{
		Use:   r.Name,
		Short: r.Short,
		Long: r.Short + `.

The configuration is read from a YAML file. Environment variables (ASHLAR_ and the key in upper case, with _ for - and .)
override the file, and flags override both. --check-config prints the effective configuration and exits.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if in.checkConfig || in.checkHandover {
				return in.check(cmd)
			}
			if !r.handsOver() {
				return in.run(cmd, nil)
			}
			h, err := newHandover(cmd.Context())
			if err != nil {
				return err
			}
			return h.guard(cmd.Context(), func() error { return in.run(cmd, h) })
		},
	}
	cmd.Flags().StringVar(&in.file, "config", "", "configuration `FILE` (YAML)")
	cmd.Flags().BoolVar(&in.checkConfig, "check-config", false, "print the effective configuration and exit")
	cmd.Flags().Bool("local-until-joined", false, "has no effect: see the key open")
	_ = cmd.Flags().MarkHidden("local-until-joined") // the flag exists
	cmd.Flags().String("log-level", "", "`LEVEL`: debug, info, warn or error")
	cmd.Flags().String("admin-listen", "", "`HOST:PORT` for metrics, health checks and profiles")
	if r.handsOver() {
		cmd.Long += `

On SIGHUP the gateway hands over to the binary that is now installed at the path from which it was started, or at the path
in ` + InstalledBinaryEnv + `. The PID and the connections of hosts stay. If that binary cannot take over, the running one keeps
serving. The log and /handover at the admin address show the outcome.`
		cmd.Flags().BoolVar(&in.checkHandover, checkHandoverFlag, false, "print what a running gateway needs to know to hand over to this binary, and exit")
	}
	return cmd
}

// handsOver reports whether the role's process hands over on SIGHUP.
func (r Role) handsOver() bool {
	_, ok := r.Config().(*GatewayConfig)
	return ok
}

// check prints the effective configuration, or the report for a handover.
func (in *invocation) check(cmd *cobra.Command) error {
	cfg, warnings, err := in.role.check(in.file, cmd.Flags())
	if err != nil || in.checkConfig && len(warnings) > 0 {
		return errors.Join(append(warnings, err)...)
	}
	if in.checkHandover {
		return printCheck(cmd.OutOrStdout(), cfg.(*GatewayConfig))
	}
	if note := localOnlyNote(cfg); note != "" {
		cmd.PrintErrln("Note: " + note + ".")
	}
	text, err := MarshalConfig(cfg)
	if err != nil {
		return err
	}
	_, err = cmd.OutOrStdout().Write(text)
	return err
}

// run runs the daemon as this process. h is nil for a role without handover.
func (in *invocation) run(cmd *cobra.Command, h *handover) (err error) {
	cfg := h.previousConfig()
	var warnings []error
	if cfg == nil {
		if cfg, warnings, err = in.role.check(in.file, cmd.Flags()); err != nil {
			return errors.Join(append(warnings, err)...)
		}
	}
	log, err := NewLogger(os.Stderr, cfg.Base().LogLevel)
	if err != nil {
		return err
	}
	defer log.Sync() //nolint:errcheck // stderr
	for _, w := range warnings {
		log.Warn("probable mistake in the configuration", zap.Error(w))
	}
	if w, ok := cfg.(*WorkerConfig); ok {
		w.limitProcess(log)
	} else if h == nil || h.inherited == nil { // a successor inherits the setting, and must not lose its inheritance in an exec
		if err := KeepFreedMemory(); err != nil {
			log.Info("freed memory is returned to the kernel immediately, which costs CPU time: set GODEBUG=madvdontneed=0", zap.Error(err))
		}
	}
	return run(cmd.Context(), in.role.Name, cfg, log, h)
}

// Run creates a daemon and runs it, with its admin endpoint, until ctx is done. A gateway does not hand over, because
// it may share the process with other daemons.
func Run(ctx context.Context, name string, cfg Config, log *zap.Logger) error {
	return run(ctx, name, cfg, log, nil)
}

// run is like Run, with handovers unless h is nil.
func run(ctx context.Context, name string, cfg Config, log *zap.Logger, h *handover) error {
	log.Info("starting", zap.String("role", name), zap.String("version", Version), zap.Int("pid", os.Getpid()))
	if err := relaxMonitor(); err != nil {
		log.Info("cannot set the timer slack of the runtime's monitor thread, which costs CPU time: grant CAP_SYS_NICE", zap.Error(err))
	}
	identity, err := trust.Open(cfg.Base().IdentityDir, cfg.member().role, log)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if localUntilJoined(cfg) {
		identity = cmp.Or(identity, trust.Unjoined(log))
		identity.LocalUntilJoined()
	}
	if note := localOnlyNote(cfg); note != "" {
		log.Warn(note)
	}
	e := env{log: log, registry: newRegistry(), volumeRegistry: prometheus.NewRegistry(), identity: identity, handover: h}
	registerTrust(e)
	d, err := cfg.build(e)
	if err != nil {
		return withRole(name, err)
	}
	if h != nil {
		h.register(e.registry)
		if err := h.start(d.(*gateway.Gateway), cfg.(*GatewayConfig), log); err != nil {
			return withRole(name, err)
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	if address := cfg.Base().AdminListen; address != "" {
		switch admin, err := newAdminServer(address, e, d.Ready); {
		case err == nil:
			group.Go(func() error { return admin.Run(ctx) })
		case name == Worker.Name: // an upgrade adds the worker to machines on which another program may have its port
			log.Warn("running without metrics and health checks until the address is free", zap.Error(err))
			group.Go(func() error { return serveAdminLater(ctx, address, e, d.Ready) })
		default:
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if h != nil {
		group.Go(func() error {
			h.run(ctx)
			return nil
		})
	}
	group.Go(func() error { return cfg.member().follow(ctx, identity) })
	group.Go(func() error {
		touchHeapAhead(ctx)
		return nil
	})
	group.Go(func() error {
		if err := d.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
			return withRole(name, err)
		}
		// The daemon has stopped, so stop its endpoint too.
		return errStopped
	})
	err = group.Wait()
	if errors.Is(err, errStopped) {
		err = nil
	}
	log.Info("stopped", zap.String("role", name), zap.Error(err))
	return err
}

// withRole prefixes an error with the role's name, unless it already has that prefix.
func withRole(name string, err error) error {
	if strings.HasPrefix(err.Error(), name+": ") {
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

// errStopped cancels the errgroup of a daemon that stopped cleanly.
var errStopped = errors.New("stopped")
