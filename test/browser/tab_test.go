//go:build e2e

package browser

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// patience bounds the wait for a text on a page.
const patience = 40 * time.Second

// tab is a browser in front of a cluster.
type tab struct {
	t   *testing.T
	ctx context.Context
	cl  *cluster.Cluster
	axe string
	// console is the address below which open finds its pages.
	console string
}

// newTab starts a cluster and a browser. An exception of a script or a breach of the pages' policy fails the test.
func newTab(t *testing.T, opt cluster.Options) *tab {
	axe, err := os.ReadFile("../../bin/tools/axe.min.js")
	if err != nil {
		t.Fatalf("run make test-deps, which fetches axe-core: %v", err)
	}
	opt.Dir, opt.Binary = cmp.Or(opt.Dir, filepath.Join(t.TempDir(), "data")), e2e.Binary(t)
	cl, err := cluster.Start(t.Context(), opt)
	e2e.Must(t, err)
	t.Cleanup(func() { e2e.Must(t, cl.Stop()) })
	ctx, timeout := context.WithTimeout(context.Background(), 10*time.Minute)
	// Without RenderDocument and BackForwardCache, each page reuses the frame of the previous one, which is faster.
	ctx, end := chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.Flag("disable-features", "Translate,RenderDocument,BackForwardCache"))...)
	ctx, closeTab := chromedp.NewContext(ctx)
	var wg sync.WaitGroup
	t.Cleanup(func() { closeTab(); end(); timeout(); wg.Wait() })
	b := &tab{t, ctx, cl, string(axe), cl.Console()}
	b.look(1280, "light")
	b.inZone("UTC")
	messages := chromedp.Console(ctx)
	wg.Go(func() {
		for m, err := range messages {
			if err == nil && (m.Type == chromedp.ConsoleException || strings.Contains(m.Text, "Content Security Policy") || strings.Contains(m.Text, "Trusted")) {
				t.Errorf("the browser says: %s", m.Text)
			}
		}
	})
	return b
}

// look sets the width of the window, and the colours.
func (b *tab) look(width int64, colours string) {
	e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.EmulateViewport(width, 600)))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: colours}},
	})
	e2e.Must(b.t, err)
}

// inZone sets the browser's time zone.
func (b *tab) inZone(zone string) {
	_, err := chromedp.Call(b.ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: zone})
	e2e.Must(b.t, err)
}

// admin runs a command as root on the cluster's machine.
func (b *tab) admin(args ...string) string {
	b.t.Helper()
	out, err := b.cl.Admin(b.t.Context(), append(args, "--identity-dir", b.cl.Dir()+"/identity")...)
	e2e.Must(b.t, err)
	return strings.TrimSpace(string(out))
}

// eval returns the value of an expression as a text. It is repeated while a page is being loaded.
func (b *tab) eval(format string, args ...any) string {
	b.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		out, err := chromedp.Run(b.ctx, chromedp.Evaluate[string]("(async () => String(await ("+fmt.Sprintf(format, args...)+")))()", chromedp.EvalAwaitPromise))
		if err == nil || time.Now().After(end) {
			e2e.Must(b.t, err)
			return out
		}
	}
}

func (b *tab) open(path string, texts ...string) {
	b.t.Helper()
	e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.Navigate(b.console+path)))
	b.see(texts...)
}

// await waits until an expression is true.
func (b *tab) await(format string, args ...any) {
	b.t.Helper()
	pause := 5 * time.Millisecond
	for end := time.Now().Add(patience); b.eval(`document.readyState === "complete" && Boolean(`+format+")", args...) != "true"; time.Sleep(pause) {
		pause = min(2*pause, 100*time.Millisecond)
		if time.Now().After(end) {
			b.t.Fatalf("not true: %s\n%s", fmt.Sprintf(format, args...), b.eval(`location.href + "\n" + document.body.innerText`))
		}
	}
}

// see waits until the page shows the texts.
func (b *tab) see(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.await(`document.body.innerText.replace(/\s+/g, " ").includes(%q)`, text)
	}
}

