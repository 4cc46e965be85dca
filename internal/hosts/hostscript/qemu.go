package hostscript

import (
	"fmt"
	"regexp"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// notInQEMUIDs matches what the name of a target loses in the id of its secret.
var notInQEMUIDs = regexp.MustCompile(`[^A-Za-z0-9._-]`)

// qemuLogin is how QEMU logs in to a target.
type qemuLogin struct {
	target string
	portal portal
	host   *metav1.Initiator
}

// secretID names the secret and its file. The end of the target's name keeps the secrets of several targets apart.
func (q qemuLogin) secretID() string {
	return "chap-" + notInQEMUIDs.ReplaceAllString(q.target[strings.LastIndexByte(q.target, '.')+1:], "_")
}

// storeSecret returns the commands that write the secret to a file, so that it is not in the process list. QEMU takes the whole file
// as the secret, so it must not end with a newline.
func (q qemuLogin) storeSecret() []string {
	if q.host.GetChapUser() == "" {
		return nil
	}
	secret := "SECRET"
	if q.host.GetChapSecret() != "" {
		secret = shellValue(q.host.GetChapSecret())
	}
	return []string{"install -m 600 /dev/null " + q.secretID(), "printf %s " + secret + " >" + q.secretID()}
}

// command gives each value as an option of its own, since a URL cannot hold every name.
func (q qemuLogin) command(lun *metav1.LUN) string {
	line := "qemu-system-x86_64 -drive if=virtio,format=raw,discard=unmap,file.driver=iscsi,file.transport=tcp" +
		",file.portal=" + quoteQEMU(q.portal.String()) + ",file.target=" + quoteQEMU(q.target) + fmt.Sprint(",file.lun=", lun.GetLun())
	if lun.GetReadOnly() {
		line += ",readonly=on"
	}
	object := ""
	if user := q.host.GetChapUser(); user != "" {
		id := q.secretID()
		if lun.GetLun() != 0 { // QEMU refuses an id twice, and a VM may get several of these lines
			id += fmt.Sprint("-", lun.GetLun())
		}
		line += ",file.user=" + quoteQEMU(user) + ",file.password-secret=" + id
		object = " -object secret,id=" + id + ",file=" + q.secretID()
	}
	if q.host.GetName() != "*" { // otherwise any name will do, and QEMU has one
		line += ",file.initiator-name=" + quoteQEMU(q.host.GetName())
	}
	return line + object
}

// text returns the commands for all LUNs of a target.
func (q qemuLogin) text(luns []*metav1.LUN) string {
	lines := q.storeSecret()
	for _, l := range luns {
		lines = append(lines, "# volume "+shellValue(l.GetVolume()), q.command(l))
	}
	return strings.Join(append(lines, ""), "\n")
}

// notes returns what QEMU's commands leave to the administrator. portals is the number of portals that the target has.
func (q qemuLogin) notes(portals int) (notes []string) {
	if q.host.GetChapUser() != "" && q.host.GetChapSecret() == "" {
		notes = append(notes, "SECRET stands for the CHAP secret, in single quotes.")
	}
	if user := q.host.GetMutualUser(); user != "" {
		notes = append(notes, fmt.Sprintf("The commands set up one-way CHAP: for mutual CHAP, also give the host the target's user %q and its secret.", user))
	}
	if portals > 1 {
		notes = append(notes, "QEMU has no multipath, so the VM uses the first portal only.")
	}
	return notes
}

// quoteQEMU returns text as a QEMU option value on a shell command line. Commas are doubled, because a single one would
// end the value.
func quoteQEMU(text string) string { return shellValue(strings.ReplaceAll(text, ",", ",,")) }
