package daemon

import (
	"cmp"
	"errors"
	"os"
	"runtime/debug"
	"strconv"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/backup/worker"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// WorkerConfig is the configuration file of a worker.
type WorkerConfig struct {
	Common        `yaml:",squash"`
	Access        `yaml:",squash"`
	worker.Config `yaml:",squash"`
	// Nice is the nice value of the worker's process, from 0 to 19. 0 leaves its priority as it is.
	Nice int `yaml:"nice"`
}

// Worker is the role that moves volume data for backups, restores, exports and imports.
var Worker = Role{
	Name:  "worker",
	Short: "Run a worker, which moves the data of backups, restores, exports and imports",
	Config: func() Config {
		return &WorkerConfig{Common: Common{AdminListen: "127.0.0.1:7475", LogLevel: "info", IdentityDir: trust.DefaultDir}, Config: worker.Default()}
	},
}

// Validate implements Config.
func (c *WorkerConfig) Validate() error {
	if c.Nice < 0 || c.Nice > 19 {
		return configs.Errorf("nice", "%d is not between 0 and 19", c.Nice)
	}
	return c.Config.Validate()
}

// build implements Config.
func (c *WorkerConfig) build(e env) (daemon, error) {
	return worker.New(c.Config, worker.Options{Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version})
}

func (c *WorkerConfig) member() member {
	host, _ := os.Hostname() // without it and a name, build fails
	return member{trust.Worker, "worker " + cmp.Or(c.Name, host), c.Metaservers, c.Listen}
}

// limitProcess limits the memory and lowers the priority of a process that runs only this worker.
func (c *WorkerConfig) limitProcess(log *zap.Logger) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(worker.MemoryLimit)
	}
	if c.Nice == 0 {
		return
	}
	if err := lowerPriority(c.Nice); err != nil {
		log.Warn("cannot lower the CPU priority, so backups may slow down hosts", zap.Error(err))
	}
}

// lowerPriority gives all threads at least the nice value, and the policy SCHED_BATCH, with which a thread that wakes up
// does not preempt another. Linux keeps both per thread. A new thread inherits them from its creator, so the threads are
// listed again until none is new.
func lowerPriority(nice int) error {
	done := map[int]bool{}
	for last := -1; len(done) > last; {
		last = len(done)
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, t := range threads {
			tid, err := strconv.Atoi(t.Name())
			if err != nil || done[tid] {
				continue
			}
			done[tid] = true
			if err := lowerThread(tid, nice); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}

func lowerThread(tid, nice int) error {
	old, err := unix.SchedGetAttr(tid, 0)
	if err != nil || old.Policy == unix.SCHED_IDLE {
		return os.NewSyscallError("sched_getattr", err)
	}
	attr := &unix.SchedAttr{Policy: unix.SCHED_BATCH, Nice: max(old.Nice, int32(nice))}
	return os.NewSyscallError("sched_setattr", unix.SchedSetAttr(tid, attr, 0))
}
