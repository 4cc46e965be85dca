//go:build e2e

package packages

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// patience bounds the wait for a page of the emulated machine.
const patience = 20 * time.Minute

// browser is a tab of Chromium. After the first error, which err keeps, its methods do nothing.
type browser struct {
	ctx   context.Context
	close func()
	err   error
}

// newBrowser returns a browser that accepts the console's self-signed certificate.
func newBrowser(ctx context.Context) *browser {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.DisableGPU, chromedp.IgnoreCertErrors)
	ctx, end := chromedp.NewExecAllocator(ctx, options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	return &browser{ctx: ctx, close: func() {
		closeTab()
		end()
	}}
}

func (b *browser) step(do func() error) {
	if b.err == nil {
		b.err = do()
	}
}

// await evaluates an expression until it is true. It fails while a page is being loaded.
func (b *browser) await(format string, args ...any) {
	expression := fmt.Sprintf(format, args...)
	b.step(func() error {
		for end := time.Now().Add(patience); time.Now().Before(end); {
			holds, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](`document.readyState === "complete" && Boolean(`+expression+")"))
			if err == nil && holds {
				return nil
			}
			if err := wait.Sleep(b.ctx, 250*time.Millisecond); err != nil {
				return err
			}
		}
		page, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`))
		return fmt.Errorf("not true: %s\n%s", expression, page)
	})
}

// see waits until the page shows the texts.
func (b *browser) see(texts ...string) {
	for _, text := range texts {
		b.await(`document.body.innerText.replace(/\s+/g, " ").includes(%q)`, text)
	}
}

func (b *browser) open(url string, texts ...string) {
	b.step(func() error { return chromedp.Do(b.ctx, chromedp.EmulateViewport(1280, 600), chromedp.Navigate(url)) })
	b.see(texts...)
}

func (b *browser) fill(field, value string) {
	b.await(`document.querySelector("[name=%s]").value = %q`, field, value)
}

// press waits for a link or button whose text begins with name, clicks it, and waits for the texts.
func (b *browser) press(name string, texts ...string) {
	b.await(`([...document.querySelectorAll("main a, main button")].find((e) => e.textContent.startsWith(%q)).click(), true)`, name)
	b.see(texts...)
}

// picture saves a screenshot if E2E_PICTURES is set.
func (b *browser) picture(name string) {
	dir := os.Getenv("E2E_PICTURES")
	if dir == "" {
		return
	}
	b.step(func() error {
		png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, "replacement-"+name+".png"), png, 0o644)
	})
}
