package life

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

const (
	// tick separates two events, so that their order shows in times that have whole milliseconds.
	tick = 2 * time.Millisecond
	// lookEvery is the interval at which a waiting step looks at the cluster.
	lookEvery = 2 * time.Second
	// noticeMax is how long the cluster may take to notice that a fault has begun or ended.
	noticeMax = 30 * time.Second
)

// life is a cluster under test, and all that the test knows of it.
type life struct {
	script  *transcript.Script
	cluster *testcluster.Cluster
	model
	truth
	journal journal
	// running has the operations of the hosts that have not ended, and ended those that have yet to be checked.
	running, ended []*operation
	// multipath is set if the first host of each new volume is a multipath host.
	multipath bool
	// bucket is the S3 server of the repository, or nil if that is only a directory.
	bucket *buckettest.Proxy
	// counts says how often each kind of fault or command has really happened.
	counts map[string]int
	// seen is the last complete listing.
	seen listing
	// impactChecked is the last time at which checkImpact has tried I/O.
	impactChecked time.Time
	// notes say what has happened since the generator last took them.
	notes []string
}

// violation is a failure of one of the properties in the package comment. Checks panic with it, and the step returns it.
type violation struct{ property, text string }

func (v violation) Error() string { return v.property + ": " + v.text }

func violated(property, format string, args ...any) {
	panic(violation{property, fmt.Sprintf(format, args...)})
}

// lives holds the *life of each *transcript.Script.
var lives sync.Map

func lifeOf(s *transcript.Script) *life {
	l, _ := lives.Load(s)
	found, _ := l.(*life)
	return found
}

func TestMain(m *testing.M) {
	transcript.Isolate()
	registerSteps()
	m.Run()
}

func registerSteps() {
	transcript.Register("life", transcript.Verb{Run: start})
	register("second-pool", 0, func(l *life, _ *transcript.Call) { l.addSecondPool() })
	register("multipath", 0, func(l *life, _ *transcript.Call) { l.multipath = true })
	register("do", 1, func(l *life, c *transcript.Call) { l.do(strings.Join(c.Args, " ")) })
	register("io", 2, (*life).ioStep)
	register("lock", 2, (*life).lockStep)
	register("reserve", 2, func(l *life, c *transcript.Call) { l.reserve(l.named(c.Args[0]), c.Args[1]) })
	register("fence", 3, (*life).fenceStep)
	register("readmit", 1, func(l *life, c *transcript.Call) { l.readmit(l.named(c.Args[0])) })
	register("bucket", 1, (*life).bucketStep)
	register("save-metadata", 2, func(l *life, c *transcript.Call) { l.saveMetadataAfter(c.Duration(0), c.Args[1]) })
	register("damage", 3, (*life).damageStep)
	register("latency", 1, func(l *life, c *transcript.Call) { l.setLatency(c.Duration(0)) })
	register("repository", 1, func(l *life, c *transcript.Call) { l.setRepositoryAway(c.Args[0] == "away") })
	register("spoil", 3, (*life).spoilStep)
	register("lose-metadata", 0, func(l *life, c *transcript.Call) { l.loseMetadata(strings.Join(c.Args, "")) })
	register("expire-token", 0, func(l *life, _ *transcript.Call) { l.expireToken() })
	register("copy-disk", 1, (*life).copyDiskStep)
	register("revert", 2, (*life).revertStep)
	register("read-luns", 0, func(l *life, _ *transcript.Call) { l.sampleLUNs() })
	register("pause", 1, func(l *life, c *transcript.Call) { l.pause(c.Duration(0)) })
	register("impact", 0, func(l *life, _ *transcript.Call) { l.impactStep() })
	register("remedy", 0, func(l *life, _ *transcript.Call) { l.remedy() })
	register("repair", 0, func(l *life, _ *transcript.Call) { l.repair() })
	register("settle", 0, func(l *life, _ *transcript.Call) { l.settle() })
	register("free-all", 0, func(l *life, _ *transcript.Call) { l.freeAll() })
}

func start(c *transcript.Call) error {
	if r := c.Try("cluster " + strings.Join(c.Args, " ")); r.Err != nil {
		return r.Err
	}
	l := &life{script: c.Script, cluster: c.Cluster(), model: newModel(), counts: map[string]int{}}
	l.truth = newTruth(l.cluster)
	l.cluster.AwaitHealthy(time.Minute)
	lives.Store(c.Script, l)
	c.TB().Cleanup(func() {
		lives.Delete(c.Script)
		if c.TB().Failed() && len(l.notes) > 0 {
			c.TB().Logf("what happened:\n%s", strings.Join(l.notes, "\n"))
		}
	})
	l.look()
	return nil
}

// register adds a step, after which the test looks at the cluster.
func register(name string, minArgs int, run func(*life, *transcript.Call)) {
	transcript.Register(name, transcript.Verb{MinArgs: minArgs, Run: func(c *transcript.Call) (err error) {
		l := lifeOf(c.Script)
		if l == nil {
			return errors.New(`begin with the step "life"`)
		}
		defer func() {
			switch p := recover().(type) {
			case nil:
			case violation:
				err = p
			default:
				panic(p)
			}
		}()
		run(l, c)
		l.look()
		return nil
	}})
}

func (l *life) note(format string, args ...any) {
	l.notes = append(l.notes, clock(time.Now())+" "+strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (l *life) count(kind string) { l.counts[kind]++ }

// clock formats a time as the daemons' logs do.
func clock(t time.Time) string { return t.UTC().Format("15:04:05.000") }

// run runs a step of package transcript that the model need not follow.
func (l *life) run(format string, args ...any) transcript.Result {
	time.Sleep(tick)
	defer time.Sleep(tick)
	return l.script.Try(fmt.Sprintf(format, args...))
}

// pause looks at the cluster for some time.
func (l *life) pause(d time.Duration) {
	for began := time.Now(); time.Since(began) < d; l.look() {
		time.Sleep(min(d-time.Since(began), max(lookEvery, time.Since(began)/10)))
	}
}

// await looks at the cluster until check returns nil. After limit, it reports a violation of the property.
func (l *life) await(property string, limit time.Duration, check func() error) {
	for began := time.Now(); ; time.Sleep(max(lookEvery/2, time.Since(began)/20)) {
		err := l.look()
		if err == nil {
			err = check()
		}
		if err == nil {
			return
		}
		if time.Since(began) > limit {
			violated(property, "after %v without a fault, %v\n%s", limit, err, l.describe())
		}
	}
}

// describe returns what an administrator would look at.
func (l *life) describe() string {
	var text strings.Builder
	for _, command := range []string{"cluster status --verbose", "cluster tasks", "chunkserver list", "copyset list", "volume list", "target list", "backup jobs"} {
		fmt.Fprintf(&text, "$ ashlar %s\n%s", command, l.run("ashlar %s --timeout 3s", command).Output)
	}
	return text.String()
}

// within returns a context that ends after d.
func (l *life) within(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(l.script.TB().Context(), d)
}

// age returns the virtual time that the test has taken.
func age() time.Duration { return time.Since(simnet.Start).Round(time.Second) }
