package dev

import (
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// restartPause is the delay before --restart restarts a daemon that has exited.
const restartPause = time.Second

// separate runs the daemons of a dev cluster as processes.
type separate struct {
	opts    *options
	hurry   <-chan struct{}
	stderr  io.Writer
	endings chan endedInstance
	parent  *daemon.Parent
	// stopping is closed when the first daemon is stopped. No daemon is started after that.
	stopping chan struct{}
	waits    sync.WaitGroup

	mu struct {
		sync.Mutex
		stopping bool
		starts   sync.WaitGroup // Add only while stopping is false
	}
}

func newSeparate(o *options, hurry <-chan struct{}, stderr io.Writer) *separate {
	return &separate{
		opts: o, hurry: hurry, stderr: stderr,
		endings: make(chan endedInstance, 64), parent: daemon.NewParent(), stopping: make(chan struct{}),
	}
}

// close waits for the goroutines that watch the children, all of which have been stopped.
func (r *separate) close() {
	r.waits.Wait()
	r.parent.Close()
}

// start starts an instance, unless the cluster is being stopped.
func (r *separate) start(inst *instance) error {
	r.mu.Lock()
	if r.mu.stopping {
		r.mu.Unlock()
		return nil
	}
	r.mu.starts.Add(1)
	r.mu.Unlock()
	defer r.mu.starts.Done()
	cmd, out, err := daemonProcess(r.opts.binary, r.opts.dir, inst.role.Name, inst.number)
	if err != nil {
		return err
	}
	defer out.Close() //nolint:errcheck // the child has its own descriptor
	if err := r.parent.Start(cmd, syscall.SIGTERM, func() error { return inst.launch(cmd, r.opts.dir) }); err != nil {
		return err
	}
	r.waits.Go(func() { r.watch(inst, cmd.Wait) })
	return nil
}

// watch waits for a child to exit, and restarts it if --restart is set.
func (r *separate) watch(inst *instance, wait func() error) {
	err := wait()
	select {
	case <-r.stopping:
		return
	default:
	}
	select {
	case r.endings <- endedInstance{inst: inst, err: orClean(err)}:
	default:
	}
	if !r.opts.restart {
		return
	}
	select {
	case <-r.stopping:
		return
	case <-time.After(restartPause):
	}
	if _, alive := inst.running(r.opts.dir); alive {
		return // "ashlar dev start" has started it already
	}
	if err := r.start(inst); err != nil {
		fmt.Fprintf(r.stderr, "ashlar dev: %v\n", err)
	}
}

// stop stops the instance's process, whether it is our child or was started by "ashlar dev start".
func (r *separate) stop(inst *instance) error {
	r.mu.Lock()
	if !r.mu.stopping {
		r.mu.stopping = true
		close(r.stopping)
	}
	r.mu.Unlock()
	r.mu.starts.Wait() // an instance that is being started has no pid file yet
	return inst.stop(r.opts.dir, r.hurry)
}

func (r *separate) ended() <-chan endedInstance { return r.endings }