func (b *tab) keys(keys string) { e2e.Must(b.t, chromedp.Do(b.ctx, chromedp.KeyEvent(keys))) }

// reach presses the tabulator until the focus is on a control of one of the tags whose name begins with a text. To save
// round trips it sends several presses together, and the page ignores those that come after the goal.
func (b *tab) reach(tags, name string) {
	b.t.Helper()
	const step = `(() => {
		const reached = (e = document.activeElement) => e.matches(%q) && (e.ariaLabel ?? (e.labels?.[0] ?? e).textContent).trim().startsWith(%q);
		window.onkeydown = reached() ? null : () => !reached();
		return reached();
	})()`
	for presses, together := 0, 2; presses < 200; presses, together = presses+together, 10 {
		if b.eval(step, tags, name) == "true" {
			return
		}
		var group errgroup.Group
		for range together {
			group.Go(func() error {
				_, err := chromedp.Call(b.ctx, input.DispatchKeyEvent, *kb.Encode('\t')[0])
				return err
			})
		}
		e2e.Must(b.t, group.Wait())
	}
	b.t.Fatalf("the keyboard does not reach %q on %s", name, b.eval(`location.href + "\n" + document.body.innerText`))
}

// fill types a text into a field, in the place of its content.
func (b *tab) fill(label, text string) {
	b.t.Helper()
	b.reach("input, select", label)
	b.keys(text)
}

// paste is fill for a text that would take long to type.
func (b *tab) paste(label, text string) {
	b.t.Helper()
	b.reach("input", label)
	b.eval(`document.activeElement.value = %q`, text)
}

// press uses a link or a button that leads to another page, and waits for the texts there.
func (b *tab) press(name string, texts ...string) {
	b.t.Helper()
	b.reach("a, button", name)
	b.eval("window.before = true")
	b.keys(kb.Enter)
	b.await("!window.before")
	b.see(texts...)
}

// toggle opens a disclosure, or uses a button that stays on the page.
func (b *tab) toggle(name string) {
	b.t.Helper()
	b.reach("summary, button, input", name)
	b.keys(" ")
}

// check has axe-core judge the page on a desk in light colours and on a phone in dark ones.
func (b *tab) check(name string) {
	b.t.Helper()
	_, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](b.axe+";true"))
	e2e.Must(b.t, err)
	for _, v := range []struct {
		width   int64
		colours string
	}{{375, "dark"}, {1280, "light"}} {
		b.look(v.width, v.colours)
		found := b.eval(`axe.run({preload: false, resultTypes: ["violations"]}).then((r) => r.violations.flatMap((v) => v.nodes.map((n) => v.id + " " + n.target + ": " + n.failureSummary)).join("\n"))`)
		if found != "" {
			b.t.Errorf("%s, %s:\n%s", name, v.colours, found)
		}
		if over := b.eval("document.documentElement.scrollWidth - innerWidth"); over != "0" && over[0] != '-' {
			b.t.Errorf("%s is %s pixels wider than a window of %d", name, over, v.width)
		}
		if b.eval(`[...document.querySelectorAll("table")].some((t) => t.parentElement.scrollWidth > t.parentElement.clientWidth)`) != "false" {
			b.t.Errorf("%s has a table that is cut off in a window of %d", name, v.width)
		}
		if b.eval(`[...document.querySelectorAll(".picture")].some((p) => p.parentElement.scrollWidth > p.parentElement.clientWidth)`) != "false" {
			b.t.Errorf("%s has a diagram that is cut off in a window of %d", name, v.width)
		}
		if dir := os.Getenv("E2E_PICTURES"); dir != "" {
			b.picture(filepath.Join(dir, name+"-"+v.colours+".png"))
		}
	}
	if b.eval(`Boolean(window.hit || document.querySelector("main img, main script"))`) != "false" {
		b.t.Errorf("%s: a name has become markup", name)
	}
}

func (b *tab) picture(file string) {
	png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	e2e.Must(b.t, err)
	e2e.Must(b.t, os.WriteFile(file, png, 0o644))
}
