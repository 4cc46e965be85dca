package transcript

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

func echo(c *Call) error {
	_, err := fmt.Fprintln(c.Stdout, strings.Join(c.Args, " "))
	return err
}

func cat(c *Call) error {
	if len(c.Args) == 0 {
		_, err := io.WriteString(c.Stdout, c.Input)
		return err
	}
	content, err := os.ReadFile(c.Args[0])
	if err != nil {
		return err
	}
	_, err = c.Stdout.Write(content)
	return err
}

func addMask(c *Call) error {
	if _, err := mask(c.Script, c.Args, ""); err != nil {
		return err
	}
	c.masks = append(c.masks, c.Args)
	return nil
}

func setEnv(c *Call) error {
	for _, setting := range c.Args {
		name, value, _ := strings.Cut(setting, "=")
		c.t.Setenv(name, value)
	}
	return nil
}

func changeDir(c *Call) error {
	c.t.Chdir(c.Args[0])
	return nil
}

func list(c *Call) error {
	paths, err := filepath.Glob(c.Args[0])
	if err != nil {
		return mistakeError{err}
	}
	for _, path := range paths {
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		fmt.Fprintln(c.Stdout, info.Mode(), path)
	}
	return nil
}

func remove(c *Call) error {
	paths, _ := filepath.Glob(c.Args[0]) // an invalid pattern matches nothing
	if len(paths) == 0 || !strings.HasPrefix(filepath.Clean(c.Args[0]), c.Dir+"/") {
		return mistakef("%s matches no file in $DIR", c.Args[0])
	}
	for _, path := range paths {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	return nil
}

// varying has masks for the kinds of text that differ from run to run. Those for times and backups keep a table aligned.
var varying = map[string][][]string{
	"ages": {{`\b\d[\d.]* ?(ms|[smhd]) ago\b`, "AGE"}},
	"times": {
		{`\b210\d-\d\d-\d\d \d\d:\d\d:\d\d`, "YYYY-MM-DD hh:mm:ss"},
		{`\b210\d-\d\d-\d\d \d\d:\d\d`, "YYYY-MM-DD hh:mm"},
		{`\b210\d-\d\d-\d\dT\d\d:\d\d:\d\dZ`, "YYYY-MM-DDThh:mm:ssZ"},
		{`\b41\d{11}\b`, "UNIX_MS"},
	},
	"backups": {{`\b2100\d{4}-\d{6}-[0-9a-f]{6}\b`, "YYYYMMDD-hhmmss-xxxxxx"}, {`\b2100\d{4}-\d{6}-[0-9a-f]{4}\b`, "YYYYMMDD-hhmmss-xxxx"}},
	"hex":     {{`\b[0-9a-f]{16,}\b`, "HEX"}},
	// A chunkserver reports the host name of the machine that runs the test.
	"disks": {{`[\w.-]*:(/disk-\d+)(, [^)\n]*)?`, "${1}"}},
}

func hide(c *Call) error {
	for _, kind := range c.Args {
		if varying[kind] == nil {
			return mistakef("cannot hide %s", kind)
		}
		c.masks = append(c.masks, varying[kind]...)
	}
	return nil
}
