//go:build e2e

package machines

import (
	"fmt"
	"html"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// smartctl stands in for smartctl 7. It refuses a call that would not give it JSON, or could wake a drive. For a device without a
// file of readings, it responds as for a virtual disk.
const smartctl = `#!/bin/sh
for option in --json --info --health --attributes --nocheck=standby; do
	case " $* " in *" $option"*) ;; *) echo "$option is missing"; exit 1 ;; esac
done
for device; do :; done
readings="$0.$(basename "$device")"
if [ ! -f "$readings" ]; then
	printf '{"smartctl": {"version": [7, 3], "messages": [{"string": "%s: Unable to detect device type", "severity": "error"}], "exit_status": 1}}\n' "$device"
	exit 1
fi
cat "$readings"
exit "$(sed -n 's/.*"exit_status": \([0-9]*\).*/\1/p' "$readings")"
`

// hardDiskReadings is the output for a SATA disk, with the exit status, the serial number, the verdict, and the value, the state
// and the count of its reallocated sectors as operands.
const hardDiskReadings = `{
  "json_format_version": [1, 0],
  "smartctl": {"version": [7, 3], "exit_status": %d},
  "device": {"type": "sat", "protocol": "ATA"},
  "model_name": "HD 4000", "serial_number": %q, "rotation_rate": 7200,
  "smart_support": {"available": true, "enabled": true},
  "smart_status": {"passed": %t},
  "ata_smart_attributes": {"revision": 16, "table": [
    {"id": 5, "name": "Reallocated_Sector_Ct", "value": %d, "worst": %[4]d, "thresh": 140, "when_failed": %q,
     "flags": {"value": 51, "string": "PO--CK ", "prefailure": true}, "raw": {"value": %d, "string": "%[6]d"}}
  ]},
  "power_on_time": {"hours": 31000},
  "temperature": {"current": 38}
}
`

// setReadings installs the stand-in for smartctl, with the readings of a device.
func (m *machine) setReadings(device, serial string, failing bool) {
	readings := fmt.Sprintf(hardDiskReadings, 0, serial, true, 200, "", 0)
	if failing { // the bits of the status: the drive predicts its failure, and an attribute is at its threshold
		readings = fmt.Sprintf(hardDiskReadings, 8|16, serial, false, 133, "now", 535)
	}
	program := filepath.Join(m.dir, "bin", "smartctl")
	e2e.Must(m.t, os.WriteFile(program+"."+filepath.Base(device), []byte(readings), 0o644))
	if _, err := os.Stat(program); err != nil {
		e2e.Must(m.t, os.WriteFile(program, []byte(smartctl), 0o755))
	}
}

// adminOfConsole creates a user, and signs in with it.
func (m *machine) adminOfConsole() *visitor {
	v := m.visit("")
	token := strings.TrimSpace(m.run("ashlar user create anna --role admin"))
	v.await("/sign-in", "do=token&token="+url.QueryEscape(token), "anna (admin)")
	return v
}

// TestConsoleOfFailingDrive follows a drive's SMART data from smartctl through the disk agent to the console, and replaces it there.
func TestConsoleOfFailingDrive(t *testing.T) {
	m := newSite(t).add("m1")
	old := m.blankDrive("OLD")
	m.setReadings(old, "OLD", true)
	m.setReadings(m.blankDrive("NEW"), "NEW", false)
	m.run("ashlar setup --format --disk " + old)
	m.run("ashlar pool set default --replicas 1")
	h := m.withVolume()
	v := m.adminOfConsole()

	v.await("/", "", "Disk 1 of m1 is failing", "has reached its maker's limit for Reallocated_Sector_Ct", "ashlar disk replace 1 NEW")
	v.await("/charts?kind=disk&id=1", "", "Drive OLD failing", "Reallocated sectors 535", "Power-on hours", "38 °C")
	page := v.await("/replace-disk?id=1", "", "It has the only working copy of some data", "serial NEW")
	if strings.Contains(page, "rebuilt") {
		t.Errorf("a disk with the only replica is said to be rebuilt: %s", page)
	}
	const add = "/add-disk?machine=m1&serial=NEW&replaces=1"
	v.await(add, "", "It replaces disk 1")
	v.submit(add, "add", "")
	v.await("/disk-removal?id=1", "", "Disk 1 is no longer in the cluster")
	v.await("/charts?kind=disk&id=2", "", "Drive NEW ok", "Reallocated sectors 0")
	v.await("/events", "", "The drive of disk 1", "Disk 1 on m1 left the cluster")
	m.awaitHealthy()
	h.start()
	h.verify("the replacement")
}

var (
	formMarkup  = regexp.MustCompile(`(?s)<form.*?</form>`)
	hiddenField = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)"`)
	formAction  = regexp.MustCompile(`^<form[^>]* action="([^"]*)"`)
)

// submit sends the form of a page that has a button, once, with its hidden fields and the entries in a query string. It returns
// the text of the next page.
func (v *visitor) submit(path, button, entries string) string {
	t := v.m.t
	t.Helper()
	r, err := v.client.Get("https://" + v.m.address + ":7490" + path)
	e2e.Must(t, err)
	defer r.Body.Close()
	page, err := io.ReadAll(r.Body)
	e2e.Must(t, err)
	for _, form := range formMarkup.FindAllString(string(page), -1) {
		if !strings.Contains(form, `name="do" value="`+button+`"`) {
			continue
		}
		fields := url.Values{"do": {button}}
		for _, field := range hiddenField.FindAllStringSubmatch(form, -1) {
			fields.Add(field[1], html.UnescapeString(field[2]))
		}
		if action := formAction.FindStringSubmatch(form); action != nil {
			to, err := r.Request.URL.Parse(html.UnescapeString(action[1]))
			e2e.Must(t, err)
			path = to.RequestURI()
		}
		text, err := v.fetch(path, fields.Encode()+"&"+entries)
		e2e.Must(t, err)
		return text
	}
	t.Fatalf("%s has no button %s: %s", path, button, page)
	return ""
}
