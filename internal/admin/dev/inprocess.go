package dev

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// inProcess runs the daemons of a dev cluster inside this process.
type inProcess struct {
	opts    *options
	hurry   <-chan struct{}
	running map[*instance]*part
	endings chan endedInstance
}

type part struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

func newInProcess(o *options, hurry <-chan struct{}) *inProcess {
	return &inProcess{opts: o, hurry: hurry, running: map[*instance]*part{}, endings: make(chan endedInstance, 64)}
}

func (r *inProcess) start(inst *instance) error {
	out, err := os.OpenFile(inst.logFile(r.opts.dir), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	log, err := daemon.NewLogger(out, inst.cfg.Base().LogLevel)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &part{cancel: cancel, done: make(chan struct{})}
	r.running[inst] = p
	go func() {
		defer close(p.done)
		defer out.Close() //nolint:errcheck // a log
		p.err = daemon.Run(ctx, inst.role.Name, inst.cfg, log)
		if ctx.Err() == nil {
			r.endings <- endedInstance{inst: inst, err: orClean(p.err), fatal: true}
		}
	}()
	return nil
}

func (r *inProcess) stop(inst *instance) error {
	p := r.running[inst]
	if p == nil {
		return nil
	}
	p.cancel()
	select {
	case <-p.done:
		return nil
	case <-r.hurry:
		return nil // the daemon exits with this process
	case <-time.After(stopTimeout):
		return fmt.Errorf("%s did not stop within %v", inst.name(), stopTimeout)
	}
}

func (r *inProcess) ended() <-chan endedInstance { return r.endings }

func orClean(err error) error {
	if err == nil {
		return fmt.Errorf("it stopped unexpectedly")
	}
	return err
}
